//! Tests that locks survive a failover by Sentinel.

use super::support::sentinel::{MASTER, master_of};
use super::support::server::free_port;
use super::support::{Sentinel, Server, catch_up, eventually, now, replica_of};
use super::{KEY, TTL, WAIT, expect_waiters};
use redis::sentinel::{SentinelClient, SentinelServerType};
use redis_lock_client::{Client, Lock};
use std::net::TcpListener;

struct Deployment {
    master: Server,
    replica: Server,
    sentinel: Sentinel,
}

impl Deployment {
    fn start() -> Self {
        let master = Server::start();
        let replica = replica_of(&master, &[]);
        let settings = [
            "sentinel down-after-milliseconds mymaster 300",
            "sentinel failover-timeout mymaster 1000",
        ];
        let sentinel = Sentinel::watching(master.port(), 1, &settings);
        let mut client = sentinel.client();
        client.say(
            "SENTINEL DEBUG INFO-PERIOD 200 PING-PERIOD 100 ASK-PERIOD 100 \
             PUBLISH-PERIOD 200 TILT-PERIOD 1000 ELECTION-TIMEOUT 1000",
        );
        eventually("the sentinel knows the replica", || {
            let replicas = client.try_call(&["SENTINEL", "REPLICAS", MASTER]).ok()?;
            matches!(replicas, redis::Value::Array(list) if list.len() == 1).then_some(())
        });
        Self { master, replica, sentinel }
    }

    fn lock(&self) -> Lock {
        // No sentinel listens on the first address, so the client must try the second one.
        self.client(free_port()).lock(KEY).ttl(TTL * 20).wait(WAIT)
    }

    /// Creates a client that first asks the sentinel on the port `first`.
    fn client(&self, first: u16) -> Client {
        let ports = [first, self.sentinel.port()];
        let addresses = ports.map(|port| format!("redis://127.0.0.1:{port}/")).to_vec();
        let client = SentinelClient::build(
            addresses,
            String::from(MASTER),
            None,
            SentinelServerType::Master,
        );
        Client::sentinel(client.expect("addresses"))
    }

    fn wait_for_promotion(&self) {
        let mut client = self.sentinel.client();
        eventually("the replica is promoted", || {
            (master_of(&mut client) == Some(self.replica.port())).then_some(())
        });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_and_a_waiter_leave_a_master_that_hangs() {
    let servers = Deployment::start();
    let guard = servers.lock().acquire().await.expect("a free lock");
    let waiting = super::acquire_later(servers.lock());
    let mut master = servers.master.client();
    expect_waiters(&mut master, 1);
    catch_up(&mut master, &mut servers.replica.client());
    servers.master.signal("STOP");
    servers.wait_for_promotion();
    let mut replica = servers.replica.client();
    expect_waiters(&mut replica, 1);
    eventually("it is extended", || (replica.info("redislock_extends") != "0").then_some(()));
    let token = guard.token();
    guard.release().await.expect("the lock is held");
    assert!(waiting.await.expect("no panic").token() > token);
    servers.master.signal("CONT");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sentinel_that_hangs_delays_all_locks_only_once() {
    let servers = Deployment::start();
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let client = servers.client(silent.local_addr().expect("an address").port());
    let start = now();
    let acquire = |key: usize| {
        let lock = client.lock(key.to_string()).wait(WAIT);
        tokio::spawn(async move { lock.acquire().await.map(drop) })
    };
    for task in (0..20).map(acquire).collect::<Vec<_>>() {
        task.await.expect("no panic").expect("a free lock");
    }
    assert!(start.elapsed() < TTL * 4, "{:?}", start.elapsed());
}

/// A script that never ends blocks the old master, which replies to all commands with BUSY.
#[tokio::test(flavor = "multi_thread")]
async fn clients_leave_an_old_master_that_is_busy() {
    let servers = Deployment::start();
    let lock = servers.lock();
    let guard = lock.acquire().await.expect("a free lock");
    let mut master = servers.master.client();
    catch_up(&mut master, &mut servers.replica.client());
    master.say("CONFIG SET lua-time-limit 50");
    std::thread::spawn(move || {
        let endless = "redis.call('SET', 'x', 'y') while true do end";
        let _ = master.try_call(&["EVAL", endless, "0"]);
    });
    servers.wait_for_promotion();
    let mut least = guard.time_left();
    eventually("the lease is extended", || {
        let left = guard.time_left();
        least = least.min(left);
        (left > least).then_some(())
    });
    guard.release().await.expect("the lock is held");
    drop(lock.acquire().await.expect("a free lock"));
}
