//! Callers that take turns with one lock.

use crate::{Arguments, Clients, Side, TTL};
use redis_lock_bench::{Connection, Result};
use redis_lock_client::Client;
use redis_lock_client::redis::{aio::MultiplexedConnection, cmd};
use rslock::LockManager;
use rustix::time::{ClockId, clock_gettime};
use std::time::Duration;
use tokio::runtime::Runtime;
use tokio::task::{JoinSet, spawn_blocking};

/// The times at which a caller asked, began and ended.
type Turn = [f64; 3];

/// The connection on which each hold sends a GET, if the workload has one.
type Reader = Option<MultiplexedConnection>;

pub fn serve(
    runtime: &Runtime,
    clients: &Clients,
    reader: Reader,
    arguments: &Arguments,
) -> Result<()> {
    let Clients { ours, peer } = clients;
    for line in std::io::stdin().lines() {
        let end = now() + line?.parse::<f64>()?;
        let mut callers = JoinSet::new();
        for caller in 0..arguments.callers {
            let arguments = arguments.clone();
            let reader = reader.clone();
            match arguments.side {
                Side::Ours => callers.spawn(with_package(ours.clone(), reader, arguments, end)),
                Side::Peer => callers.spawn(with_peer(peer.clone(), reader, arguments, end)),
                Side::Block => callers.spawn_blocking(move || with_block(caller, &arguments, end)),
            };
        }
        let groups = runtime.block_on(callers.join_all());
        println!("{:?}", groups.into_iter().collect::<Result<Vec<_>>>()?.concat());
    }
    Ok(())
}

async fn with_package(
    client: Client,
    mut reader: Reader,
    arguments: Arguments,
    end: f64,
) -> Result<Vec<Turn>> {
    let mut turns = Vec::new();
    while let Some(asked) = now_before(end) {
        let guard = client.lock(&arguments.key).ttl(TTL).acquire().await?;
        turns.push(work(asked, &mut reader, arguments.work).await?);
        guard.release().await?;
    }
    Ok(turns)
}

async fn with_peer(
    manager: LockManager,
    mut reader: Reader,
    arguments: Arguments,
    end: f64,
) -> Result<Vec<Turn>> {
    let mut turns = Vec::new();
    while let Some(asked) = now_before(end) {
        let guard = manager.acquire(arguments.key.as_bytes(), TTL).await?;
        turns.push(work(asked, &mut reader, arguments.work).await?);
        guard.release().await;
    }
    Ok(turns)
}

fn with_block(caller: u32, arguments: &Arguments, end: f64) -> Result<Vec<Turn>> {
    let mut connection = Connection::open(arguments.port)?;
    let key = &arguments.key;
    let owner = format!("{}:{caller}", std::process::id());
    let ttl = TTL.as_millis().to_string();
    let mut turns = Vec::new();
    while let Some(asked) = now_before(end) {
        let token = connection.call(&["LOCK.ACQUIRE", key, &owner, &ttl, "BLOCK", "60000"])?;
        let began = now();
        std::thread::sleep(Duration::from_secs_f64(arguments.work));
        turns.push([asked, began, now()]);
        connection.call(&["LOCK.RELEASE", key, &owner, "TOKEN", &token])?;
    }
    Ok(turns)
}

async fn work(asked: f64, reader: &mut Reader, seconds: f64) -> Result<Turn> {
    if let Some(connection) = reader {
        cmd("GET").arg("data").exec_async(connection).await?;
    }
    let began = now();
    if seconds > 0.0 {
        // Unlike a timer of tokio, a thread's sleep is exact.
        spawn_blocking(move || std::thread::sleep(Duration::from_secs_f64(seconds))).await?;
    }
    Ok([asked, began, now()])
}

fn now_before(end: f64) -> Option<f64> {
    Some(now()).filter(|time| *time < end)
}

fn now() -> f64 {
    let time = clock_gettime(ClockId::Monotonic);
    time.tv_sec as f64 + time.tv_nsec as f64 / 1e9
}
