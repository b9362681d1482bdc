//! Measures the setting `redislock.confirm-grants` with one master and two replicas: how long a
//! grant takes, and how long nobody gets a lock after a crash. Compares both with `WAIT` and etcd.

#![allow(clippy::disallowed_methods, reason = "the machine does not sleep during a benchmark")]

use clap::Parser;
use redis_lock_bench::{Command, Connection, Process, Result, Server, free_port, wait};
use std::path::Path;
use std::process::{Command as Program, Stdio};
use std::sync::Barrier;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The settings of the master and its replicas, as in docs/OPERATIONS.md.
const SETTINGS: [&str; 10] = [
    "--appendonly",
    "yes",
    "--auto-aof-rewrite-percentage",
    "0",
    "--redislock.confirm-grants",
    "yes",
    "--redislock.max-ttl-ms",
    "60000",
    "--repl-diskless-sync-delay",
    "0",
];

const ACQUIRE: &str = "LOCK.ACQUIRE lock:# owner:# 30000";
const WAIT: &str = "WAIT 1 1000";

/// The ways to get a lock from redis-lock: the name, the value of `confirm-grants`, and the
/// commands. The client sends the commands of each group together. All ways use the same servers,
/// so differences between CPUs do not matter.
const WAYS: [(&str, &str, &[&[&str]]); 4] = [
    ("`confirm-grants no`", "no", &[&[ACQUIRE]]),
    ("`confirm-grants yes`", "yes", &[&[ACQUIRE]]),
    ("ACQUIRE, then `WAIT 1 1000`", "no", &[&[ACQUIRE], &[WAIT]]),
    ("ACQUIRE and `WAIT 1 1000` in a pipeline", "no", &[&[ACQUIRE, WAIT]]),
];

/// The way with which the last column of the table compares the others.
const BASELINE: usize = 2;

/// The milliseconds from a request for a lock until the client had the lock, and until it had
/// released the lock.
type Turn = [f64; 2];

/// The name of a way to get a lock, and a function that lets a number of clients use it.
type Way<'a> = (&'a str, Box<dyn Fn(usize) -> Result<Vec<Turn>> + 'a>);

/// Measures the speed of confirmed grants, and the time without grants after a crash.
#[derive(Parser)]
struct Arguments {
    /// The module
    #[arg(long, default_value = "target/release/libredis_lock.so")]
    module: String,
    /// The program etcd. If it does not exist, micromamba downloads it.
    #[arg(long, default_value = "target/conda/etcd/bin/etcd")]
    etcd: String,
    /// The numbers of clients
    #[arg(long, value_delimiter = ',', default_values_t = [1, 16, 64])]
    clients: Vec<usize>,
    /// The number of rounds. The results are medians. 0 leaves out the table of the speed.
    #[arg(long, default_value_t = 7)]
    rounds: usize,
    /// The length of each measurement in a round, in milliseconds
    #[arg(long, default_value_t = 1_000)]
    milliseconds: u64,
    /// The number of crashes of each kind. 0 leaves out their table.
    #[arg(long, default_value_t = 11)]
    crashes: usize,
    /// The server
    server: String,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let etcd = match prepare_etcd(&arguments.etcd) {
        Ok(version) => vec![
            (format!("etcd {version}"), ""),
            (format!("etcd {version} with `--unsafe-no-fsync`"), "--unsafe-no-fsync"),
        ],
        Err(error) => {
            println!("The tables leave out etcd: {error}\n");
            vec![]
        }
    };
    if arguments.rounds > 0 {
        compare_speed(&arguments, &etcd)?;
        println!();
    }
    if arguments.crashes > 0 {
        compare_crashes(&arguments, &etcd)?;
    }
    Ok(())
}

