//! Hands out coupons to many clients, first with a lock and then without one.
//!
//! ```text
//! coupons PORT [COUPONS [CLIENTS]]
//! ```
//!
//! Each client reads the stock, lowers it, and records itself as a winner. With the lock, each
//! coupon is handed out exactly once. Without the lock, several clients take the same coupon. The
//! exit code is 0 if only the run without the lock hands out too many coupons.
//!
//! [`Coupons::take`] is the part to copy. `make test-faults` runs it through failovers.

use redis::{Commands, Connection, FromRedisValue, RedisError, RedisResult, Value};
use std::error::Error;
use std::process::ExitCode;
use std::sync::Barrier;
use std::thread;
use std::time::{Duration, Instant};

/// How often a request is sent before the client gives up, and the pause after each failure.
const MAX_TRIES: u32 = 100;
const PAUSE: Duration = Duration::from_millis(100);

/// A way to the master. To survive a failover, it must find the new master after an error.
pub trait Link {
    /// Sends a command, and returns its reply.
    fn send(&mut self, words: &[&str]) -> RedisResult<Value>;
}

impl Link for Connection {
    fn send(&mut self, words: &[&str]) -> RedisResult<Value> {
        redis::cmd(words[0]).arg(&words[1..]).query(self)
    }
}

/// The keys of a campaign.
pub struct Coupons {
    /// The lock of the other keys.
    pub lock: String,
    /// The number of coupons that are left.
    pub stock: String,
    /// The list of the users who have a coupon.
    pub winners: String,
    /// A stream with one entry for each commit.
    pub receipts: String,
    /// The length of a lease, after which the lock of a crashed client expires.
    pub lease_ms: u64,
}

impl Coupons {
    /// Names the keys. In a cluster, `name` must contain a hash tag.
    pub fn new(name: &str) -> Self {
        Self {
            lock: format!("{name}:lock"),
            stock: format!("{name}:stock"),
            winners: format!("{name}:winners"),
            receipts: format!("{name}:receipts"),
            lease_ms: 10_000,
        }
    }

    /// Gives `user` a coupon, and returns its number. Returns `None` if no coupon is left. After an
    /// error, only the list of winners shows whether the user has got one.
    pub fn take(&self, link: &mut impl Link, user: &str) -> RedisResult<Option<u64>> {
        // Each call needs its own owner. Otherwise two calls would share a token, and so a receipt.
        let owner = format!("{user}:{:x}", fastrand::u128(..));
        let lease_ms = self.lease_ms.to_string();
        let acquire = ["LOCK.ACQUIRE", &self.lock, &owner, &lease_ms, "BLOCK", "0"];
        let token: u64 = insist(link, &acquire)?;
        let coupon = self.take_with_token(link, &token.to_string(), user);
        // A commit that has succeeded stands even if the release fails. The lease ends by itself.
        insist::<Value>(link, &["LOCK.RELEASE", &self.lock, &owner]).ok();
        coupon
    }

    fn take_with_token(
        &self,
        link: &mut impl Link,
        token: &str,
        user: &str,
    ) -> RedisResult<Option<u64>> {
        let left: u64 = insist(link, &["LOCK.GUARD", &self.lock, token, "GET", &self.stock])?;
        if left == 0 {
            return Ok(None);
        }
        // The stream refuses the same receipt a second time. So a repeat of a commit that has run
        // halts at its first command.
        let receipt = format!("{token}-1");
        let commit = [
            &["LOCK.COMMIT", &self.lock, token][..],
            &["7", "XADD", &self.receipts, "MAXLEN", "1000", &receipt, "user", user],
            &["2", "DECR", &self.stock],
            &["3", "RPUSH", &self.winners, user],
        ];
        match insist::<Value>(link, &commit.concat()) {
            Err(error) if !has_run_before(&error) => Err(error),
            _ => Ok(Some(left)),
        }
    }

    /// Like [`Coupons::take`], but another client can come between the read and the writes.
    fn take_without_lock(&self, link: &mut Connection, user: &str) -> RedisResult<Option<u64>> {
        let left: u64 = link.get(&self.stock)?;
        if left == 0 {
            return Ok(None);
        }
        redis::pipe().set(&self.stock, left - 1).rpush(&self.winners, user).exec(link)?;
        Ok(Some(left))
    }
}

