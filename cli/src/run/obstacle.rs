//! Asks the servers what keeps a lock from being granted.
//!
//! A refusal does not prove that somebody holds the lock. The key may hold data, earlier requests may
//! wait for it, or several hosts may each have won a minority of independent servers.

use crate::address::{Address, Kind};
use crate::connect_timeout;
use crate::locks::Fields;
use crate::server::{Server, find_masters};
use redis_lock_client::redis::{Connection, ConnectionInfo, cmd};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{JoinSet, spawn_blocking};
use tokio::time::timeout;

const PATIENCE: Duration = Duration::from_secs(2);

/// With several keys, the obstacle that comes last in this list counts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
pub enum Obstacle {
    NoHolder,
    Holder(Vec<u8>),
    /// A string that expires, such as the lock of `SET NX PX`.
    ExpiringString,
    /// A string that does not expire, or a value whose type this user may not read.
    Value,
    /// A value of this type, which is not a string.
    Data(String),
}

/// Returns `None` if no server tells, for example because this user may not send LOCK.INFO.
pub async fn find(address: &Arc<Address>, keys: &[String]) -> Option<Obstacle> {
    let needed = if let Kind::Majority = address.kind { address.hosts.len() / 2 + 1 } else { 1 };
    let patience = PATIENCE.max(connect_timeout::of_query());
    let address = Arc::clone(address);
    let masters = timeout(patience, spawn_blocking(move || find_masters(&address))).await;
    let mut requests = JoinSet::new();
    for host in masters.ok()?.ok()?.ok()? {
        let keys = keys.to_vec();
        requests.spawn_blocking(move || ask(&host, &keys));
    }
    let mut obstacles = Vec::new();
    while let Ok(Some(joined)) = timeout(patience, requests.join_next()).await {
        let Ok(Some(obstacle)) = joined else { continue };
        if obstacles.iter().filter(|it| **it == obstacle).count() + 1 == needed {
            return Some(obstacle);
        }
        obstacles.push(obstacle);
    }
    (!obstacles.is_empty()).then_some(Obstacle::NoHolder)
}

fn ask(host: &ConnectionInfo, keys: &[String]) -> Option<Obstacle> {
    let mut server = Server::connect(host).ok()?;
    keys.iter().filter_map(|key| read(&mut server.connection, key)).max()
}

fn read(server: &mut Connection, key: &str) -> Option<Obstacle> {
    match cmd("LOCK.INFO").arg((key, "COUNT", 1)).query::<Fields>(server) {
        Ok(lock) => Some(match lock.list("held-by").first() {
            Some(hold) => Obstacle::Holder(hold.bytes("owner")),
            None => Obstacle::NoHolder,
        }),
        Err(error) if error.code() == Some("WRONGTYPE") => {
            Some(read_value(server, key).unwrap_or(Obstacle::Value))
        }
        Err(_) => None,
    }
}

fn read_value(server: &mut Connection, key: &str) -> Option<Obstacle> {
    let kind: String = cmd("TYPE").arg(key).query(server).ok()?;
    Some(match kind.as_str() {
        "string" if cmd("PTTL").arg(key).query::<i64>(server).ok()? == -1 => Obstacle::Value,
        "string" => Obstacle::ExpiringString,
        // The value has gone since LOCK.INFO.
        "none" | "redislock" => Obstacle::NoHolder,
        _ => Obstacle::Data(kind),
    })
}
