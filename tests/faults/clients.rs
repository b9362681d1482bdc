//! Clients that acquire locks, write to the protected keys and release the locks while servers
//! fail. Each request goes to a random server, which can be a replica or an old master.

use crate::support::eventually::within;
use crate::support::grant::{Grant, deadline, lock, time};
use crate::support::links::{Links, PATIENCE, Reply};
use crate::support::patience;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::thread::{JoinHandle, sleep};
use std::time::Duration;

/// The behavior of the clients.
#[derive(Clone, Copy, Debug)]
pub struct Habits {
    pub clients: u64,
    pub keys: u32,
    pub ttl_ms: u64,
    pub block_ms: u64,
    /// The longest pause of a client between its read and its write of the protected key. If the
    /// pause is longer than the lease, the client loses the lock.
    pub max_hold_ms: u64,
    /// A hold has a long pause with a probability of 1 in `long_holds`.
    pub long_holds: u8,
    /// Whether a client that has waited counts its lease from the reply, which is safe only with
    /// `redislock.confirm-grants`.
    pub trusts_replies: bool,
    /// Whether clients sometimes use the option SESSION.
    pub has_sessions: bool,
    /// Whether clients sometimes send LOCK.MACQUIRE for two keys. A cluster rejects LOCK.MACQUIRE
    /// if the keys are in different slots.
    pub locks_pairs: bool,
}

pub const USUAL: Habits = Habits {
    clients: 8,
    keys: 4,
    ttl_ms: 400,
    block_ms: 200,
    max_hold_ms: 600,
    long_holds: 32,
    trusts_replies: false,
    has_sessions: false,
    locks_pairs: true,
};

/// How long the server keeps a client's position in the wait queue after a request with `QUEUE`.
const KEEP_MS: u64 = 200;
/// How long a client retries a failed request.
const RETRY_FOR: Duration = Duration::from_secs(5);

struct Shared {
    is_over: AtomicBool,
    /// How often each lock has been granted.
    grants: Vec<AtomicU64>,
}

/// The running clients. Dropping this value stops them.
pub struct Clients {
    shared: Arc<Shared>,
    ports: Vec<u16>,
    threads: Vec<JoinHandle<Vec<Grant>>>,
}

impl Clients {
    /// Starts clients that send requests to the servers on `ports`.
    pub fn start(ports: &[u16], habits: Habits, seed: u64) -> Self {
        let grants = (0..habits.keys).map(|_| AtomicU64::new(0)).collect();
        let shared = Arc::new(Shared { is_over: AtomicBool::new(false), grants });
        let start = |number| {
            let client = Client {
                shared: Arc::clone(&shared),
                habits,
                random: fastrand::Rng::with_seed(seed ^ (number << 40)),
                ports: ports.to_vec(),
                links: Links::default(),
            };
            std::thread::spawn(move || client.work(number << 40))
        };
        let threads = (1..=habits.clients).map(start).collect();
        Self { shared, ports: ports.to_vec(), threads }
    }

    /// Waits until each lock has been granted at least once more. If a lock is not granted in time,
    /// prints the reply of LOCK.INFO from each server and panics.
    pub fn await_grants(&self) {
        let before = Vec::from_iter(self.shared.grants.iter().map(|it| it.load(Ordering::Relaxed)));
        for ((key, grants), before) in (0..).zip(&self.shared.grants).zip(before) {
            let is_granted = || (grants.load(Ordering::Relaxed) > before).then_some(());
            if within(patience(), is_granted).is_some() {
                continue;
            }
            for port in &self.ports {
                let info = crate::support::Client::try_connect(*port)
                    .map(|mut client| client.try_call(&["LOCK.INFO", &lock(key)]));
                println!("{port}: LOCK.INFO {}: {info:?}", lock(key));
            }
            panic!("nobody gets {}", lock(key));
        }
    }

