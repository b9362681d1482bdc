//! Tests the scenarios of `clients/conformance/README.md`, with one test per scenario.

use super::proxy::Proxy;
use super::sentinel::Deployment;
use super::support::{Client, Server, blocked_clients, catch_up, eventually, now, pass, random};
use super::{KEY, TTL, WAIT, client_of, kind_of, seat};
use redis_lock_client::{Error, ErrorKind, Hold, Token};
use std::collections::BTreeSet;
use std::future::pending;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::task::JoinSet;

macro_rules! scenarios {
    ($($name:ident)*) => {
        const SCENARIOS: &[&str] = &[$(stringify!($name)),*];
        $(
            #[tokio::test(flavor = "multi_thread")]
            async fn $name() {
                scenario::$name().await;
            }
        )*
    };
}

scenarios! {
    acquire contention deleted flushed expired cancelled restarted failover quarantine slow_server
    dead_network thousand_waiters
}

#[test]
fn every_scenario_of_the_table_is_here() {
    let table = include_str!("../../../conformance/README.md");
    let (table, _) = table.split_once("## With real processes").expect("two parts");
    let rows = table.lines().filter_map(|line| line.strip_prefix("| ")?.split(' ').next());
    let names: Vec<String> = rows.skip(1).map(|name| name.replace('-', "_")).collect();
    assert_eq!(names, SCENARIOS);
}

#[test]
fn the_readme_shows_the_example() {
    let example = include_str!("../../examples/worker.rs");
    let (_, program) = example.split_once('\n').expect("a comment and the program");
    assert!(include_str!("../../README.md").contains(program));
}

/// Returns the number of client connections, except for the test's own connection.
fn connections(client: &mut Client) -> i64 {
    client.info("connected_clients").parse::<i64>().expect("a number") - 1
}

fn expect_waiter(client: &mut Client) {
    eventually("a caller waits", || (blocked_clients(client) == 1).then_some(()));
}

/// Breaks a held lock with `command`, and checks that `Lock::run` returns within a third of the
/// ttl.
async fn stops_after(command: &str) {
    let server = Server::start();
    let mut client = server.client();
    let ttl = TTL * 10;
    let lock = seat(server.port()).ttl(ttl);
    let (begin, begun) = tokio::sync::oneshot::channel();
    let work = tokio::spawn(lock.run(async |_| {
        begin.send(()).expect("the test waits");
        pending::<Result<(), Error>>().await
    }));
    // Before the work begins, the client would acquire a broken lock again.
    begun.await.expect("a free lock");
    let start = now();
    client.say(command);
    let result = work.await.expect("no panic");
    assert_eq!(kind_of(result), Some(ErrorKind::Lost));
    assert!(start.elapsed() < ttl / 3);
}

mod scenario {
    use super::*;

    pub async fn acquire() {
        let server = Server::start();
        let work = async |hold: Hold| {
            assert!(server.client().is_live(KEY, hold.token().get()));
            Ok::<_, Error>(hold.token().get())
        };
        let token = seat(server.port()).run(work).await.expect("a free lock");
        assert!(token > 0 && !server.client().exists(KEY));
    }

    pub async fn contention() {
        let server = Server::start();
        server.client().say("SET count 0");
        let (port, tokens) = (server.port(), Arc::<Mutex<Vec<Token>>>::default());
        let mut workers = JoinSet::new();
        for _ in 0..10 {
            let tokens = Arc::clone(&tokens);
            // Each worker has its own client, as if it ran in a separate process.
            let lock = seat(port).ttl(TTL * 20);
            workers.spawn(async move {
                for _ in 0..10 {
                    let work = async |hold: Hold| {
                        let mut client = Client::try_connect(port).expect("a connection");
                        let count: u32 = client.text("GET count").parse().expect("a number");
                        tokio::task::yield_now().await;
                        client.say(&format!("SET count {}", count + 1));
                        tokens.lock().expect("no panic").push(hold.token());
                        Ok::<_, Error>(())
                    };
                    lock.run(work).await.expect("a grant after the wait");
                }
            });
        }
        workers.join_all().await;
        assert_eq!(server.client().text("GET count"), "100");
        assert!(tokens.lock().expect("no panic").is_sorted_by(|one, next| one < next));
    }

    pub async fn deleted() {
        stops_after("DEL seat:42").await;
    }

    pub async fn flushed() {
        stops_after("FLUSHALL").await;
    }

    pub async fn expired() {
        let server = Server::start();
        let lock = seat(server.port());
        // On a runtime with one thread, blocking work also blocks the task that extends the lease.
        let result = tokio::task::spawn_blocking(|| {
            let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
            runtime.expect("a runtime").block_on(async move {
                let work = async |_| {
                    pass(TTL * 3 / 2);
                    tokio::task::yield_now().await;
                    panic!("the work goes on");
                };
                lock.run::<(), Error, _>(work).await
            })
        });
        assert_eq!(kind_of(result.await.expect("no panic")), Some(ErrorKind::Lost));
    }

