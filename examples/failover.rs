//! Kills a master while clients use locks, and prints what happens.
//!
//! ```text
//! failover MODULE [PORT]
//! ```
//!
//! Starts a master, two replicas and three sentinels on six ports, beginning with PORT. The servers
//! confirm grants, so no lock has two holders. The exit code is 0 if clients get new locks from the
//! next master, and no lock ever had two holders.

use redis::{RedisResult, Value};
use redis_lock_testkit::config::binary;
use redis_lock_testkit::sentinel::{master_of, wait_until_all_known};
use redis_lock_testkit::{Client, Config, Group, Sentinel, Server, now};
use std::error::Error;
use std::net::TcpListener;
use std::process::ExitCode;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};
use std::{fs, thread};

/// How long the demo runs.
const SECONDS: u64 = 12;
/// When the demo kills the master, in seconds after the start.
const KILLED_AT: u64 = 3;
const CLIENTS: usize = 8;
const LOCKS: usize = 4;
const LEASE_MS: u64 = 10_000;

const SERVER: &str = "\
redislock.confirm-grants yes
repl-diskless-sync-delay 0
";

const SENTINEL: &str = "\
sentinel down-after-milliseconds mymaster 3000
sentinel failover-timeout mymaster 10000
";

/// The observations of the clients.
#[derive(Default)]
struct Seen {
    grants: AtomicU64,
    is_held: [AtomicBool; LOCKS],
    second_holders: AtomicU64,
    is_over: AtomicBool,
}

fn main() -> ExitCode {
    match run() {
        Ok(true) => ExitCode::SUCCESS,
        Ok(false) => ExitCode::FAILURE,
        Err(error) => {
            eprintln!("failover: {error}");
            ExitCode::from(2)
        }
    }
}

fn run() -> Result<bool, Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let module = fs::canonicalize(args.next().ok_or("usage: failover MODULE [PORT]")?)?;
    let first: u16 = args.next().map_or(Ok(7_000), |port| port.parse())?;
    let last = first.checked_add(5).ok_or("PORT is too large")?;
    for port in first..=last {
        TcpListener::bind(("127.0.0.1", port)).map_err(|error| format!("port {port}: {error}"))?;
    }
    let server = |port| Config::new(&binary()).module(&module).with(&[SERVER]).port(port).start();
    let mut group = Group::join((first..first + 3).map(server));
    let sentinel =
        |port| Sentinel::start(&Config::new(&binary()).with(&[SENTINEL]).port(port), first, 2);
    let sentinels = Vec::from_iter((first + 3..=last).map(sentinel));
    wait_until_all_known(&sentinels, 2);
    println!("Servers on ports {first} to {}, sentinels on {} to {last}.", first + 2, first + 3);
    let seen = &Seen::default();
    let sentinel = &sentinels[0];
    thread::scope(|scope| {
        for number in 0..CLIENTS {
            scope.spawn(move || work(number, sentinel, seen));
        }
        let is_well = watch(&mut group.servers[0], sentinel, seen);
        seen.is_over.store(true, Ordering::Relaxed);
        Ok(is_well)
    })
}

/// Prints the number of grants twice a second, and kills the master. Returns whether the clients
/// got new locks afterwards, and no lock ever had two holders.
fn watch(master: &mut Server, sentinel: &Sentinel, seen: &Seen) -> bool {
    const TURN_MS: u64 = 500;
    let mut sentinel = sentinel.client();
    let mut killed: Option<Instant> = None;
    let mut has_new_master = false;
    let mut has_new_lock = false;
    let mut before = 0;
    let began = now();
    while began.elapsed() < Duration::from_secs(SECONDS) {
        let turn = now();
        while turn.elapsed() < Duration::from_millis(TURN_MS) {
            thread::sleep(Duration::from_millis(10));
            let Some(killed) = killed else { continue };
            let seconds = killed.elapsed().as_secs_f64();
            if !has_new_master
                && let Some(port) = master_of(&mut sentinel).filter(|port| *port != master.port())
            {
                has_new_master = true;
                println!("        {seconds:.1} s later: port {port} is the master");
            }
            if has_new_master && !has_new_lock && seen.grants.load(Ordering::Relaxed) > before {
                has_new_lock = true;
                println!("        {seconds:.1} s later: the first new lock");
            }
        }
        let grants = seen.grants.load(Ordering::Relaxed);
        println!("{:4.1} s  {:6} locks", began.elapsed().as_secs_f64(), grants - before);
        before = grants;
        if killed.is_none() && began.elapsed() >= Duration::from_secs(KILLED_AT) {
            println!("        kill -9 of the master on port {}", master.port());
            master.kill();
            killed = Some(now());
            // The clients may still count the last locks of the old master.
            thread::sleep(Duration::from_millis(50));
            before = seen.grants.load(Ordering::Relaxed);
        }
    }
    let second = seen.second_holders.load(Ordering::Relaxed);
    println!("{before} locks, {second} of them with two holders");
    has_new_lock && second == 0
}

/// Acquires and releases locks on the current master.
fn work(number: usize, sentinel: &Sentinel, seen: &Seen) {
    let mut sentinel = sentinel.client();
    let mut connection = None;
    let mut request = 0;
    while !seen.is_over.load(Ordering::Relaxed) {
        let Some(client) = connection.as_mut() else {
            connection = master_of(&mut sentinel).and_then(Client::try_connect);
            thread::sleep(Duration::from_millis(10));
            continue;
        };
        // After an error, the client repeats its request with the same owner, because the old
        // master may have granted the lock.
        match use_lock(client, (number + request) % LOCKS, &format!("{number}:{request}"), seen) {
            Ok(()) => request += 1,
            Err(_) => connection = None,
        }
    }
}

fn use_lock(client: &mut Client, lock: usize, owner: &str, seen: &Seen) -> RedisResult<()> {
    let key = format!("demo:{lock}");
    let acquire = ["LOCK.ACQUIRE", &key, owner, &LEASE_MS.to_string(), "BLOCK", "500"];
    if client.try_call(&acquire)? != Value::Nil {
        seen.grants.fetch_add(1, Ordering::Relaxed);
        let is_second = seen.is_held[lock].swap(true, Ordering::SeqCst);
        seen.second_holders.fetch_add(u64::from(is_second), Ordering::Relaxed);
        let work = client.try_call(&["PING"]);
        seen.is_held[lock].store(false, Ordering::SeqCst);
        work?;
        client.try_call(&["LOCK.RELEASE", &key, owner])?;
    }
    Ok(())
}
