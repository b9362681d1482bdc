//! One caller that keeps many locks.

use crate::TTL;
use redis_lock_bench::Result;
use redis_lock_client::Client;
use tokio::runtime::Runtime;

pub fn serve(runtime: &Runtime, client: &Client, key: &str) -> Result<()> {
    let mut guards = Vec::new();
    for line in std::io::stdin().lines() {
        let count: usize = line?.parse()?;
        while guards.len() < count {
            let lock = client.lock(format!("{key}:{}", guards.len())).ttl(TTL);
            guards.push(runtime.block_on(lock.acquire())?);
        }
        println!("{}", guards.iter().filter(|guard| !guard.is_lost()).count());
    }
    Ok(())
}