    /// Stops the clients and returns their grants.
    pub fn stop(mut self) -> Vec<Grant> {
        self.shared.is_over.store(true, Ordering::Relaxed);
        let histories = self.threads.drain(..).map(|it| it.join().expect("a client panicked"));
        histories.flatten().collect()
    }
}

/// The clients of a failed campaign would take CPU time from the other campaigns, and could reach a
/// later server on the same port.
impl Drop for Clients {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::Relaxed);
    }
}

/// Returns the name of the key that a lock protects. The hash tag `{lock:N}` puts the protected key
/// into the same cluster slot as the lock.
pub fn register(key: u32) -> String {
    format!("{{lock:{key}}}:register")
}

struct Client {
    shared: Arc<Shared>,
    habits: Habits,
    random: fastrand::Rng,
    ports: Vec<u16>,
    links: Links,
}

impl Client {
    fn work(mut self, mut owner: u64) -> Vec<Grant> {
        let mut grants = Vec::new();
        while !self.shared.is_over.load(Ordering::Relaxed) {
            owner += 1;
            let mut keys = vec![self.random.u32(..self.habits.keys)];
            if self.habits.locks_pairs && self.random.u8(..4) == 0 {
                keys.push((keys[0] + 1) % self.habits.keys);
            }
            let has_session = self.habits.has_sessions && self.random.u8(..8) == 0;
            let Some(first) = self.acquire(&keys, owner, has_session) else { continue };
            self.links.closed.clear();
            let mut held: Vec<Grant> =
                keys.iter().map(|&key| Grant { key, ..first.clone() }).collect();
            for &key in &keys {
                self.shared.grants[key as usize].fetch_add(1, Ordering::Relaxed);
            }
            self.write(&mut held[0]);
            if self.random.u8(..4) == 0 {
                self.extend(&mut held[0]);
                self.work_on();
            }
            held.iter_mut().for_each(|grant| self.release(grant));
            if has_session {
                // The server ends the hold of a session when its connection closes. From here on,
                // the client no longer watches the connection.
                let end = self.links.closed.get(&first.server).copied().unwrap_or_else(time);
                held.iter_mut().for_each(|grant| grant.until = grant.until.min(end));
            }
            grants.extend(held);
        }
        grants
    }

    /// Acquires the locks of all `keys` with one request, and returns the grant of the first key.
    fn acquire(&mut self, keys: &[u32], owner: u64, has_session: bool) -> Option<Grant> {
        let Habits { ttl_ms, block_ms, .. } = self.habits;
        let names: Vec<String> = keys.iter().map(|&key| lock(key)).collect();
        let command = match keys.len() {
            1 => "LOCK.ACQUIRE".to_owned(),
            count => format!("LOCK.MACQUIRE {count}"),
        };
        let has_queued = !has_session && self.random.u8(..4) == 0;
        // Some clients never repeat their request with `QUEUE`, and so lose their position in the
        // wait queue.
        let is_vanishing = self.random.u8(..8) == 0;
        let wait = match has_queued {
            true => format!("QUEUE {KEEP_MS}"),
            false if has_session => format!("BLOCK {block_ms} SESSION"),
            false => format!("BLOCK {block_ms}"),
        };
        let request = format!("{command} {} {owner} {ttl_ms} {wait}", names.join(" "));
        let end = time() + RETRY_FOR;
        // If a reply was lost, the server may have granted the lock before the client repeated the
        // request.
        let mut first = None;
        while time() < end {
            let asked = time();
            let (reply, server) = self.call(&request);
            match reply {
                Reply::Number(token) => {
                    let replied = time();
                    let has_waited = self.habits.trusts_replies && !has_queued;
                    return Some(Grant {
                        key: keys[0],
                        owner,
                        token,
                        asked: first.unwrap_or(asked),
                        replied,
                        until: self.deadline(if has_waited { replied } else { asked }),
                        lost: None,
                        released: None,
                        server,
                        read: None,
                        written: None,
                    });
                }
                Reply::Nil if !has_queued || is_vanishing => return None,
                Reply::Nil | Reply::Lost => first = first.or(Some(asked)),
                // A hold that no replica has confirmed can survive on another server.
                Reply::Error(code) if code == "NOREPLICAS" => first = first.or(Some(asked)),
                Reply::Error(_) => {}
            }
            sleep(Duration::from_millis(2));
        }
        None
    }

