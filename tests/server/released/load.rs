//! Clients that compete for locks on all servers of a group, and count locks with two holders.

use crate::support::overlaps::Overlaps;
use crate::support::{Client, now, pass, until};
use redis::Value;
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};

/// The ttl of the clients' leases.
pub const TTL_MS: u64 = 2_000;

pub struct Load {
    seen: Arc<Mutex<Seen>>,
    clients: Vec<JoinHandle<()>>,
}

impl Load {
    pub fn start(ports: &[u16]) -> Self {
        let seen = Arc::<Mutex<Seen>>::default();
        let spawn = |&port| {
            let seen = Arc::clone(&seen);
            std::thread::spawn(move || compete(port, &seen))
        };
        let clients = ports.iter().map(spawn).collect();
        Self { seen, clients }
    }

    pub fn await_grants(&self) {
        let grants = || self.seen.lock().expect("no panic").grants;
        let before = grants();
        until("clients get locks", || grants() > before + 50);
    }

    /// Checks that no lock has had two holders, and prints the longest pause since the previous call.
    pub fn check(&self, steps: &str) {
        let mut seen = self.seen.lock().expect("no panic");
        let pause = std::mem::take(&mut seen.longest_pause);
        let twice = seen.overlaps.count;
        let grants = seen.grants;
        drop(seen);
        println!("{steps}: longest pause {pause:.2?}, {grants} locks so far");
        assert_eq!(twice, 0, "{steps}: locks with two holders");
    }
}

impl Drop for Load {
    fn drop(&mut self) {
        self.seen.lock().expect("no panic").is_over = true;
        self.clients.drain(..).for_each(|client| drop(client.join()));
    }
}

/// The observations of the clients.
#[derive(Default)]
struct Seen {
    overlaps: Overlaps,
    grants: u64,
    latest: Option<Instant>,
    longest_pause: Duration,
    is_over: bool,
}

/// Competes for locks on one server, whatever its role is. Some locks are left to expire, so that
/// locks are held at every step.
fn compete(port: u16, seen: &Mutex<Seen>) {
    let mut link = None;
    for number in 0..1_000_000 {
        pass(Duration::from_millis(5));
        if seen.lock().expect("no panic").is_over {
            return;
        }
        link = link.or_else(|| Client::try_connect(port));
        let Some(client) = &mut link else { continue };
        let key = format!("lock:{}", fastrand::u8(..));
        let owner = format!("{port}:{number}");
        let keeps = fastrand::u8(..3) == 0;
        let asked = now();
        match client.try_call(&["LOCK.ACQUIRE", &key, &owner, &TTL_MS.to_string()]) {
            Ok(Value::Int(_)) => seen.lock().expect("no panic").grant(&key, asked, keeps),
            Err(error) if error.is_io_error() => link = None,
            _ => continue,
        }
        if let Some(client) = link.as_mut().filter(|_| !keeps) {
            client.try_call(&["LOCK.RELEASE", &key, &owner]).ok();
        }
    }
}

impl Seen {
    fn grant(&mut self, key: &str, asked: Instant, keeps: bool) {
        if let Some(latest) = self.latest.replace(now()) {
            self.longest_pause = self.longest_pause.max(latest.elapsed());
        }
        self.grants += 1;
        // A client does not become a holder if the reply arrives after the lease has ended.
        if asked.elapsed() < Duration::from_millis(TTL_MS) {
            self.overlaps.granted(key, asked, TTL_MS);
            if !keeps {
                self.overlaps.released(key);
            }
        }
    }
}
