//! Clients that record each commit and each lease that a server has acknowledged. Rivals ask the other
//! servers for the usual leases while those last. An audit looks for everything else on the last
//! master. The fault campaigns and the tests of an upgrade run these clients.

use super::grant::{deadline, time};
use super::links::{Links, PATIENCE};
use super::{Client, pass, until};
use redis::Value;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

/// Makes a lease long, even with a short `redislock.max-ttl-ms`. It outlasts any failover.
const COOLDOWN_MS: u64 = 600_000;

const TURN: Duration = Duration::from_millis(100);

/// The kind of a client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Kind {
    Commit,
    GuardedWrite,
    UsualLease,
    LongLease,
}

const KINDS: [Kind; 4] = [Kind::Commit, Kind::GuardedWrite, Kind::UsualLease, Kind::LongLease];

/// The numbers of acknowledged requests, or of those that a master lacks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    pub commits: usize,
    pub guarded_writes: usize,
    pub usual_leases: usize,
    pub long_leases: usize,
}

impl Counts {
    fn of<'a>(entries: impl IntoIterator<Item = &'a Entry>) -> Self {
        let mut counts = Self::default();
        for entry in entries {
            match entry.kind {
                Kind::Commit => counts.commits += 1,
                Kind::GuardedWrite => counts.guarded_writes += 1,
                Kind::UsualLease => counts.usual_leases += 1,
                Kind::LongLease => counts.long_leases += 1,
            }
        }
        counts
    }

    /// Returns the smallest of the numbers.
    pub fn least(self) -> usize {
        self.commits.min(self.guarded_writes).min(self.usual_leases).min(self.long_leases)
    }
}

pub struct Audit {
    pub acknowledged: Counts,
    /// A lease is lost if a second holder has got its lock.
    pub lost: Counts,
}

impl fmt::Display for Audit {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { acknowledged: all, lost } = self;
        write!(out, "lost {} of {} commits, ", lost.commits, all.commits)?;
        write!(out, "{} of {} guarded writes, ", lost.guarded_writes, all.guarded_writes)?;
        write!(out, "{} of {} usual leases, ", lost.usual_leases, all.usual_leases)?;
        write!(out, "{} of {} long leases", lost.long_leases, all.long_leases)
    }
}

/// An acknowledged request. Each request has a lock of its own.
#[derive(Clone)]
struct Entry {
    kind: Kind,
    lock: String,
    port: u16,
    /// The end of the ttl, as the client sees it.
    until: Duration,
}

struct Shared {
    /// The key of a set, to which each write adds the name of its lock.
    set: String,
    ports: Vec<u16>,
    /// A usual lease, which waits for no replica. So only its commit does.
    ttl: Duration,
    entries: Mutex<Vec<Entry>>,
    /// The locks that a rival has got too early.
    taken: Mutex<BTreeSet<String>>,
    is_over: AtomicBool,
}

/// The running clients. Dropping this value stops them.
pub struct Ledger {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Ledger {
    /// Starts clients for each server. They stay with that server, even if it is a deposed master.
    /// All keys begin with `name`, which needs a hash tag in a cluster.
    pub fn start(ports: &[u16], name: &str, ttl: Duration) -> Self {
        let shared = Arc::new(Shared {
            set: name.to_owned(),
            ports: ports.to_vec(),
            ttl,
            entries: Mutex::default(),
            taken: Mutex::default(),
            is_over: AtomicBool::new(false),
        });
        let spawn = |(port, kind)| {
            let shared = Arc::clone(&shared);
            std::thread::spawn(move || shared.work(port, kind))
        };
        let clients = ports.iter().flat_map(|&port| KINDS.map(|kind| (port, kind)));
        let threads = clients.map(spawn).collect();
        Self { shared, threads }
    }

    /// Waits until the servers on `ports` have acknowledged a new request of each kind.
    pub fn await_entries(&self, ports: &[u16]) {
        let before = self.shared.entries().len();
        until("a server acknowledges commits, guarded writes and leases", || {
            let entries = self.shared.entries();
            // The first reply may already have been on its way.
            Counts::of(entries[before..].iter().filter(|it| ports.contains(&it.port))).least() > 1
        });
    }

    /// Stops the clients, and looks for their entries on a master.
    pub fn audit(mut self, master: &mut Client) -> Audit {
        self.shared.is_over.store(true, Relaxed);
        self.threads.drain(..).for_each(|it| it.join().expect("a client panicked"));
        let written = BTreeSet::from_iter(master.texts(&format!("SMEMBERS {}", self.shared.set)));
        let taken = self.shared.taken.lock().expect("no panic");
        let is_lost = |Entry { kind, lock, .. }: &&Entry| match kind {
            Kind::Commit | Kind::GuardedWrite => !written.contains(lock),
            Kind::UsualLease => taken.contains(lock),
            Kind::LongLease => master.insist(&format!("LOCK.ACQUIRE {lock} bob 1")) != Value::Nil,
        };
        let entries = self.shared.entries();
        Audit {
            acknowledged: Counts::of(entries.iter()),
            lost: Counts::of(entries.iter().filter(is_lost)),
        }
    }
}

impl Drop for Ledger {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Relaxed);
    }
}

impl Shared {
    fn entries(&self) -> MutexGuard<'_, Vec<Entry>> {
        self.entries.lock().expect("no panic")
    }

    fn work(&self, port: u16, kind: Kind) {
        let mut links = Links::default();
        for turn in (0_u64..).take_while(|_| !self.is_over.load(Relaxed)) {
            let lock = format!("{}:{port}:{kind:?}:{turn}", self.set);
            if kind == Kind::UsualLease {
                self.compete(&mut links, port);
            }
            let until = deadline(time(), self.ttl);
            if self.ask(&mut links, port, kind, &lock).is_some() {
                self.entries().push(Entry { kind, lock, port, until });
            }
            pass(TURN);
        }
    }

    /// Asks the server on `port` for the latest usual lease of each other server.
    fn compete(&self, links: &mut Links, port: u16) {
        for &other in self.ports.iter().filter(|&&other| other != port) {
            let is_it = |it: &&Entry| it.port == other && it.kind == Kind::UsualLease;
            let latest = self.entries().iter().rfind(is_it).cloned();
            let Some(Entry { lock, until, .. }) = latest else { continue };
            if call(links, port, &format!("LOCK.ACQUIRE {lock} bob 1")).is_some() && time() < until
            {
                self.taken.lock().expect("no panic").insert(lock);
            }
        }
    }

    /// Returns `None` unless the request was acknowledged.
    fn ask(&self, links: &mut Links, port: u16, kind: Kind, lock: &str) -> Option<Value> {
        let mut call = |request: &str| call(links, port, request);
        let acquire = format!("LOCK.ACQUIRE {lock} alice {}", self.ttl.as_millis());
        let (command, count) = match kind {
            Kind::UsualLease => return call(&acquire),
            Kind::LongLease => return call(&format!("{acquire} COOLDOWN {COOLDOWN_MS}")),
            Kind::Commit => ("LOCK.COMMIT", " 3"),
            Kind::GuardedWrite => ("LOCK.GUARD", ""),
        };
        let token: i64 = redis::from_redis_value(call(&acquire)?).expect("a token");
        call(&format!("{command} {lock} {token}{count} SADD {} {lock}", self.set))
    }
}

/// Returns the reply, unless it is nil, an error, or lost.
fn call(links: &mut Links, port: u16, request: &str) -> Option<Value> {
    let (reply, _) = links.query(port, &Vec::from_iter(request.split(' ')), PATIENCE);
    reply?.ok().filter(|reply| *reply != Value::Nil)
}