    fn deadline(&self, begin: Duration) -> Duration {
        deadline(begin, Duration::from_millis(self.habits.ttl_ms))
    }

    /// Reads the protected key, waits for a random time, and writes the fencing token with
    /// LOCK.GUARD.
    fn write(&mut self, grant: &mut Grant) {
        let asked = time();
        match self.call(&format!("GET {}", register(grant.key))).0 {
            Reply::Number(value) => grant.read = Some((asked, value)),
            Reply::Nil => grant.read = Some((asked, 0)),
            Reply::Error(_) | Reply::Lost => {}
        }
        self.work_on();
        let Grant { key, token, .. } = *grant;
        let request = format!("LOCK.GUARD {} {token} SET {} {token}", lock(key), register(key));
        match self.call(&request).0 {
            Reply::Number(_) => grant.written = Some(time()),
            Reply::Error(error) if error == "STALE" => grant.lost = Some(time()),
            Reply::Error(_) | Reply::Nil | Reply::Lost => {}
        }
    }

    /// Pauses for a random time, which is sometimes longer than the lease.
    fn work_on(&mut self) {
        let is_long = self.random.u8(..self.habits.long_holds) == 0;
        let max_ms = if is_long { self.habits.max_hold_ms } else { 2 };
        sleep(Duration::from_micros(self.random.u64(..max_ms * 1_000)));
    }

    fn extend(&mut self, grant: &mut Grant) {
        let request =
            format!("LOCK.EXTEND {} {} {}", lock(grant.key), grant.owner, self.habits.ttl_ms);
        let asked = time();
        match self.call(&request).0 {
            Reply::Number(1) => grant.until = grant.until.max(self.deadline(asked)),
            Reply::Number(_) => grant.lost = grant.lost.or(Some(time())),
            Reply::Nil | Reply::Error(_) | Reply::Lost => {}
        }
    }

    fn release(&mut self, grant: &mut Grant) {
        let request = format!("LOCK.RELEASE {} {}", lock(grant.key), grant.owner);
        let asked = time();
        grant.released = Some(asked);
        let mut is_repeated = false;
        while time() < asked + RETRY_FOR {
            match self.call(&request).0 {
                Reply::Number(0) if !is_repeated => {
                    grant.lost = grant.lost.or(Some(time()));
                    return;
                }
                Reply::Number(_) => break,
                Reply::Lost => is_repeated = true,
                // The server has ended the hold, but no replica has confirmed the release.
                Reply::Error(code) if code == "UNBLOCKED" => is_repeated = true,
                Reply::Nil | Reply::Error(_) => {}
            }
            sleep(Duration::from_millis(2));
        }
        grant.until = grant.until.min(asked);
    }

    /// Sends a request to a random server, and follows cluster redirections. Returns the reply and
    /// the port of the server that sent it. Sometimes closes the connection before the reply
    /// arrives, to simulate a network failure.
    fn call(&mut self, request: &str) -> (Reply, u16) {
        let port = *self.random.choice(&self.ports).expect("there is a server");
        let is_impatient = self.random.u8(..50) == 0;
        let patience = Duration::from_millis(self.habits.block_ms) + PATIENCE;
        self.links.call(port, request, is_impatient, patience)
    }
}

#[test]
fn a_failed_campaign_stops_its_clients() {
    let server = crate::support::Server::start();
    let mut admin = server.client();
    let clients = Clients::start(&[server.port()], USUAL, 0);
    clients.await_grants();
    drop(clients); // as a panic does
    crate::support::until("all clients have left", || admin.info("connected_clients") == "1");
}