    /// Each caller requests the lock, but gives up after a random time. The environment variable
    /// CANCELLATIONS sets the number of callers.
    pub async fn cancelled() {
        let count =
            std::env::var("CANCELLATIONS").map_or(2_000, |it| it.parse().expect("a number"));
        let server = Server::start();
        let mut random = random();
        // One client would let only one caller at a time wait on the server, so use eight clients.
        let clients: Vec<_> = (0..8).map(|_| client_of(server.port())).collect();
        let (mut callers, mut acquired) = (JoinSet::new(), 0);
        for number in 0..count {
            let lock = clients[number % clients.len()].lock(KEY).ttl(Duration::from_secs(3_600));
            let max_us = 1 << random.u32(4..17);
            // On a busy machine, only patient callers get the lock.
            let patience =
                if number % 100 == 0 { WAIT } else { Duration::from_micros(random.u64(..max_us)) };
            callers.spawn(async move {
                let acquired = tokio::time::timeout(patience, lock.acquire()).await;
                acquired.map(|guard| guard.expect("a running server")).is_ok()
            });
            if callers.len() >= 64 {
                acquired +=
                    usize::from(callers.join_next().await.expect("callers").expect("no panic"));
            }
        }
        while let Some(caller) = callers.join_next().await {
            acquired += usize::from(caller.expect("no panic"));
        }
        println!("{} of {count} callers gave up", count - acquired);
        assert!((count.div_ceil(100)..count).contains(&acquired));
        let mut client = server.client();
        // The ttl is one hour, so a lock that a cancelled caller left behind would not expire
        // during the test.
        eventually("nobody holds the lock or waits for it", || {
            let waiters = client.info("redislock_waiters");
            (!client.exists(KEY) && waiters == "0").then_some(())
        });
    }

    pub async fn restarted() {
        let mut server = Server::with(&["appendonly yes", "appendfsync always"]);
        let mut client = server.client();
        let held = client.acquired(KEY, "somebody", 60_000);
        let lock = seat(server.port());
        let waiting = tokio::spawn(async move { lock.acquire().await });
        expect_waiter(&mut client);
        server.crash();
        let mut client = server.client();
        expect_waiter(&mut client);
        assert_eq!(client.release(KEY, "somebody"), 1);
        let guard = waiting.await.expect("no panic").expect("a grant after the restart");
        assert!(guard.token().get() > held);
    }

    pub async fn failover() {
        let servers = Deployment::start();
        let mut master = servers.master.client();
        let held = master.acquired(KEY, "somebody", 60_000);
        let lock = servers.lock();
        let waiting = tokio::spawn(async move { lock.acquire().await });
        expect_waiter(&mut master);
        catch_up(&mut master, &mut servers.replica.client());
        servers.master.signal("KILL");
        servers.wait_for_promotion();
        let mut replica = servers.replica.client();
        expect_waiter(&mut replica);
        assert_eq!(replica.release(KEY, "somebody"), 1);
        let guard = waiting.await.expect("no panic").expect("a grant by the new master");
        assert!(guard.token().get() > held);
        assert!(replica.is_live(KEY, guard.token().get()));
    }

    pub async fn quarantine() {
        let server = Server::with(&["redislock.quarantine yes", "redislock.max-ttl-ms 3000"]);
        let refused = seat(server.port()).try_acquire().await;
        assert_eq!(kind_of(refused), Some(ErrorKind::Quarantine));
        let guard = seat(server.port()).acquire().await.expect("a grant after the quarantine");
        assert!(!guard.is_lost());
    }

    pub async fn slow_server() {
        let server = Server::start();
        let ttl = TTL * 3;
        let work = async |hold: Hold| {
            server.signal("STOP");
            tokio::time::sleep(ttl / 2).await;
            server.signal("CONT");
            // Sleep for a full ttl, so that the lease expires unless the client extends it.
            tokio::time::sleep(ttl).await;
            assert!(!hold.is_lost());
            Ok::<_, Error>(())
        };
        seat(server.port()).ttl(ttl).run(work).await.expect("the lock is held");
        assert!(!server.client().exists(KEY));
    }

    pub async fn dead_network() {
        let server = Server::start();
        let proxy = Proxy::to(server.port()).await;
        // With a ttl of 3 s, the client stops the work 32 ms before the lease expires, so a pause
        // of a few milliseconds cannot make the client stop too late.
        let lock = seat(proxy.port()).ttl(TTL * 3);
        let next = seat(server.port());
        let last_step = Mutex::new(None);
        let work = async |_| {
            proxy.set_silent(true);
            loop {
                *last_step.lock().expect("no panic") = Some(now());
                tokio::time::sleep(Duration::from_micros(100)).await;
            }
        };
        let holding = async { lock.run::<(), Error, _>(work).await };
        let waiting = async {
            eventually("the lock is held", || server.client().exists(KEY).then_some(()));
            let guard = next.acquire().await.expect("a grant after the lease");
            (now(), guard)
        };
        let (held, (granted, _guard)) = tokio::join!(holding, waiting);
        assert_eq!(kind_of(held), Some(ErrorKind::Lost));
        assert!(last_step.lock().expect("no panic").is_some_and(|last_step| last_step < granted));
    }

    pub async fn thousand_waiters() {
        let server = Server::start();
        let mut client = server.client();
        client.acquired(KEY, "somebody", 60_000);
        let lock = client_of(server.port()).lock(KEY).wait(WAIT);
        let mut callers = JoinSet::new();
        for _ in 0..1_000 {
            let lock = lock.clone();
            let work = async |hold: Hold| Ok::<_, Error>(hold.token());
            callers.spawn(async move { lock.run(work).await.expect("a grant after the wait") });
        }
        expect_waiter(&mut client);
        client.release(KEY, "somebody");
        let mut most = 0;
        let mut tokens = BTreeSet::new();
        while let Some(token) = callers.join_next().await {
            tokens.insert(token.expect("no panic"));
            most = most.max(connections(&mut client));
        }
        assert_eq!(tokens.len(), 1_000);
        assert!(most <= 4, "{most} connections");
    }
}
