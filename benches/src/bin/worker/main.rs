//! The worker for Rust: see benches/packages/worker. The peer is the crate rslock, which tries after
//! a random pause of up to 200 ms.

#![allow(clippy::disallowed_methods, reason = "the machine does not sleep during a benchmark")]

mod crowd;
mod held;
mod jobs;
mod turns;

use clap::{Parser, ValueEnum};
use redis_lock_bench::Result;
use redis_lock_client::Client;
use redis_lock_client::redis::{self, IntoConnectionInfo, io::tcp::TcpSettings};
use rslock::LockManager;
use std::time::Duration;
use tokio::runtime::Runtime;

const TTL: Duration = Duration::from_secs(30);

/// Runs callers that take locks.
#[derive(Clone, Parser)]
struct Arguments {
    side: Side,
    port: u16,
    key: String,
    callers: u32,
    /// The seconds for which a caller holds the lock
    work: f64,
    #[arg(default_value = "turns")]
    workload: Workload,
}

#[derive(Clone, Copy, ValueEnum)]
enum Side {
    Ours,
    Peer,
    /// LOCK.ACQUIRE with BLOCK, on a connection and a thread for each caller
    Block,
}

#[derive(Clone, Copy, ValueEnum)]
enum Workload {
    Turns,
    Reads,
    Crowd,
    Jobs,
    Held,
}

/// Each client connects at its first lock.
struct Clients {
    ours: Client,
    peer: LockManager,
}

fn main() -> Result<()> {
    let arguments = Arguments::parse();
    let runtime = Runtime::new()?;
    let _context = runtime.enter();
    let address = format!("redis://127.0.0.1:{}/", arguments.port);
    let clients = Clients {
        ours: Client::open(address.as_str())?,
        peer: LockManager::new(vec![address.clone()]),
    };
    match (arguments.workload, arguments.side) {
        (Workload::Turns, _) => turns::serve(&runtime, &clients, None, &arguments),
        (Workload::Reads, Side::Block) => Err("bare BLOCK sends no other command".into()),
        (Workload::Reads, _) => {
            let library = redis::Client::open(address)?;
            let reader = runtime.block_on(library.get_multiplexed_async_connection())?;
            turns::serve(&runtime, &clients, Some(reader), &arguments)
        }
        (Workload::Crowd, _) => crowd::serve(&runtime, &clients, &arguments),
        (Workload::Jobs, _) => {
            // By default, a command waits until the one before is acknowledged. That halves the jobs.
            let prompt = TcpSettings::default().set_nodelay(true);
            let address = address.into_connection_info()?.set_tcp_settings(prompt);
            let clients = Clients { peer: LockManager::new(vec![address.clone()]), ..clients };
            let library = redis::Client::open(address)?;
            // The default of half a second would end the worker on a busy machine.
            let config = redis::AsyncConnectionConfig::new().set_response_timeout(None);
            let data = library.get_multiplexed_async_connection_with_config(&config);
            jobs::serve(&runtime, &clients, &runtime.block_on(data)?, &arguments)
        }
        (Workload::Held, Side::Ours) => held::serve(&runtime, &clients.ours, &arguments.key),
        (Workload::Held, _) => Err("only the package keeps locks".into()),
    }
}
