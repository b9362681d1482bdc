//! Moves money between accounts. Each transfer needs the locks of two accounts.
//!
//! ```text
//! transfers PORT [SECONDS [CLIENTS]]
//! ```
//!
//! Clients can deadlock if they acquire two locks one by one, but not if they acquire both with
//! LOCK.MACQUIRE. The exit code is 1 if a run with locks changes the sum of all balances. The exit
//! code is also 1 if LOCK.MACQUIRE is not faster than locking the accounts one by one.

use redis::{Commands, Connection, RedisError, RedisResult};
use std::error::Error;
use std::process::ExitCode;
use std::thread;
use std::time::{Duration, Instant};

const ACCOUNTS: usize = 8;
/// The sum of all balances.
pub const MONEY: i64 = 8_000;
/// The maximum wait for a lock, after which the client releases its locks and tries the transfer
/// again.
const MAX_WAIT_MS: u32 = 500;
/// The length of a lease, after which the lock of a crashed client expires.
const LEASE_MS: u32 = 10_000;

/// How a client locks the two accounts of a transfer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Mode {
    /// Without any locks.
    WithoutLocks,
    /// With two LOCK.ACQUIRE commands. A deadlock lasts until the wait of one client times out.
    OneByOne,
    /// With two LOCK.ACQUIRE commands. The server detects deadlocks.
    OneByOneChecked,
    /// With one LOCK.MACQUIRE command.
    InOneStep,
}

/// The size of the demo.
#[derive(Clone, Copy)]
pub struct Demo {
    /// The port of the local server.
    pub port: u16,
    /// The time during which the clients make transfers.
    pub time: Duration,
    /// The number of clients. Each has its own connection.
    pub clients: usize,
}

/// The results of one client, or of all clients.
#[derive(Clone, Copy, Default)]
pub struct Outcome {
    /// The number of transfers.
    pub transfers: u64,
    /// The duration of the slowest transfer, including failed attempts.
    pub slowest: Duration,
    /// The sum of all balances after the run.
    pub money: i64,
}

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("transfers: {error}");
            ExitCode::from(2)
        }
    }
}

fn run() -> Result<bool, Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let number = |index: usize, default| args.get(index).map_or(Ok(default), |arg| arg.parse());
    let port = args.first().ok_or("usage: transfers PORT [SECONDS [CLIENTS]]")?.parse()?;
    let seconds = number(1, 3)?;
    let clients = number(2, 16)?;
    let demo =
        Demo { port, time: Duration::from_secs(seconds), clients: usize::try_from(clients)? };
    println!(
        "{clients} clients move coins between {ACCOUNTS} accounts for {seconds} s. There are {MONEY} coins.\n"
    );
    println!("{:40}{:>9}{:>13}{:>12}", "", "transfers", "slowest", "coins now");
    let show = |name: &str, mode| -> RedisResult<Outcome> {
        let it = demo.transfer(mode)?;
        let slowest = it.slowest.as_secs_f64() * 1000.0;
        println!("{name:40}{:>9}{slowest:>10.0} ms{:>12}", it.transfers, it.money);
        Ok(it)
    };
    show("without locks", Mode::WithoutLocks)?;
    let one_by_one = show("two locks, one by one", Mode::OneByOne)?;
    let checked = show("one by one, retry after error DEADLOCK", Mode::OneByOneChecked)?;
    let in_one_step = show("both locks with LOCK.MACQUIRE", Mode::InOneStep)?;
    let is_kept = [one_by_one, checked, in_one_step].iter().all(|it| it.money == MONEY);
    Ok(is_kept && in_one_step.transfers > one_by_one.transfers)
}

impl Demo {
    /// Runs all clients at the same time, and returns their combined results.
    pub fn transfer(self, mode: Mode) -> RedisResult<Outcome> {
        let mut connection = self.connect()?;
        let accounts: Vec<String> = (0..ACCOUNTS).map(account).collect();
        let balance = MONEY / ACCOUNTS as i64;
        let _: () =
            connection.mset(&accounts.iter().map(|it| (it, balance)).collect::<Vec<_>>())?;
        let check = if mode == Mode::OneByOne { "no" } else { "yes" };
        let _: () = call(&mut connection, &["CONFIG", "SET", "redislock.deadlock-check", check])?;
        let outcomes = thread::scope(|scope| -> RedisResult<Vec<Outcome>> {
            let client = |number| scope.spawn(move || self.client(number, mode));
            let clients: Vec<_> = (0..self.clients).map(client).collect();
            clients.into_iter().map(|client| client.join().expect("a client panicked")).collect()
        })?;
        let balances: Vec<i64> = connection.mget(&accounts)?;
        let _: () = connection.del(&accounts)?;
        let _: () = call(&mut connection, &["CONFIG", "SET", "redislock.deadlock-check", "yes"])?;
        Ok(Outcome {
            transfers: outcomes.iter().map(|it| it.transfers).sum(),
            slowest: outcomes.iter().map(|it| it.slowest).max().unwrap_or_default(),
            money: balances.iter().sum(),
        })
    }

