//! Tests locks on a majority of independent servers.

use super::nodes::{Nodes, client_on};
use super::support::{Server, compile, now, pass};
use super::{KEY, LONG, SECOND, SHORT, calls_of, expect_extension, kind_of, release, until};
use redis_lock_client::ErrorKind;

#[tokio::test(flavor = "multi_thread")]
async fn two_of_five_servers_can_die_and_tokens_still_rise() {
    let mut nodes = Nodes::start(5, &[]);
    let mut tokens = Vec::new();
    // Two servers crash while the lock is held, and later restart without their data.
    for victims in [[0, 1], [2, 3], [4, 0]] {
        let guard = nodes.lock().ttl(SHORT).acquire().await.expect("five servers");
        tokens.push(guard.token());
        until("all servers have granted it", || nodes.tokens().iter().all(Option::is_some));
        let is_same = |token: &Option<i64>| *token == Some(guard.token().get());
        assert!(nodes.tokens().into_iter().filter(is_same).count() >= 3, "{:?}", nodes.tokens());
        victims.iter().for_each(|&victim| nodes.0[victim].kill());
        expect_extension(&guard);
        assert_eq!(kind_of(nodes.lock().try_acquire().await), Some(ErrorKind::NotAcquired));
        release(guard).await;
        tokens.push(nodes.lock().acquire().await.expect("three servers").token());
        victims.iter().for_each(|&victim| nodes.0[victim].start_again());
        nodes.wait_until_free();
    }
    assert!(tokens.is_sorted_by(|earlier, later| earlier < later), "{tokens:?}");
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_majority_the_error_names_every_server() {
    let mut nodes = Nodes::start(3, &[]);
    nodes.0[0].kill();
    nodes.0[2].kill();
    let error = nodes.lock().try_acquire().await.expect_err("one of three servers");
    assert_eq!(error.kind(), ErrorKind::Unavailable, "{error}");
    for server in &nodes.0 {
        let address = format!("127.0.0.1:{}", server.port());
        assert!(error.to_string().contains(&address), "{error}");
    }
    until("the lock is free on the last server", || !nodes.0[1].client().exists(KEY));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_is_lost_when_its_majority_dies() {
    let mut nodes = Nodes::start(3, &[]);
    let guard = nodes.lock().ttl(SHORT).acquire().await.expect("a free lock");
    nodes.0[0].kill();
    nodes.0[1].kill();
    guard.lost().await;
    assert_eq!(kind_of(guard.release().await), Some(ErrorKind::Lost));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lock_that_is_broken_on_a_majority_is_lost_and_waits_for_its_release() {
    let nodes = Nodes::start(3, &[]);
    let guard = nodes.lock().ttl(SHORT).acquire().await.expect("a free lock");
    // The holder acquires the lock again on a server that lost it, so the test breaks the lock
    // repeatedly.
    until("the lock is lost", || {
        for client in &mut nodes.clients()[..2] {
            client.say(&format!("DEL {KEY}"));
        }
        guard.is_lost()
    });
    assert!(guard.lost().await.to_string().contains("somebody broke it"));
    // After a crash or an eviction, an early release would open the key while the work still runs.
    pass(SECOND / 2);
    let mut third = nodes.0[2].client();
    assert_eq!(calls_of(&mut third, "lock.release"), 0);
    assert_eq!(kind_of(guard.release().await), Some(ErrorKind::Lost));
    until("the lock is released", || calls_of(&mut third, "lock.release") > 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_hangs_delays_nobody_and_keeps_no_hold() {
    let nodes = Nodes::start(3, &[]);
    let lock = nodes.lock();
    release(lock.acquire().await.expect("a free lock")).await;
    nodes.0[2].signal("STOP");
    let start = now();
    for _ in 0..20 {
        release(lock.acquire().await.expect("two of three servers")).await;
    }
    // The loop would take at least 20 s if the client waited for the reply of the stopped server.
    assert!(start.elapsed() < SECOND * 15, "{:?}", start.elapsed());
    // After SIGCONT, the stopped server executes all requests that it received in the meantime.
    nodes.0[2].signal("CONT");
    nodes.wait_until_free();
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_with_a_clock_two_hours_ahead_vetoes_nobody() {
    let directory = tempfile::tempdir().expect("a directory");
    let library = compile("tests/faults/wall_clock.c", directory.path());
    let offset = directory.path().join("offset");
    std::fs::write(&offset, 7_200_i64.to_ne_bytes()).expect("our own file");
    let [library, offset] = [&library, &offset].map(|path| path.to_str().expect("UTF-8"));
    let environment = [("LD_PRELOAD", library), ("WALL_CLOCK", offset)];
    let nodes = Nodes(vec![Server::within(&[], &environment), Server::start(), Server::start()]);
    let mut last = 0;
    for _ in 0..10 {
        let guard = nodes.lock().acquire().await.expect("two servers agree");
        let token = guard.token().get();
        assert!(token > last);
        last = token;
        assert_eq!(nodes.tokens()[1..], [Some(token); 2]);
        release(guard).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn an_error_that_a_majority_always_returns_ends_the_wait() {
    let nodes = Nodes::start(3, &[]);
    for client in &mut nodes.clients()[1..] {
        client.say("ACL SETUSER default -lock.acquire");
    }
    let error = nodes.lock().acquire().await.expect_err("no permission");
    assert!(error.to_string().contains("NOPERM"), "{error}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_first_caller_waits_for_slow_connections() {
    let nodes = Nodes::start(3, &[]);
    nodes.0.iter().for_each(|server| server.signal("STOP"));
    let start = now();
    let waiting = tokio::spawn(nodes.lock().ttl(SECOND * 2).acquire());
    // With a ttl of 2 s, the first attempt ends after 200 ms.
    tokio::time::sleep(SECOND * 2 / 5).await;
    nodes.0.iter().for_each(|server| server.signal("CONT"));
    let result = waiting.await.expect("no panic");
    // A busy machine may miss the second that the client allows for its connections.
    assert!(result.is_ok() || start.elapsed() >= SECOND, "{result:?}");
}

#[test]
fn threads_with_their_own_runtimes_can_share_a_client() {
    let nodes = Nodes::start(3, &[]);
    let lock = nodes.lock().ttl(SECOND * 30);
    let build = || tokio::runtime::Builder::new_current_thread().enable_all().build();
    let runtimes = [build().expect("a runtime"), build().expect("a runtime")];
    // While one runtime is in use, the other one is idle and reads from none of its connections.
    for runtime in runtimes.iter().chain(&runtimes) {
        runtime.block_on(async { release(lock.acquire().await.expect("a free lock")).await });
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_server_that_has_got_no_request_gets_no_release() {
    let mut servers = [(); 3].map(|()| Server::start());
    let locks = client_on(servers.iter().map(Server::port));
    servers[0].kill();
    for _ in 0..50 {
        release(locks.lock(KEY).ttl(LONG).acquire().await.expect("a majority")).await;
    }
    let runtime = tokio::runtime::Handle::current().metrics();
    until("no task repeats a release", || runtime.num_alive_tasks() < 25);
}
