//! How long a confirmed grant takes, beside `WAIT` and etcd.

use crate::etcd::Etcd;
use crate::site::{self, Site};
use crate::{Arguments, Turn, percentile};
use redis_lock_bench::requests::Form;
use redis_lock_bench::{Command, Connection, Result};
use std::sync::Barrier;
use std::time::{Duration, Instant};

/// What a client sends in one pipeline to get a lock.
#[derive(Clone, Copy, PartialEq)]
enum Request {
    Acquire,
    AcquireAndWait,
}

/// The ways to get a lock from redis-lock: the name, the value of `confirm-grants`, and the
/// request. All ways use the same servers, so differences between CPUs do not matter.
const WAYS: [(&str, &str, Request); 3] = [
    ("`confirm-grants no`", "no", Request::Acquire),
    ("`confirm-grants yes`", "yes", Request::Acquire),
    ("`WAIT`", "no", Request::AcquireAndWait),
];

/// The name of a way to get a lock, and a function that lets a number of clients use it.
type Way<'a> = (String, Box<dyn Fn(usize) -> Result<Vec<Turn>> + 'a>);

pub fn print(arguments: &Arguments, etcd: Option<&str>) -> Result<()> {
    let time = Duration::from_millis(arguments.milliseconds);
    let settings = ["auto-aof-rewrite-percentage 0"];
    let site = &Site::form(&site::config(&arguments.server, &arguments.module, &settings)?)?;
    let mut ways: Vec<Way<'_>> = Vec::new();
    for (name, confirm, request) in WAYS {
        let run = move |clients| {
            site.confirm_grants(confirm)?;
            take_turns(site, request, clients, time)
        };
        ways.push((name.into(), Box::new(run)));
    }
    if let Some(version) = etcd {
        for (more, option) in [("", ""), (" without fsync", "--unsafe-no-fsync")] {
            let cluster = Etcd::start(&arguments.etcd, option)?;
            let run = move |clients| cluster.take_turns(clients, time);
            ways.push((format!("etcd {version}{more}"), Box::new(run)));
        }
    }
    println!("| clients | way to get a lock | grant: median, ms | p99 | locks per second |");
    println!("|---:|---|---:|---:|---:|");
    for &clients in &arguments.clients {
        let mut rounds = Vec::new();
        for _ in 0..arguments.rounds {
            let round = ways.iter().map(|(_, run)| Ok(summary(&run(clients)?, clients)));
            rounds.push(round.collect::<Result<Vec<_>>>()?);
        }
        for (way, (name, _)) in ways.iter().enumerate() {
            let median = |column: usize| percentile(50, rounds.iter().map(|it| it[way][column]));
            let [grant, slow_grant, speed] = [0, 1, 2].map(median);
            println!("| {clients} | {name} | {grant:.2} | {slow_grant:.2} | {speed:.0} |");
        }
    }
    Ok(())
}

/// Returns the median and the 99th percentile of the time for a grant, and the locks per second.
fn summary(turns: &[Turn], clients: usize) -> [f64; 3] {
    let times = |column: usize| turns.iter().map(move |turn| turn[column]);
    let speed = (clients * turns.len()) as f64 * 1e3 / times(1).sum::<f64>();
    [percentile(50, times(0)), percentile(99, times(0)), speed]
}

/// Lets each client acquire and release a lock of its own again and again.
fn take_turns(site: &Site, request: Request, clients: usize, time: Duration) -> Result<Vec<Turn>> {
    let connections = (0..clients).map(|_| site.connect(0)).collect::<Result<Vec<_>>>()?;
    let start = &Barrier::new(clients);
    std::thread::scope(|scope| {
        let run = |(number, connection)| {
            scope.spawn(move || {
                start.wait();
                one_client(connection, number, request, time)
            })
        };
        let threads: Vec<_> = (0..).zip(connections).map(run).collect();
        let turns = threads.into_iter().map(|it| it.join().map_err(|_| "a client failed")?);
        Ok(turns.collect::<Result<Vec<_>>>()?.concat())
    })
}

fn one_client(
    mut connection: Connection,
    number: u64,
    request: Request,
    time: Duration,
) -> Result<Vec<Turn>> {
    let mut commands = vec![Command::new(&Form::Plain.acquire(30_000), ":")];
    if request == Request::AcquireAndWait {
        commands.push(Command::new("WAIT 1 1000", ":"));
    }
    let release = Command::new(&Form::Plain.release(), ":1");
    let mut turns = Vec::new();
    let start = Instant::now();
    let mut run = |commands: &[Command]| -> Result<Vec<String>> {
        connection.send(commands, number..number + 1)?;
        commands.iter().map(|command| connection.receive(command)).collect()
    };
    while start.elapsed() < time {
        let start = Instant::now();
        let token = run(&commands)?.remove(0);
        let granted = start.elapsed();
        run(&[release.for_key(number, &token)])?;
        turns.push([granted, start.elapsed()].map(|it| it.as_secs_f64() * 1e3));
    }
    Ok(turns)
}
