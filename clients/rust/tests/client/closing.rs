//! Tests `Client::close`, and what a client keeps of its locks.

use super::support::Server;
use super::{KEY, client_of, kind_of, until};
use redis_lock_client::{Client, Error, ErrorKind};

#[tokio::test(flavor = "multi_thread")]
async fn close_ends_waits_holds_and_connections() {
    let server = Server::start();
    let mut client = server.client();
    let quorum = Client::quorum([("127.0.0.1", server.port())]).expect("an address");
    for locks in [client_of(server.port()), quorum] {
        let guard = locks.lock(KEY).acquire().await.expect("a free lock");
        let waiting = tokio::spawn(locks.lock(KEY).acquire());
        let closes = async |_| {
            locks.close().await;
            Ok::<_, Error>(())
        };
        assert_eq!(kind_of(locks.lock("work").run(closes).await), Some(ErrorKind::Lost));
        assert_eq!(kind_of(waiting.await.expect("no panic")), Some(ErrorKind::Closed));
        assert_eq!(kind_of(locks.lock("later").acquire().await), Some(ErrorKind::Closed));
        until("no connections", || client.info("connected_clients") == "1");
        // The work of the guard has not ended in time, so its lock stays.
        assert_eq!(kind_of(guard.release().await), Some(ErrorKind::Lost));
        assert!(client.exists(KEY) && !client.exists("work"));
        client.say("FLUSHALL");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_released_lock_keeps_no_task() {
    let server = Server::start();
    let locks = client_of(server.port());
    for key in 0..100 {
        locks.lock(key.to_string()).run(async |_| Ok::<_, Error>(())).await.expect("a free lock");
    }
    let tasks = || tokio::runtime::Handle::current().metrics().num_alive_tasks();
    // On a busy machine, some holds last long enough to open a subscription.
    until("only the connections are left", || tasks() < 10);
    drop(locks);
    until("they end with the client", || tasks() == 0);
}
