//! Redis Sentinel, which monitors a master and promotes a replica if the master fails.

use super::config::Kind;
use super::{Client, Config, Server, in_repository, until};
use std::process::Command;

/// The name of the master in the configuration of the sentinels.
pub const MASTER: &str = "mymaster";

/// A server that runs as a sentinel. Dropping this value kills it.
pub struct Sentinel(Server);

impl Sentinel {
    /// Starts a sentinel that monitors the master on the port `master`. `config` has no module.
    pub fn start(config: &Config, master: u16, quorum: u32) -> Self {
        let mut config = config.clone();
        config.kind = Kind::Sentinel;
        config.settings.insert(0, format!("sentinel monitor {MASTER} 127.0.0.1 {master} {quorum}"));
        Self(config.start())
    }

    pub fn port(&self) -> u16 {
        self.0.port()
    }

    /// Opens a connection.
    pub fn client(&self) -> Client {
        self.0.client()
    }
}

/// Waits until the sentinels know each other, and this number of replicas.
pub fn wait_until_all_known(sentinels: &[Sentinel], replicas: usize) {
    let counts = format!("slaves={replicas},sentinels={}", sentinels.len());
    for sentinel in sentinels {
        let mut client = sentinel.client();
        until("the sentinel knows all others", || client.text("INFO sentinel").contains(&counts));
    }
}

/// Runs `redis-lock failover`, which `scripts/debug-program` builds. Panics if it fails.
pub fn fail_over_as_planned(sentinels: &[Sentinel]) {
    let program = std::env::var_os("REDIS_LOCK_PROGRAM");
    let program = program.map_or_else(|| in_repository("target/debug/redis-lock"), Into::into);
    let hosts = Vec::from_iter(sentinels.iter().map(|it| format!("127.0.0.1:{}", it.port())));
    let address = format!("redis+sentinel://{}/{MASTER}", hosts.join(","));
    let run = Command::new(program).args(["failover", "-u", &address]).output();
    let run = run.expect("scripts/debug-program has built the program");
    assert!(run.status.success(), "{}", String::from_utf8_lossy(&run.stderr));
}

/// Asks the sentinel for the current master, and returns the port of that server.
pub fn master_of(client: &mut Client) -> Option<u16> {
    let words = ["SENTINEL", "GET-MASTER-ADDR-BY-NAME", MASTER];
    match client.try_call(&words).ok()? {
        redis::Value::Array(place) => match place.as_slice() {
            [_, redis::Value::BulkString(port)] => std::str::from_utf8(port).ok()?.parse().ok(),
            _ => None,
        },
        _ => None,
    }
}

/// Returns what the sentinel knows about the master, such as `num-slaves`.
pub fn fact_of(client: &mut Client, name: &str) -> Option<String> {
    let words = ["SENTINEL", "MASTER", MASTER];
    let redis::Value::Array(fields) = client.try_call(&words).ok()? else {
        return None;
    };
    let text = |value: &redis::Value| match value {
        redis::Value::BulkString(text) => String::from_utf8(text.clone()).ok(),
        _ => None,
    };
    let is_it = |pair: &&[redis::Value; 2]| text(&pair[0]).as_deref() == Some(name);
    text(fields.as_chunks().0.iter().find(is_it)?.last()?)
}
