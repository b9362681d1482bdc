//! Busy keys and long holders, which show what an event costs the locks that are in use.

use crate::site::Site;
use redis_lock_bench::{Connection, NIL, Result, wait};
use redis_lock_testkit::sentinel::master_of;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::Relaxed};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

pub const BUSY_KEYS: usize = 4;
pub const HOLDERS: usize = 20;

/// The ttl is longer than an event, so a key that the event blocks is still blocked when the event
/// ends.
pub const TTL_MS: u64 = 60_000;

/// How long a client holds a busy key.
const WORK: Duration = Duration::from_millis(30);
/// The time between two requests of a waiter.
const TURN: Duration = Duration::from_millis(20);
const RETRY_AFTER: Duration = Duration::from_millis(100);
const EXTEND_EVERY: Duration = Duration::from_millis(250);

/// A busy key is blocked if it has no grant within this time after an event.
const BLOCKED_AFTER: Duration = Duration::from_secs(3);

/// How the two clients of a busy key wait for it.
const WAITS: [&str; 2] = ["BLOCK 1000", "QUEUE 1000"];

/// The harm that an event has done to the clients.
#[derive(Clone, Copy)]
pub struct Harm {
    pub blocked_keys: usize,
    /// The holders whose EXTEND has returned 0.
    pub lost_holders: usize,
}

#[derive(Default)]
struct Shared {
    /// The port of a sentinel.
    sentinel: u16,
    /// The lease of the holders.
    lease_ms: u64,
    grants: [AtomicU64; BUSY_KEYS],
    is_lost: [AtomicBool; HOLDERS],
    is_over: AtomicBool,
}

/// The clients of the busy keys, and the holders. Dropping this value stops them.
pub struct Load(Arc<Shared>);

impl Load {
    /// Starts the clients, and waits until each key has been granted.
    pub fn start(site: &Site, lease_ms: u64) -> Result<Self> {
        let sentinel = site.sentinels[0].port();
        let load = Self(Arc::new(Shared { sentinel, lease_ms, ..Shared::default() }));
        let mut holders = load.client(false);
        for holder in 0..HOLDERS {
            site.call(0, &format!("LOCK.ACQUIRE long:{holder} holder {lease_ms}"))?;
        }
        spawn(move || {
            while holders.extend_all().is_some() {
                sleep(EXTEND_EVERY);
            }
        });
        for key in 0..BUSY_KEYS {
            for (side, how) in WAITS.into_iter().enumerate() {
                let mut client = load.client(key % 2 == 0);
                spawn(move || {
                    (0..1_000_000)
                        .try_for_each(|turn| client.take_turn(key, &format!("{side}:{turn}"), how))
                });
            }
        }
        wait("the keys are busy", || load.grants().iter().all(|grants| *grants > 0))?;
        Ok(load)
    }

    fn client(&self, follows_at_once: bool) -> Client {
        Client { shared: Arc::clone(&self.0), follows_at_once, sentinel: None, master: None }
    }

    fn grants(&self) -> [u64; BUSY_KEYS] {
        self.0.grants.each_ref().map(|grants| grants.load(Relaxed))
    }

    /// Returns the harm so far. The master must grant locks.
    pub fn harm(&self) -> Result<Harm> {
        let start = Instant::now();
        let before = self.grants();
        let blocked =
            || self.grants().into_iter().zip(before).filter(|(now, then)| now == then).count();
        wait("the keys are busy or blocked", || blocked() == 0 || start.elapsed() > BLOCKED_AFTER)?;
        let blocked_keys = blocked();
        self.client(true).extend_all().ok_or("the holders get no reply")?;
        let lost_holders = self.0.is_lost.iter().filter(|is_lost| is_lost.load(Relaxed)).count();
        Ok(Harm { blocked_keys, lost_holders })
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.0.is_over.store(true, Relaxed);
    }
}

/// A client of Sentinel. Its methods return `None` if it has to stop.
struct Client {
    shared: Arc<Shared>,
    /// Whether the client asks for the master before each request. If not, it keeps its connection
    /// until a request fails.
    follows_at_once: bool,
    sentinel: Option<redis_lock_testkit::Client>,
    /// The port of the master, and the connection to it.
    master: Option<(u16, Connection)>,
}

impl Client {
    fn take_turn(&mut self, key: usize, owner: &str, how: &str) -> Option<()> {
        while self.call(&format!("LOCK.ACQUIRE busy:{key} {owner} {TTL_MS} {how}"))? == NIL {
            sleep(TURN);
        }
        self.shared.grants[key].fetch_add(1, Relaxed);
        sleep(WORK);
        self.call(&format!("LOCK.RELEASE busy:{key} {owner}")).map(drop)
    }

    fn extend_all(&mut self) -> Option<()> {
        let lease_ms = self.shared.lease_ms;
        for holder in 0..HOLDERS {
            if self.call(&format!("LOCK.EXTEND long:{holder} holder {lease_ms}"))? == "0" {
                self.shared.is_lost[holder].store(true, Relaxed);
            }
        }
        Some(())
    }

    /// Repeats a request until its reply is not an error, for at most two leases.
    fn call(&mut self, request: &str) -> Option<String> {
        let end = Instant::now() + Duration::from_millis(2 * TTL_MS);
        while !self.shared.is_over.load(Relaxed) && Instant::now() < end {
            if let Ok(reply) = self.try_call(request) {
                return Some(reply);
            }
            sleep(RETRY_AFTER);
        }
        None
    }

    /// Sends a request. After an error, the client has no connection to a server.
    fn try_call(&mut self, request: &str) -> Result<String> {
        let (port, mut connection) = match self.master.take() {
            Some((port, connection)) if !self.follows_at_once || port == self.ask_sentinel()? => {
                (port, connection)
            }
            _ => {
                let port = self.ask_sentinel()?;
                (port, Connection::open(port)?)
            }
        };
        let reply = connection.call(&Vec::from_iter(request.split(' ')))?;
        self.master = Some((port, connection));
        Ok(reply)
    }

    /// Returns the port of the master.
    fn ask_sentinel(&mut self) -> Result<u16> {
        if self.sentinel.is_none() {
            self.sentinel = redis_lock_testkit::Client::try_connect(self.shared.sentinel);
        }
        Ok(self.sentinel.as_mut().and_then(master_of).ok_or("the sentinel names no master")?)
    }
}