    fn connect(self) -> RedisResult<Connection> {
        redis::Client::open(format!("redis://127.0.0.1:{}/", self.port))?.get_connection()
    }

    #[allow(clippy::disallowed_methods, reason = "this is the clock of a client")]
    fn client(self, number: usize, mode: Mode) -> RedisResult<Outcome> {
        let mut connection = self.connect()?;
        let start = Instant::now();
        let mut outcome = Outcome::default();
        while start.elapsed() < self.time {
            let from = fastrand::usize(..ACCOUNTS);
            let to = (from + fastrand::usize(1..ACCOUNTS)) % ACCOUNTS;
            let asked = Instant::now();
            let mut is_done = false;
            while !is_done && start.elapsed() < self.time {
                let owner = format!("client-{number}:{}", fastrand::u64(..));
                is_done = try_transfer(&mut connection, mode, &owner, from, to)?;
            }
            outcome.transfers += u64::from(is_done);
            outcome.slowest = outcome.slowest.max(asked.elapsed());
        }
        Ok(outcome)
    }
}

/// Moves one coin between two accounts. Returns `false` if the client could not lock both accounts.
fn try_transfer(
    connection: &mut Connection,
    mode: Mode,
    owner: &str,
    from: usize,
    to: usize,
) -> RedisResult<bool> {
    let from = account(from);
    let to = account(to);
    let from_lock = format!("{from}:lock");
    let to_lock = format!("{to}:lock");
    let options = [owner, &LEASE_MS.to_string(), "BLOCK", &MAX_WAIT_MS.to_string()];
    let mut acquire = |command: &[&str]| {
        call(connection, &[command, &options].concat()).or_else(no_token_after_deadlock)
    };
    let token = match mode {
        Mode::WithoutLocks => return move_coin(connection, &[], &[], &from, &to).map(|()| true),
        Mode::InOneStep => acquire(&["LOCK.MACQUIRE", "2", &from_lock, &to_lock])?,
        Mode::OneByOne | Mode::OneByOneChecked => {
            let first = acquire(&["LOCK.ACQUIRE", &from_lock])?;
            // The first lease ends first, so its token guards the transfer.
            if first.is_some() { acquire(&["LOCK.ACQUIRE", &to_lock])?.and(first) } else { None }
        }
    };
    if let Some(token) = token {
        let token = token.to_string();
        let guard = ["LOCK.GUARD", &from_lock, &token];
        // 5 counts the words of the MSET.
        let commit = ["LOCK.COMMIT", &from_lock, &token, "5"];
        move_coin(connection, &guard, &commit, &from, &to)?;
    }
    let _: u64 = call(connection, &["LOCK.MRELEASE", "2", &from_lock, &to_lock, owner])?;
    Ok(token.is_some())
}

/// Reads both balances after the words of `guard`, and writes them after the words of `commit`.
fn move_coin(
    connection: &mut Connection,
    guard: &[&str],
    commit: &[&str],
    from: &str,
    to: &str,
) -> RedisResult<()> {
    let (rich, poor): (i64, i64) = call(connection, &[guard, &["MGET", from, to]].concat())?;
    let write = ["MSET", from, &(rich - 1).to_string(), to, &(poor + 1).to_string()];
    call(connection, &[commit, &write].concat())
}

/// Returns `None` for the error DEADLOCK, so that the client releases its first lock and tries the
/// transfer again. Returns all other errors.
fn no_token_after_deadlock(error: RedisError) -> RedisResult<Option<u64>> {
    if error.code() == Some("DEADLOCK") { Ok(None) } else { Err(error) }
}

fn account(number: usize) -> String {
    format!("demo:account:{number}")
}

fn call<T: redis::FromRedisValue>(connection: &mut Connection, args: &[&str]) -> RedisResult<T> {
    redis::cmd(args[0]).arg(&args[1..]).query(connection)
}
