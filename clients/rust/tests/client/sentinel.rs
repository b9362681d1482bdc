//! Tests that locks survive a failover by Sentinel.

use super::support::config::binary;
use super::support::sentinel::{MASTER, master_of, wait_until_all_known};
use super::support::server::free_port;
use super::support::{Config, Sentinel, Server, catch_up, now, replica_of};
use super::{KEY, LONG, SECOND, WAIT, expect_extension, expect_waiters, kind_of, release, until};
use redis::Cmd;
use redis::sentinel::{SentinelClient, SentinelServerType};
use redis_lock_client::{Client, ErrorKind};
use std::net::TcpListener;
use tokio::time::timeout;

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
            "sentinel down-after-milliseconds mymaster 3000",
            "sentinel failover-timeout mymaster 1000",
        ];
        let sentinel = Sentinel::start(&Config::new(&binary()).with(&settings), master.port(), 1);
        sentinel.client().say(
            "SENTINEL DEBUG INFO-PERIOD 200 PING-PERIOD 100 ASK-PERIOD 100 \
             PUBLISH-PERIOD 200 TILT-PERIOD 1000 ELECTION-TIMEOUT 1000",
        );
        wait_until_all_known(std::slice::from_ref(&sentinel), 1);
        Self { master, replica, sentinel }
    }

    /// Creates a client that first asks the sentinel on the port `first`.
    fn client(&self, first: u16) -> Client {
        let ports = [first, self.sentinel.port()];
        let addresses = ports.map(|port| format!("redis://127.0.0.1:{port}/")).to_vec();
        let name = MASTER.to_owned(); // Without TLS, the crate `redis` takes no `&str`.
        let client =
            SentinelClient::build(addresses.clone(), name, None, SentinelServerType::Master);
        Client::sentinel_at(client.expect("addresses"), addresses).expect("addresses")
    }
}

/// Blocks the server with a long script, so that it replies to all commands with BUSY.
fn keep_busy(server: &Server) {
    let mut client = server.client();
    client.say("CONFIG SET lua-time-limit 50");
    let script = "redis.call('SET', 'x', 'y') for _ = 1, 1e11 do end";
    std::thread::spawn(move || client.try_call(&["EVAL", script, "0"]));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_holder_and_a_waiter_leave_a_master_that_hangs_or_is_busy() {
    for fault in [|server: &Server| server.signal("STOP"), keep_busy] {
        let servers = Deployment::start();
        let mut master = servers.master.client();
        let mut replica = servers.replica.client();
        // No sentinel listens on the first address, so the client must try the second one.
        let lock = || servers.client(free_port()).lock(KEY).wait(WAIT);
        let guard = lock().acquire().await.expect("a free lock");
        let waiting = tokio::spawn(lock().acquire());
        expect_waiters(&mut master, 1);
        catch_up(&mut master, &mut replica);
        fault(&servers.master);
        let mut sentinel = servers.sentinel.client();
        until("the promotion", || master_of(&mut sentinel) == Some(servers.replica.port()));
        expect_waiters(&mut servers.replica.client(), 1);
        expect_extension(&guard);
        let token = guard.token();
        release(guard).await;
        assert!(waiting.await.expect("no panic").expect("a grant").token() > token);
        servers.master.signal("CONT");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sentinel_that_hangs_delays_all_locks_only_once() {
    let servers = Deployment::start();
    let silent = TcpListener::bind("127.0.0.1:0").expect("a port");
    let client = servers.client(silent.local_addr().expect("an address").port());
    let start = now();
    let acquire = |key: usize| tokio::spawn(client.lock(key.to_string()).wait(WAIT).acquire());
    for task in (0..50).map(acquire).collect::<Vec<_>>() {
        drop(task.await.expect("no panic").expect("a free lock"));
    }
    assert!(start.elapsed() < SECOND * 15, "{:?}", start.elapsed());
}

#[tokio::test(flavor = "multi_thread")]
async fn a_late_success_of_a_replaced_master_leaves_a_commit_unconfirmed() {
    let servers = Deployment::start();
    let mut master = servers.master.client();
    let mut replica = servers.replica.client();
    let lock = servers.client(servers.sentinel.port()).lock(KEY).ttl(LONG).wait(WAIT);
    let hold = lock.acquire().await.expect("a free lock");
    catch_up(&mut master, &mut replica);
    // After a real failover, the sentinel would soon make the old master refuse the commit.
    let mut sentinel = servers.sentinel.client();
    sentinel.say(&format!("SENTINEL SET {MASTER} down-after-milliseconds 600000"));
    // Otherwise, the module would refuse it too, and the package would repeat it on the new master.
    master.say("CONFIG SET redislock.allow-second-holder yes");
    master.say("CLIENT PAUSE 60000 WRITE");

    let commands = [Cmd::incr("count", 1)];
    let mut commit = std::pin::pin!(hold.commit::<()>(&commands, None));
    let start = now();
    let mut keep_waiting = async |time| {
        assert!(start.elapsed() < WAIT);
        timeout(time, &mut commit).await.ok()
    };
    while master.info("blocked_clients") == "0" {
        assert!(keep_waiting(SECOND / 50).await.is_none());
    }
    // Only a commit that has met silence looks for another master.
    for _ in 0..30 {
        assert!(keep_waiting(SECOND / 10).await.is_none());
    }

    let end = now() + hold.time_left();
    replica.say("REPLICAOF NO ONE");
    sentinel.say(&format!("SENTINEL REMOVE {MASTER}"));
    sentinel.say(&format!("SENTINEL MONITOR {MASTER} 127.0.0.1 {} 1", servers.replica.port()));
    until("the new master extends the lease", || now() + hold.time_left() > end + SECOND);

    // The commit notices the new master's extension in this time. After a stall, it has given up.
    let early = keep_waiting(SECOND / 3).await;
    master.say("CLIENT UNPAUSE");
    let result = match early {
        Some(result) => result,
        None => commit.await,
    };
    assert_eq!(kind_of(result), Some(ErrorKind::Unconfirmed));
    assert!(!replica.exists("count"));
}
