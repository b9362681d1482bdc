//! Compares ways to wait for one lock that many clients want.

#![allow(clippy::disallowed_methods, reason = "the machine does not sleep during a benchmark")]

use clap::Parser;
use redis_lock_bench::{Connect, Connection, DELETE_IF_OWNER, Result, config};
use redis_lock_testkit::Server;
use std::fmt::Write;
use std::sync::Barrier;
use std::time::{Duration, Instant};

const CLIENTS: usize = 200;

/// Compares ways to wait for a lock.
#[derive(Parser)]
struct Arguments {
    /// The module
    #[arg(long, default_value = "target/release/libredis_lock.so")]
    module: String,
    /// The length of each measurement, in seconds
    #[arg(long, default_value_t = 10)]
    seconds: u64,
    /// The output file for the chart of the longest waits
    #[arg(long, default_value = "benches/contention.svg")]
    picture: String,
    /// The server
    server: String,
}

#[derive(Clone, Copy)]
enum Way {
    /// Waits with `LOCK.ACQUIRE ... BLOCK`.
    Lock,
    /// Waits for a pub/sub message that reports a free lock, as Redisson does.
    Message,
    /// Retries after 50 ms, and doubles the pause after each failure, up to 2 s.
    BackOff,
}

const WAYS: [(&str, Way); 3] = [
    ("LOCK.ACQUIRE BLOCK", Way::Lock),
    ("SET NX PX and pub/sub", Way::Message),
    ("SET NX PX and back-off", Way::BackOff),
];

/// The results of one client.
struct Seen {
    turns: usize,
    longest_wait: Duration,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let mut bars = Vec::new();
    println!("| way to wait | turns per second | longest wait, ms | clients without a turn |");
    println!("|---|---:|---:|---:|");
    for (name, way) in WAYS {
        let server = config(&arguments.server, &arguments.module)?.start();
        let seen = take_turns(&server, way, CLIENTS, Duration::from_secs(arguments.seconds))?;
        let turns: usize = seen.iter().map(|client| client.turns).sum();
        let longest = seen.iter().map(|client| client.longest_wait).max().unwrap_or_default();
        let without = seen.iter().filter(|client| client.turns == 0).count();
        let per_second = turns as u64 / arguments.seconds;
        println!("| {name} | {per_second} | {} | {without} |", longest.as_millis());
        bars.push((name, longest.as_secs_f64()));
    }
    let title = format!("Longest wait in seconds, {CLIENTS} clients that take turns");
    Ok(std::fs::write(&arguments.picture, picture(&title, &bars)?)?)
}

/// Runs each client on its own thread. All clients start at the same time.
fn take_turns(server: &Server, way: Way, clients: usize, time: Duration) -> Result<Vec<Seen>> {
    let mut connection = server.connect()?;
    let script = connection.call(&["SCRIPT", "LOAD", DELETE_IF_OWNER])?;
    let mut connections = Vec::new();
    for _ in 0..clients {
        connections.push([server.connect()?, server.connect()?]);
    }
    let start = &Barrier::new(clients);
    let script = script.as_str();
    std::thread::scope(|scope| {
        let run = |(number, connections)| {
            scope.spawn(move || {
                start.wait();
                one_client(way, number, connections, script, Instant::now() + time)
            })
        };
        let threads: Vec<_> = connections.into_iter().enumerate().map(run).collect();
        threads.into_iter().map(|thread| thread.join().map_err(|_| "a client failed")?).collect()
    })
}

fn one_client(
    way: Way,
    number: usize,
    [mut connection, mut messages]: [Connection; 2],
    delete_if_owner: &str,
    end: Instant,
) -> Result<Seen> {
    let mut seen = Seen { turns: 0, longest_wait: Duration::ZERO };
    while Instant::now() < end {
        let owner = format!("client-{number}-turn-{}", seen.turns);
        let start = Instant::now();
        let set = ["SET", "lock", &owner, "NX", "PX", "600000"];
        match way {
            Way::Lock => {
                connection.call(&["LOCK.ACQUIRE", "lock", &owner, "600000", "BLOCK", "0"])?;
            }
            Way::Message => {
                if connection.call(&set)? != "OK" {
                    messages.call(&["SUBSCRIBE", "free"])?;
                    while connection.call(&set)? != "OK" {
                        messages.read()?;
                    }
                    messages.call(&["UNSUBSCRIBE", "free"])?;
                }
            }
            Way::BackOff => {
                let mut pause = Duration::from_millis(50);
                while connection.call(&set)? != "OK" {
                    std::thread::sleep(pause);
                    pause = Duration::from_secs(2).min(pause * 2);
                }
            }
        }
        seen.longest_wait = seen.longest_wait.max(start.elapsed());
        if Instant::now() < end {
            seen.turns += 1;
        }
        match way {
            Way::Lock => connection.call(&["LOCK.RELEASE", "lock", &owner])?,
            Way::Message | Way::BackOff => {
                connection.call(&["EVALSHA", delete_if_owner, "1", "lock", &owner])?
            }
        };
        if let Way::Message = way {
            connection.call(&["PUBLISH", "free", ""])?;
        }
    }
    Ok(seen)
}

/// Draws a bar chart.
fn picture(title: &str, bars: &[(&str, f64)]) -> Result<String> {
    let longest = bars.iter().map(|bar| bar.1).fold(0.0, f64::max);
    let height = 50 + 30 * bars.len();
    let mut svg = format!(
        "<svg xmlns='http://www.w3.org/2000/svg' width='720' height='{height}' font-family='sans-serif' \
         font-size='14'>\n<rect width='100%' height='100%' fill='white'/>\n<text x='10' y='25'>{title}</text>\n"
    );
    for (row, (name, value)) in bars.iter().enumerate() {
        let y = 40 + 30 * row;
        let width = 420.0 * value / longest;
        writeln!(svg, "<text x='10' y='{}'>{name}</text>", y + 16)?;
        writeln!(svg, "<rect x='200' y='{y}' width='{width:.0}' height='22' fill='#4a7ab5'/>")?;
        writeln!(svg, "<text x='{:.0}' y='{}'>{value:.2}</text>", 208.0 + width, y + 16)?;
    }
    Ok(svg + "</svg>\n")
}