fn compare_speed(arguments: &Arguments, etcd: &[(String, &str)]) -> Result<()> {
    let time = Duration::from_millis(arguments.milliseconds);
    let servers = start_servers(arguments)?;
    let mut ways: Vec<Way<'_>> = Vec::new();
    for (name, confirm, steps) in WAYS {
        let run = |clients| {
            confirm_grants(&servers, confirm)?;
            take_turns(&servers[0], steps, clients, time)
        };
        ways.push((name, Box::new(run)));
    }
    for (name, option) in etcd {
        let cluster = Etcd::start(&arguments.etcd, option)?;
        ways.push((name, Box::new(move |clients| cluster.take_turns(clients, time))));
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

/// Returns the median for 50, and the largest value for 100.
fn percentile(percent: usize, values: impl Iterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.collect();
    values.sort_by(f64::total_cmp);
    values[(values.len() - 1) * percent / 100]
}

/// Starts a master and two replicas. The first server is the master.
fn start_servers(arguments: &Arguments) -> Result<Vec<Server>> {
    let Arguments { server, module, .. } = arguments;
    let mut servers = vec![Server::start(&[server], module, &SETTINGS)?];
    let replicas = servers[0].start_replicas(2, server, module, &SETTINGS)?;
    servers.extend(replicas);
    // After the first start, the servers would wait for leases that may have been forgotten.
    confirm_grants(&servers, "no")?;
    confirm_grants(&servers, "yes")?;
    Ok(servers)
}

fn confirm_grants(servers: &[Server], value: &str) -> Result<()> {
    servers.iter().try_for_each(|server| {
        server.connect()?.call(&["CONFIG", "SET", "redislock.confirm-grants", value])?;
        Ok(())
    })
}

/// Lets each client acquire and release a lock of its own again and again.
fn take_turns(
    server: &Server,
    steps: &[&[&str]],
    clients: usize,
    time: Duration,
) -> Result<Vec<Turn>> {
    let commands = |step: &&[&str]| step.iter().map(|text| Command::new(text, ":")).collect();
    let steps: Vec<Vec<Command>> = steps.iter().map(commands).collect();
    let connections = (0..clients).map(|_| server.connect()).collect::<Result<Vec<_>>>()?;
    let (start, steps) = (&Barrier::new(clients), &steps);
    std::thread::scope(|scope| {
        let run = |(number, connection)| {
            scope.spawn(move || {
                start.wait();
                one_client(connection, number, steps, time)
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
    steps: &[Vec<Command>],
    time: Duration,
) -> Result<Vec<Turn>> {
    let release = [Command::new("LOCK.RELEASE lock:# owner:#", ":1")];
    let mut turns = Vec::new();
    let start = Instant::now();
    let mut run = |commands: &[Command]| -> Result<()> {
        connection.send(commands, number..number + 1)?;
        commands.iter().try_for_each(|command| connection.receive(command).map(drop))
    };
    while start.elapsed() < time {
        let start = Instant::now();
        steps.iter().try_for_each(|step| run(step))?;
        let granted = start.elapsed();
        run(&release)?;
        turns.push([granted, start.elapsed()].map(|it| it.as_secs_f64() * 1e3));
    }
    Ok(turns)
}

fn compare_crashes(arguments: &Arguments, etcd: &[(String, &str)]) -> Result<()> {
    println!("| after `kill -9` of the master or leader | median | longest |");
    println!("|---|---:|---:|");
    let print = |name: &str, times: Vec<f64>| {
        let [median, longest] = [50, 100].map(|part| percentile(part, times.iter().copied()) / 1e3);
        println!("| {name} | {median:.2} s | {longest:.2} s |");
    };
    let crashes = 0..arguments.crashes;
    let times = crashes.clone().map(|_| crash_master(arguments)).collect::<Result<Vec<_>>>()?;
    let steps = ["a replica is the master", "Sentinel names the new master", "the first new lock"];
    for (step, name) in steps.iter().enumerate() {
        print(&format!("redis-lock: {name}"), times.iter().map(|crash| crash[step]).collect());
    }
    for (name, option) in etcd {
        let crash = |_| Etcd::start(&arguments.etcd, option)?.crash_leader();
        let times = crashes.clone().map(crash).collect::<Result<_>>()?;
        print(&format!("{name}: the first new lock"), times);
    }
    Ok(())
}

/// Kills the master of three new servers with three sentinels. Returns the milliseconds until a
/// replica was the master, until clients could learn this, and until a client got a lock.
fn crash_master(arguments: &Arguments) -> Result<[f64; 3]> {
    let mut servers = start_servers(arguments)?;
    let folder = tempfile::tempdir()?;
    let mut sentinels = Vec::new();
    for number in 0..3 {
        let file = folder.path().join(format!("{number}.conf"));
        let master = format!("sentinel monitor locks 127.0.0.1 {} 2", servers[0].port());
        let times =
            "sentinel down-after-milliseconds locks 1000\nsentinel failover-timeout locks 10000";
        std::fs::write(&file, format!("{master}\n{times}\n"))?;
        let command = [&arguments.server, &*file.to_string_lossy(), "--sentinel"];
        sentinels.push(Server::start(&command, "", &[])?);
    }
    wait("the sentinels know each other", || {
        sentinels.iter().all(|sentinel| {
            let state = sentinel.connect().and_then(|mut it| it.info("sentinel", "master0"));
            state.is_ok_and(|it| it.contains("slaves=2,sentinels=3"))
        })
    })?;
    // The sentinels check the master once a second, so the result depends on the moment.
    std::thread::sleep(Duration::from_millis(fastrand::u64(..1_000)));
    let old = servers[0].port();
    let start = Instant::now();
    drop(servers.remove(0));
    wait("a replica is the master", || {
        let role = |server: &Server| server.connect()?.info("replication", "role");
        servers.iter().any(|server| role(server).is_ok_and(|role| role == "master"))
    })?;
    let promoted = start.elapsed();
    wait("a sentinel names the new master", || {
        master(&sentinels[0]).is_ok_and(|port| port != old)
    })?;
    let named = start.elapsed();
    wait("the new master grants a lock", || {
        let acquire = [Command::new("LOCK.ACQUIRE lock owner 30000 BLOCK 500", ":")];
        let connection = master(&sentinels[0]).and_then(Connection::open);
        connection.and_then(|mut it| it.run(&acquire, 0..1)).is_ok()
    })?;
    Ok([promoted, named, start.elapsed()].map(|it| it.as_secs_f64() * 1e3))
}

/// Returns the port of the master, as a sentinel tells it to clients.
fn master(sentinel: &Server) -> Result<u16> {
    let address = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", "locks"];
    Ok(sentinel.connect()?.call(&address)?.parse()?)
}

/// Three members of etcd. Dropping this value stops them.
struct Etcd {
    members: Vec<Process>,
    /// The addresses for clients.
    endpoints: String,
    _folder: TempDir,
}

impl Etcd {
    fn start(program: &str, option: &str) -> Result<Self> {
        // In some systems, /tmp is not on a disk.
        let folder = tempfile::tempdir_in("target")?;
        let url = |_| Ok(format!("http://127.0.0.1:{}", free_port()?));
        let urls = (0..6).map(url).collect::<Result<Vec<_>>>()?;
        let (endpoints, peers) = urls.split_at(3);
        let cluster: Vec<String> = (0..3).map(|it| format!("{it}={}", peers[it])).collect();
        let member = |number: usize| {
            let name = number.to_string();
            let (endpoint, peer) = (&endpoints[number], &peers[number]);
            let mut member = Program::new(program);
            member.args(["--name", &name, "--logger", "zap", "--log-level", "fatal"]);
            member.arg("--data-dir").arg(folder.path().join(&name));
            member.args(["--listen-client-urls", endpoint, "--advertise-client-urls", endpoint]);
            member.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
            member.args(["--initial-cluster", &cluster.join(",")]);
            member.args((!option.is_empty()).then_some(option));
            // etcd warns about each request whose client has gone, in spite of its log level.
            Process::start(member.stderr(Stdio::null()))
        };
        let members = (0..3).map(member).collect::<Result<_>>()?;
        Ok(Self { members, endpoints: endpoints.join(","), _folder: folder })
    }

    fn take_turns(&self, clients: usize, time: Duration) -> Result<Vec<Turn>> {
        let times = self.run("turns", &[clients.to_string(), time.as_millis().to_string()])?;
        Ok(times.chunks_exact(2).map(|turn| [turn[0], turn[1]]).collect())
    }

    /// Kills the leader. Returns the milliseconds until a client got a lock.
    fn crash_leader(&self) -> Result<f64> {
        let members: Vec<String> = self.members.iter().map(|it| it.id().to_string()).collect();
        Ok(self.run("failover", &members)?[0])
    }

    /// Runs the client in benches/etcd. Returns the times that it prints, in milliseconds.
    fn run(&self, command: &str, words: &[String]) -> Result<Vec<f64>> {
        let words = [&[self.endpoints.clone(), command.to_owned()], words].concat();
        let times = run("target/etcd-client", &words)?;
        times.split_whitespace().map(|it| Ok(it.parse::<f64>()? / 1e3)).collect()
    }
}

/// Downloads etcd if it is missing, and builds its client. Returns the version of etcd.
fn prepare_etcd(program: &str) -> Result<String> {
    if !Path::new(program).exists() {
        let folder = "target/conda/etcd";
        run("micromamba", &["create", "-q", "-y", "-p", folder, "-c", "conda-forge", "etcd"])?;
    }
    run("go", &["build", "-C", "benches/etcd", "-o", "../../target/etcd-client"])?;
    let version = run(program, &["--version"])?;
    Ok(version.split_whitespace().nth(2).unwrap_or_default().to_owned())
}

/// Runs a program, and returns its output.
fn run(program: &str, words: &[impl AsRef<std::ffi::OsStr>]) -> Result<String> {
    let output = Program::new(program).args(words).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

#[cfg(test)]
mod tests {
    use super::summary;

    #[test]
    fn the_speed_counts_the_turns_of_all_clients() {
        // Two clients take 100 turns each. The n-th turn of each client takes n ms.
        let turns: Vec<_> =
            (1..=100).flat_map(|it| [[f64::from(it) / 2.0, f64::from(it)]; 2]).collect();
        assert_eq!(summary(&turns, 2), [25.0, 49.5, 50.0, 99.0, 200.0 / 5.05]);
    }
}
