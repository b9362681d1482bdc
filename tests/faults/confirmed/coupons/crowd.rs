//! The clients of a campaign. They run the code of `examples/coupons.rs`.

use super::audit::Promise;
use super::example::{Coupons, Link};
use crate::support::links::{Links, PATIENCE};
use crate::support::{pass, until};
use redis::{RedisResult, Value};
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::thread::JoinHandle;
use std::time::Duration;

const CLIENTS: u64 = 4;

/// How the clients write.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Way {
    /// The example as it is.
    Commit,
    /// Every second client reads with OWNER, and commits with RELEASE.
    Mixed,
    /// The control: the example with `REPLICAS 0`.
    NoReplicas,
}

struct Shared {
    keys: Coupons,
    way: Way,
    ports: Vec<u16>,
    is_over: AtomicBool,
    promises: Mutex<Vec<Promise>>,
    /// Each client passes this gate before it writes.
    gate: Mutex<()>,
    at_gate: AtomicU64,
}

/// The running clients. Dropping this value stops them.
pub struct Crowd {
    shared: Arc<Shared>,
    threads: Vec<JoinHandle<()>>,
}

impl Crowd {
    pub fn start(keys: Coupons, way: Way, ports: Vec<u16>, random: &mut fastrand::Rng) -> Self {
        let shared = Arc::new(Shared {
            keys,
            way,
            ports,
            is_over: AtomicBool::new(false),
            promises: Mutex::default(),
            gate: Mutex::default(),
            at_gate: AtomicU64::new(0),
        });
        let start = |number| {
            let client = Client {
                shared: Arc::clone(&shared),
                random: random.fork(),
                links: Links::default(),
                master: None,
                saves_trips: way == Way::Mixed && number % 2 == 1,
                owner: String::new(),
            };
            std::thread::spawn(move || client.work(number))
        };
        let threads = (0..CLIENTS).map(start).collect();
        Self { shared, threads }
    }

    /// Waits until the clients have got more coupons than can have been on their way.
    pub fn await_coupons(&self) {
        let count = || self.shared.promises.lock().expect("no panic").len() as u64;
        let before = count();
        until("clients get coupons", || count() > before + 2 * CLIENTS);
    }

    /// Stops the next holder between its read and its writes, until the result is dropped.
    pub fn stop_a_holder(&self) -> MutexGuard<'_, ()> {
        let gate = self.shared.gate.lock().expect("no panic");
        until("a holder is about to write", || self.shared.at_gate.load(Ordering::SeqCst) > 0);
        gate
    }

    /// Stops the clients, and returns what they have been told.
    pub fn stop(mut self) -> Vec<Promise> {
        self.shared.is_over.store(true, Ordering::SeqCst);
        self.threads.drain(..).for_each(|it| it.join().expect("a client panicked"));
        std::mem::take(&mut self.shared.promises.lock().expect("no panic"))
    }
}

impl Drop for Crowd {
    fn drop(&mut self) {
        self.shared.is_over.store(true, Ordering::SeqCst);
    }
}

struct Client {
    shared: Arc<Shared>,
    random: fastrand::Rng,
    links: Links,
    /// The server of the latest success. After an error, the client tries a random server, which can
    /// be an old master.
    master: Option<u16>,
    saves_trips: bool,
    /// The owner of the latest request.
    owner: String,
}

impl Client {
    fn work(mut self, number: u64) {
        let shared = Arc::clone(&self.shared);
        for turn in (0..).take_while(|_| !shared.is_over.load(Ordering::SeqCst)) {
            let user = format!("user-{number}-{turn}");
            if let Ok(coupon) = shared.keys.take(&mut self, &user) {
                let coupon = coupon.expect("the stock lasts");
                shared.promises.lock().expect("no panic").push(Promise { user, coupon });
            }
            // The other campaigns need CPU time too.
            pass(Duration::from_millis(self.random.u64(..40)));
        }
    }

    /// Returns `None` if no server has taken the request.
    fn query(&mut self, words: &[&str]) -> Option<RedisResult<Value>> {
        let any = self.shared.ports[self.random.usize(..self.shared.ports.len())];
        let (reply, port) = self.links.query(self.master.unwrap_or(any), words, PATIENCE);
        self.master = matches!(reply, Some(Ok(_))).then_some(port);
        reply
    }

    fn send_once(&mut self, words: &[&str]) -> RedisResult<Value> {
        self.query(words)
            .unwrap_or_else(|| Err(io::Error::from(io::ErrorKind::NotConnected).into()))
    }

    fn commit(&mut self, words: &[&str]) -> RedisResult<Value> {
        let shared = Arc::clone(&self.shared);
        shared.at_gate.fetch_add(1, Ordering::SeqCst);
        {
            let _gate = shared.gate.lock();
            shared.at_gate.fetch_sub(1, Ordering::SeqCst);
        }
        let options: &[&str] = match shared.way {
            Way::NoReplicas => &["REPLICAS", "0"],
            _ if self.saves_trips => &["RELEASE"],
            _ => &[],
        };
        self.send_once(&[&words[..3], options, &words[3..]].concat())
    }
}

impl Link for Client {
    fn send(&mut self, words: &[&str]) -> RedisResult<Value> {
        match words[0] {
            "LOCK.COMMIT" => self.commit(words),
            "LOCK.GUARD" if self.saves_trips => {
                let owner = self.owner.clone();
                self.send_once(&[&words[..2], &["OWNER", &owner], &words[3..]].concat())
            }
            "LOCK.ACQUIRE" => {
                self.owner = words[2].into();
                self.send_once(words)
            }
            _ => self.send_once(words),
        }
    }
}
