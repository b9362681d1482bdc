//! How long a confirmed grant takes, beside `WAIT` and etcd.

use crate::etcd::Etcd;
use crate::site::{self, Site};
use crate::{Arguments, percentile};
use redis_lock_bench::requests::Form;
use redis_lock_bench::{Command, Connection, Result};
use std::sync::Barrier;
use std::time::{Duration, Instant};

/// When a client sends `WAIT 1 1000`.
#[derive(Clone, Copy, PartialEq)]
enum Wait {
    Never,
    AfterGrant,
    InPipeline,
}

/// The ways to get a lock from redis-lock: the name, the value of `confirm-grants`, and the
/// requests. All ways use the same servers, so differences between CPUs do not matter.
const WAYS: [(&str, &str, Form, Wait); 5] = [
    ("`confirm-grants no`", "no", Form::Plain, Wait::Never),
    ("`confirm-grants yes`", "yes", Form::Plain, Wait::Never),
    ("`confirm-grants yes`, requests of the packages", "yes", Form::Packages, Wait::Never),
    ("ACQUIRE, then `WAIT 1 1000`", "no", Form::Plain, Wait::AfterGrant),
    ("ACQUIRE and `WAIT 1 1000` in a pipeline", "no", Form::Plain, Wait::InPipeline),
];

/// The index of the way that is the baseline for the last column of the table.
const BASELINE: usize = 3;

/// The milliseconds from a request for a lock until the client had the lock, and until it had
/// released the lock.
pub type Turn = [f64; 2];

/// The name of a way to get a lock, and a function that lets a number of clients use it.
type Way<'a> = (String, Box<dyn Fn(usize) -> Result<Vec<Turn>> + 'a>);

pub fn print(arguments: &Arguments, etcd: Option<&str>) -> Result<()> {
    let time = Duration::from_millis(arguments.milliseconds);
    let settings = ["auto-aof-rewrite-percentage 0"];
    let site = &Site::form(&site::config(&arguments.server, &arguments.module, &settings)?)?;
    let mut ways: Vec<Way<'_>> = Vec::new();
    for (name, confirm, form, wait) in WAYS {
        let run = move |clients| {
            site.confirm_grants(confirm)?;
            take_turns(site, form, wait, clients, time)
        };
        ways.push((name.into(), Box::new(run)));
    }
    if let Some(version) = etcd {
        for (more, option) in [("", ""), (" with `--unsafe-no-fsync`", "--unsafe-no-fsync")] {
            let cluster = Etcd::start(&arguments.etcd, option)?;
            let run = move |clients| cluster.take_turns(clients, time);
            ways.push((format!("etcd {version}{more}"), Box::new(run)));
        }
    }
    println!(
        "| clients | way to get a lock | grant | p99 | grant and release | p99 | per second | ratio |"
    );
    println!("|---:|---|---:|---:|---:|---:|---:|---:|");
    for &clients in &arguments.clients {
        let mut rounds = Vec::new();
        for _ in 0..arguments.rounds {
            let round = ways.iter().map(|(_, run)| Ok(summary(&run(clients)?, clients)));
            rounds.push(round.collect::<Result<Vec<_>>>()?);
        }
        for (way, (name, _)) in ways.iter().enumerate() {
            let median = |column: usize| percentile(50, rounds.iter().map(|it| it[way][column]));
            let [grant, slow_grant, turn, slow_turn, speed] = [0, 1, 2, 3, 4].map(median);
            let ratio = percentile(50, rounds.iter().map(|it| it[way][4] / it[BASELINE][4]));
            println!(
                "| {clients} | {name} | {grant:.2} ms | {slow_grant:.2} ms | {turn:.2} ms \
                 | {slow_turn:.2} ms | {speed:.0} | {ratio:.2} |"
            );
        }
    }
    Ok(())
}

/// Returns the median and the 99th percentile of both times, and the locks per second.
fn summary(turns: &[Turn], clients: usize) -> [f64; 5] {
    let times = |column: usize| turns.iter().map(move |turn| turn[column]);
    let speed = (clients * turns.len()) as f64 * 1e3 / times(1).sum::<f64>();
    let [grant, turn] = [0, 1].map(|column| [50, 99].map(|part| percentile(part, times(column))));
    [grant[0], grant[1], turn[0], turn[1], speed]
}

/// Lets each client acquire and release a lock of its own again and again.
fn take_turns(
    site: &Site,
    form: Form,
    wait: Wait,
    clients: usize,
    time: Duration,
) -> Result<Vec<Turn>> {
    let connections = (0..clients).map(|_| site.connect(0)).collect::<Result<Vec<_>>>()?;
    let start = &Barrier::new(clients);
    std::thread::scope(|scope| {
        let run = |(number, connection)| {
            scope.spawn(move || {
                start.wait();
                one_client(connection, number, form, wait, time)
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
    form: Form,
    wait: Wait,
    time: Duration,
) -> Result<Vec<Turn>> {
    let mut request = vec![Command::new(&form.acquire(30_000), ":")];
    let wait_command = Command::new("WAIT 1 1000", ":");
    if wait == Wait::InPipeline {
        request.push(wait_command.clone());
    }
    let release = Command::new(&form.release(), ":1");
    let mut turns = Vec::new();
    let start = Instant::now();
    let mut run = |commands: &[Command]| -> Result<Vec<String>> {
        connection.send(commands, number..number + 1)?;
        commands.iter().map(|command| connection.receive(command)).collect()
    };
    while start.elapsed() < time {
        let start = Instant::now();
        let token = run(&request)?.remove(0);
        if wait == Wait::AfterGrant {
            run(std::slice::from_ref(&wait_command))?;
        }
        let granted = start.elapsed();
        run(&[release.for_key(number, &token)])?;
        turns.push([granted, start.elapsed()].map(|it| it.as_secs_f64() * 1e3));
    }
    Ok(turns)
}
