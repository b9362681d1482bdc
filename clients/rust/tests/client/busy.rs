//! Tests that a blocked thread is not taken for a silent server. The shared scenarios cover requests
//! on open connections.

use super::support::{Proxy, Server};
use super::{KEY, LONG, MAX_RELEASE, SECOND, client_of, kind_of, seat};
use std::time::Duration;

/// Blocks the only thread of the runtime, after other tasks have set their timers.
async fn block_soon(time: Duration) {
    tokio::time::sleep(Duration::from_millis(5)).await;
    std::thread::sleep(time);
}

fn distant(server: &Server) -> Proxy {
    let proxy = Proxy::with_delay(|_, _| std::thread::sleep(Duration::from_millis(10)));
    proxy.lead_to(server.port());
    proxy
}

#[tokio::test]
async fn a_connection_opens_after_a_block_that_outlasts_its_timeout() {
    let server = Server::start();
    let proxy = distant(&server);
    let lock = client_of(proxy.port()).connect_timeout(SECOND * 2).lock(KEY).ttl(LONG);
    let (acquired, ()) = tokio::join!(lock.try_acquire(), block_soon(SECOND * 3));
    assert_eq!(kind_of(acquired), None);
}

#[tokio::test]
async fn a_release_reads_its_reply_after_a_block() {
    let server = Server::start();
    let proxy = distant(&server);
    let guard = seat(proxy.port()).acquire().await.expect("a free lock");
    let limit = MAX_RELEASE * 4;
    let (released, ()) = tokio::join!(guard.release_within(limit), block_soon(limit + SECOND));
    assert_eq!(kind_of(released), None);
}
