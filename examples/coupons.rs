//! Hands out coupons to many clients, first with a lock and then without one.
//!
//! ```text
//! coupons PORT [COUPONS [CLIENTS]]
//! ```
//!
//! Each client reads the number of coupons that are left, and writes back that number minus one.
//! With the lock, each coupon is handed out exactly once. Without the lock, several clients take
//! the same coupon. The exit code is 0 if only the run without the lock hands out too many coupons.

use redis::{Commands, Connection, RedisResult};
use std::error::Error;
use std::process::ExitCode;
use std::sync::Barrier;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;
use std::time::Instant;

const COUPONS: &str = "demo:coupons";
const LOCK: &str = "demo:coupons:lock";
/// The length of a lease, after which the lock of a crashed client expires.
const LEASE_MS: u32 = 10_000;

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
    /// Hands out all coupons, and returns how many coupons the clients took.
    pub fn hand_out(self, mode: Mode) -> Result<u64, Box<dyn Error>> {
        let mut connection = self.connect()?;
        let _: () = connection.set(COUPONS, self.coupons)?;
        let start = Barrier::new(usize::try_from(self.clients)?);
        let taken = AtomicU64::new(0);
        #[allow(clippy::disallowed_methods, reason = "this is the clock of a client")]
        let began = Instant::now();
        thread::scope(|scope| -> RedisResult<()> {
            let client = |number| {
                let start = &start;
                let taken = &taken;
                scope.spawn(move || self.client(number, mode, start, taken))
            };
            let clients: Vec<_> = (0..self.clients).map(client).collect();
            clients.into_iter().try_for_each(|client| client.join().expect("a client panicked"))
        })?;
        let taken = taken.into_inner();
        let _: () = connection.del(COUPONS)?;
        let with = if mode == Mode::WithLock { "with" } else { "without" };
        println!(
            "{with} the lock: {taken} coupons handed out, {} too many, in {:.1} s",
            taken.saturating_sub(self.coupons),
            began.elapsed().as_secs_f64()
        );
        Ok(taken)
    }

    fn connect(self) -> RedisResult<Connection> {
        redis::Client::open(format!("redis://127.0.0.1:{}/", self.port))?.get_connection()
    }

    /// Takes coupons until none are left. Without the lock, a client can overwrite the number of
    /// coupons with an outdated number. To make sure that the example ends, the clients stop when
    /// they have taken twice the available number.
    fn client(
        self,
        number: u64,
        mode: Mode,
        start: &Barrier,
        taken: &AtomicU64,
    ) -> RedisResult<()> {
        let connected = self.connect();
        start.wait();
        let mut connection = connected?;
        for turn in 0.. {
            let owner = format!("client-{number}:turn-{turn}");
            let mut token = None;
            if mode == Mode::WithLock {
                let acquire = ["LOCK.ACQUIRE", LOCK, &owner, &LEASE_MS.to_string(), "BLOCK", "0"];
                token = Some(command(&acquire).query(&mut connection)?);
            }
            let left: u64 = guarded(token, "GET").arg(COUPONS).query(&mut connection)?;
            if left > 0 {
                guarded(token, "SET").arg(COUPONS).arg(left - 1).exec(&mut connection)?;
            }
            if mode == Mode::WithLock {
                let _: u64 = command(&["LOCK.RELEASE", LOCK, &owner]).query(&mut connection)?;
            }
            if left == 0 || taken.fetch_add(1, Ordering::Relaxed) >= 2 * self.coupons {
                break;
            }
        }
        Ok(())
    }
}

/// Begins a command that runs only while the token is live, or a plain command without a token.
fn guarded(token: Option<u64>, name: &str) -> redis::Cmd {
    match token {
        Some(token) => command(&["LOCK.GUARD", LOCK, &token.to_string(), name]),
        None => command(&[name]),
    }
}

fn command(args: &[&str]) -> redis::Cmd {
    let mut command = redis::cmd(args[0]);
    command.arg(&args[1..]);
    command
}