/// Sends a request until it succeeds, or fails for good. The request must be safe to repeat.
fn insist<T: FromRedisValue>(link: &mut impl Link, words: &[&str]) -> RedisResult<T> {
    let mut reply = link.send(words);
    for _ in 1..MAX_TRIES {
        if !reply.as_ref().is_err_and(may_pass) {
            break;
        }
        thread::sleep(PAUSE);
        reply = link.send(words);
    }
    Ok(redis::from_redis_value(reply?)?)
}

/// Returns whether a failover or a reshard can have caused the error.
fn may_pass(error: &RedisError) -> bool {
    const WORDS: [&str; 8] = [
        "CLUSTERDOWN",
        "LOADING",
        "MASTERDOWN",
        "NOREPLICAS",
        "QUARANTINE",
        "READONLY",
        "TRYAGAIN",
        "UNBLOCKED",
    ];
    error.is_io_error() || error.code().is_some_and(|word| WORDS.contains(&word))
}

/// Returns whether a commit has halted because its receipt exists.
fn has_run_before(error: &RedisError) -> bool {
    let text = error.detail().unwrap_or_default();
    error.code() == Some("HALTED")
        && text.starts_with("at command 1,")
        && text.contains("equal or smaller")
}

/// How the clients take coupons.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Each client holds the lock while it reads and writes the number of coupons.
    WithLock,
    /// The clients do not coordinate.
    WithoutLock,
}

/// The size of the demo.
#[derive(Clone, Copy)]
pub struct Demo {
    /// The port of the local server.
    pub port: u16,
    /// The number of coupons.
    pub coupons: u64,
    /// The number of clients. Each has its own connection.
    pub clients: u64,
}

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("coupons: {error}");
            ExitCode::from(2)
        }
    }
}

fn run() -> Result<bool, Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let number = |index: usize, default| args.get(index).map_or(Ok(default), |arg| arg.parse());
    let port = args.first().ok_or("usage: coupons PORT [COUPONS [CLIENTS]]")?.parse()?;
    let demo = Demo { port, coupons: number(1, 10_000)?, clients: number(2, 64)? };
    println!("{} coupons, {} clients", demo.coupons, demo.clients);
    let with_lock = demo.hand_out(Mode::WithLock)?;
    let without_lock = demo.hand_out(Mode::WithoutLock)?;
    Ok(with_lock == demo.coupons && without_lock > demo.coupons)
}

impl Demo {
    /// Hands out all coupons, and returns the number of winners.
    pub fn hand_out(self, mode: Mode) -> Result<u64, Box<dyn Error>> {
        let keys = &Coupons::new("demo:coupons");
        let mut connection = self.connect()?;
        let _: () = connection.del(&keys.winners)?;
        let _: () = connection.set(&keys.stock, self.coupons)?;
        let start = &Barrier::new(usize::try_from(self.clients)?);
        #[allow(clippy::disallowed_methods, reason = "this is the clock of a client")]
        let began = Instant::now();
        thread::scope(|scope| -> RedisResult<()> {
            let client = |number| scope.spawn(move || self.client(keys, number, mode, start));
            let clients: Vec<_> = (0..self.clients).map(client).collect();
            clients.into_iter().try_for_each(|client| client.join().expect("a client panicked"))
        })?;
        let winners: u64 = connection.llen(&keys.winners)?;
        let _: () = connection.del(&[&keys.stock, &keys.winners, &keys.receipts])?;
        let with = if mode == Mode::WithLock { "with" } else { "without" };
        println!(
            "{with} the lock: {winners} coupons handed out, {} too many, in {:.1} s",
            winners.saturating_sub(self.coupons),
            began.elapsed().as_secs_f64()
        );
        Ok(winners)
    }

    fn connect(self) -> RedisResult<Connection> {
        redis::Client::open(format!("redis://127.0.0.1:{}/", self.port))?.get_connection()
    }

    /// Takes coupons until none are left. Without the lock, a client can overwrite the stock with an
    /// outdated number. To make sure that the example ends, a client stops when it has taken twice
    /// its share.
    fn client(self, keys: &Coupons, number: u64, mode: Mode, start: &Barrier) -> RedisResult<()> {
        let connected = self.connect();
        start.wait();
        let mut connection = connected?;
        let max_turns = match mode {
            Mode::WithLock => self.coupons,
            Mode::WithoutLock => 2 * self.coupons.div_ceil(self.clients),
        };
        for turn in 0..max_turns {
            let user = format!("client-{number}:turn-{turn}");
            let coupon = match mode {
                Mode::WithLock => keys.take(&mut connection, &user)?,
                Mode::WithoutLock => keys.take_without_lock(&mut connection, &user)?,
            };
            if coupon.is_none() {
                break;
            }
        }
        Ok(())
    }
}
