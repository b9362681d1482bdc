//! The callers of a crowd, in which each lock has its own key.

use crate::{Arguments, Clients, Side, TTL};
use redis_lock_bench::Result;
use redis_lock_client::Client;
use rslock::LockManager;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;
use tokio::task::JoinSet;
use tokio::time::sleep;

static USED_KEYS: AtomicU64 = AtomicU64::new(0);

#[derive(Clone)]
struct Round {
    key: String,
    work: Duration,
    end: Instant,
}

impl Round {
    /// Returns a new key, unless the round has ended.
    fn next_key(&self) -> Option<String> {
        let new_key = || format!("{}:{}", self.key, USED_KEYS.fetch_add(1, Relaxed));
        (Instant::now() < self.end).then(new_key)
    }

    async fn work(&self) {
        // Even a sleep of 0 waits for the timer's next tick.
        if !self.work.is_zero() {
            sleep(self.work).await;
        }
    }
}

pub fn serve(runtime: &Runtime, clients: &Clients, arguments: &Arguments) -> Result<()> {
    for line in std::io::stdin().lines() {
        let round = Round {
            key: arguments.key.clone(),
            work: Duration::from_secs_f64(arguments.work),
            end: Instant::now() + Duration::from_secs_f64(line?.parse()?),
        };
        let before = USED_KEYS.load(Relaxed);
        let mut callers = JoinSet::new();
        for _ in 0..arguments.callers {
            match arguments.side {
                Side::Ours => callers.spawn(with_package(clients.ours.clone(), round.clone())),
                Side::Peer => callers.spawn(with_peer(clients.peer.clone(), round.clone())),
                Side::Block => return Err("BLOCK only takes turns".into()),
            };
        }
        runtime.block_on(callers.join_all()).into_iter().collect::<Result<()>>()?;
        println!("{}", USED_KEYS.load(Relaxed) - before);
    }
    Ok(())
}

async fn with_package(client: Client, round: Round) -> Result<()> {
    while let Some(key) = round.next_key() {
        let guard = client.lock(&key).ttl(TTL).acquire().await?;
        round.work().await;
        guard.release().await?;
    }
    Ok(())
}

async fn with_peer(manager: LockManager, round: Round) -> Result<()> {
    while let Some(key) = round.next_key() {
        let guard = manager.acquire(key.as_bytes(), TTL).await?;
        round.work().await;
        guard.release().await;
    }
    Ok(())
}
