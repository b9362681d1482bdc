//! Callers that repeat one job: lock, read a counter, write it, and unlock.

use crate::{Arguments, Clients, Side, TTL};
use redis_lock_bench::Result;
use redis_lock_client::redis::{AsyncCommands, Cmd, aio::MultiplexedConnection};
use redis_lock_client::{Client, Error};
use rslock::LockManager;
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;

/// The peer's callers read and write on the connection `data`.
pub fn serve(
    runtime: &Runtime,
    clients: &Clients,
    data: &MultiplexedConnection,
    arguments: &Arguments,
) -> Result<()> {
    let Clients { ours, peer } = clients;
    for line in std::io::stdin().lines() {
        let end = Instant::now() + Duration::from_secs_f64(line?.parse()?);
        let mut callers = JoinSet::new();
        for caller in 0..arguments.callers {
            let key = arguments.key.replace('#', &caller.to_string());
            match arguments.side {
                Side::Ours => callers.spawn(with_package(ours.clone(), key, end)),
                Side::Peer => callers.spawn(with_peer(peer.clone(), data.clone(), key, end)),
                Side::Block => return Err("BLOCK only takes turns".into()),
            };
        }
        println!("{}", runtime.block_on(callers.join_all()).into_iter().sum::<Result<u64>>()?);
    }
    Ok(())
}

async fn with_package(client: Client, key: String, end: Instant) -> Result<u64> {
    let counter = format!("{key}:count");
    let add = async |(count,): (Option<u64>,)| {
        Ok::<_, Error>(vec![Cmd::set(&counter, count.unwrap_or(0) + 1)])
    };
    let mut jobs = 0;
    while Instant::now() < end {
        client.lock(&key).update(&[Cmd::get(&counter)], None, add).await?;
        jobs += 1;
    }
    Ok(jobs)
}

async fn with_peer(
    manager: LockManager,
    mut data: MultiplexedConnection,
    key: String,
    end: Instant,
) -> Result<u64> {
    let counter = format!("{key}:count");
    let mut jobs = 0;
    while Instant::now() < end {
        let guard = manager.acquire(key.as_bytes(), TTL).await?;
        let count: Option<u64> = data.get(&counter).await?;
        let () = data.set(&counter, count.unwrap_or(0) + 1).await?;
        guard.release().await;
        jobs += 1;
    }
    Ok(jobs)
}
