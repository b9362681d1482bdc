//! Tests each way in which the crate `redis` lets a program choose its server or its database.
//! The crate never renames keys, so no test covers a prefix.

use super::support::cluster::{alone_with, two_with};
use super::support::config::binary;
use super::support::sentinel::MASTER;
use super::support::server::free_port;
use super::support::{Config, Sentinel, Server, replica_of};
use super::{KEY, LONG, SHORT, WAIT, expect_extension, kind_of, release, until};
use redis::cluster::{ClusterClient, NodeAddress};
use redis::io::AsyncDNSResolver;
use redis::io::tcp::TcpSettings;
use redis::sentinel::{
    SentinelClient, SentinelClientBuilder, SentinelNodeConnectionInfo, SentinelServerType,
};
use redis::{
    AsyncConnectionConfig, Cmd, ConnectionAddr, ConnectionLike, FromRedisValue, IntoConnectionInfo,
    RedisConnectionInfo, RedisFuture, RedisResult,
};
use redis_lock_client::{Client, ErrorKind, IntoAddress};
use std::collections::HashMap;
use std::net::SocketAddr;
use tokio::runtime::Runtime;

type Outcome = Result<(), Box<dyn std::error::Error + Send + Sync>>;

fn url(port: u16, rest: &str) -> String {
    format!("redis://127.0.0.1:{port}{rest}")
}

fn ask<T: FromRedisValue>(own: &mut dyn ConnectionLike, line: &str) -> T {
    Cmd::new().arg(Vec::from_iter(line.split(' '))).query(own).expect(line)
}

/// Checks that each kind of command meets the keys of the program's `own` connection.
fn expect_same_place(locks: &Client, own: &mut dyn ConnectionLike) -> Outcome {
    let runtime = Runtime::new()?;
    let lock = locks.lock("{k}").ttl(LONG).wait(WAIT);
    // A session waits on a connection of its own.
    for lock in [lock.clone(), lock.clone().session()] {
        ask::<i64>(own, "LOCK.ACQUIRE {k} other 600000");
        let waiting = runtime.spawn(lock.acquire());
        until("the caller waits", || {
            let fields: HashMap<String, redis::Value> = ask(own, "LOCK.INFO {k}");
            fields["waiters"] == redis::Value::Int(1)
        });
        ask::<()>(own, "LOCK.RELEASE {k} other");
        runtime.block_on(release(runtime.block_on(waiting)??));
        until("the release arrives", || !ask::<bool>(own, "EXISTS {k}"));
    }

    let guard = runtime.block_on(lock.clone().ttl(SHORT).acquire())?;
    ask::<()>(own, "SET {k}:count 1");
    assert_eq!(runtime.block_on(guard.guard::<i64>(&Cmd::get("{k}:count")))?, 1);
    runtime.block_on(guard.commit::<()>(&[Cmd::incr("{k}:count", 1)], None))?;
    assert_eq!(ask::<i64>(own, "GET {k}:count"), 2);
    expect_extension(&guard);
    runtime.block_on(release(guard));

    // With this lease, only the subscription can tell of the loss in time.
    let guard = runtime.block_on(lock.acquire())?;
    ask::<()>(own, "DEL {k}");
    until("the holder hears of the loss", || guard.is_lost());

    let last = runtime.block_on(lock.acquire())?;
    drop(runtime);
    assert!(ask::<bool>(own, "EXISTS {k}"));
    drop(last);
    until("the release at the exit arrives", || !ask::<bool>(own, "EXISTS {k}"));
    Ok(())
}

fn expect_followed(address: impl IntoAddress + IntoConnectionInfo + Clone) -> Outcome {
    let mut own = redis::Client::open(address.clone())?.get_connection()?;
    expect_same_place(&Client::open(address)?, &mut own)
}

fn database_in_the_url() -> Outcome {
    let server = Server::start();
    expect_followed(url(server.port(), "/2"))
}

fn unix_socket() -> Outcome {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("s").display().to_string();
    let _server = Server::with(&[&format!("unixsocket \"{path}\"")]);
    expect_followed(format!("unix://{path}?db=2"))
}

fn connection_info_with_tcp_settings() -> Outcome {
    let server = Server::start();
    let address = ("127.0.0.1", server.port()).into_connection_info()?;
    let address = address.set_tcp_settings(TcpSettings::default().set_user_timeout(WAIT));
    expect_followed(address.set_redis_settings(RedisConnectionInfo::default().set_db(2)))
}

fn sentinel_of(master: &Server, settings: &[&str]) -> Sentinel {
    Sentinel::start(&Config::new(&binary()).with(settings), master.port(), 1)
}

fn database_behind_a_sentinel_on_a_unix_socket() -> Outcome {
    let folder = tempfile::tempdir()?;
    let path = folder.path().join("s").display().to_string();
    let master = Server::start();
    let _sentinel = sentinel_of(&master, &[&format!("unixsocket \"{path}\"")]);
    let addresses = vec![format!("unix://{path}")];
    let build = || {
        let login = RedisConnectionInfo::default().set_db(2);
        let nodes = SentinelNodeConnectionInfo::default().set_redis_connection_info(login);
        let name = MASTER.to_owned();
        SentinelClient::build(addresses.clone(), name, Some(nodes), SentinelServerType::Master)
    };
    let locks = Client::sentinel_at(build()?, addresses.clone())?;
    expect_same_place(&locks, &mut build()?.get_connection()?)
}

fn builder_for(
    sentinel: &Sentinel,
    kind: SentinelServerType,
) -> RedisResult<SentinelClientBuilder> {
    let address = ConnectionAddr::Tcp("127.0.0.1".into(), sentinel.port());
    SentinelClientBuilder::new([address], MASTER, kind)
}

fn database_in_the_builder_of_a_sentinel_client() -> Outcome {
    let master = Server::start();
    let sentinel = sentinel_of(&master, &[]);
    let build =
        || builder_for(&sentinel, SentinelServerType::Master)?.set_client_to_redis_db(2).build();
    let locks = Client::sentinel_at(build()?, [url(sentinel.port(), "")])?;
    expect_same_place(&locks, &mut build()?.get_connection()?)
}

fn database_of_a_cluster() -> Outcome {
    let nodes = |server: &Server| [url(free_port(), "/2"), url(server.port(), "/2")];
    let plain = Server::start();
    if plain.client().texts("CONFIG GET cluster-databases").is_empty() {
        // Only Valkey 9 has databases in a cluster. A plain server acts as a node with all slots.
        let mut own = redis::Client::open(url(plain.port(), "/2"))?.get_connection()?;
        return expect_same_place(&Client::cluster(nodes(&plain))?, &mut own);
    }
    let (node, _) = alone_with(&["cluster-databases 3"]);
    let mut own = ClusterClient::new(nodes(&node))?.get_connection()?;
    expect_same_place(&Client::cluster(nodes(&node))?, &mut own)
}

/// The ways run side by side, because each waits for an extension.
#[test]
fn all_commands_go_where_those_of_the_program_go() {
    let ways: [(_, fn() -> Outcome); 6] = [
        ("URL", database_in_the_url),
        ("socket", unix_socket),
        ("ConnectionInfo", connection_info_with_tcp_settings),
        ("sentinel", database_behind_a_sentinel_on_a_unix_socket),
        ("builder", database_in_the_builder_of_a_sentinel_client),
        ("cluster", database_of_a_cluster),
    ];
    std::thread::scope(|scope| {
        for (name, way) in ways {
            let thread = std::thread::Builder::new().name(name.into());
            thread.spawn_scoped(scope, move || way().expect(name)).expect("a thread");
        }
    });
}

#[test]
fn nodes_with_different_databases_are_refused() {
    let cluster = |first, last| Client::cluster([url(1, first), url(2, first), url(3, last)]);
    assert!(cluster("", "/0").is_ok());
    for (first, last) in [("/2", ""), ("/2", "/3"), ("", "/3")] {
        let error = cluster(first, last).expect_err("two databases");
        assert_eq!(error.kind(), ErrorKind::InvalidInput);
        assert!(error.to_string().contains("the same database"), "{error}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sentinel_client_for_replicas_gets_no_lock() -> Outcome {
    let master = Server::start();
    let replica = replica_of(&master, &[]);
    let sentinel = sentinel_of(&master, &[]);
    let mut client = builder_for(&sentinel, SentinelServerType::Replica)?.build()?;
    until("the sentinel knows the replica", || client.get_client().is_ok());
    let locks = Client::sentinel_at(client, [url(sentinel.port(), "")])?;
    assert!(locks.lock(KEY).try_acquire().await.is_err());
    assert_ne!(replica.client().info("errorstat_READONLY"), "");
    Ok(())
}

#[cfg(feature = "connection-manager")]
#[tokio::test(flavor = "multi_thread")]
async fn a_manager_shares_its_select() -> Outcome {
    let server = Server::start();
    let mut own = redis::Client::open(url(server.port(), "/1"))?.get_connection_manager().await?;
    let lock = Client::from_manager(own.clone()).lock(KEY).ttl(LONG).wait(WAIT);
    let mut observer = server.client();
    for db in [1, 2] {
        observer.say(&format!("SELECT {db}"));
        let guard = lock.acquire().await?;
        assert!(observer.is_live(KEY, guard.token().get()));
        release(guard).await;
        redis::cmd("SELECT").arg(2).exec_async(&mut own).await?;
    }
    Ok(())
}

/// Checks a limit that the README states: the lock is in database 0 of `server`.
async fn expect_lock_at(locks: Client, server: &Server) -> Outcome {
    let guard = locks.lock(KEY).try_acquire().await?;
    assert!(server.client().is_live(KEY, guard.token().get()));
    Ok(())
}

const TAKE: [&str; 3] = [KEY, "the program", "600000"];

#[tokio::test(flavor = "multi_thread")]
async fn a_select_on_another_connection_is_not_seen() -> Outcome {
    let server = Server::start();
    let client = redis::Client::open(url(server.port(), ""))?;
    let mut own = client.get_connection()?;
    ask::<()>(&mut own, "SELECT 2");
    redis::cmd("LOCK.ACQUIRE").arg(&TAKE).exec(&mut own)?;
    expect_lock_at(Client::open(client.get_connection_info().clone())?, &server).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_resolver_of_another_connection_is_not_seen() -> Outcome {
    struct ToPort(u16);
    impl AsyncDNSResolver for ToPort {
        fn resolve<'a, 'b: 'a>(
            &'a self,
            _: &'b str,
            _: u16,
        ) -> RedisFuture<'a, Box<dyn Iterator<Item = SocketAddr> + Send + 'a>> {
            let address = SocketAddr::from(([127, 0, 0, 1], self.0));
            Box::pin(async move { Ok(Box::new(std::iter::once(address)) as _) })
        }
    }
    let (real, decoy) = (Server::start(), Server::start());
    let client = redis::Client::open(url(decoy.port(), ""))?;
    let config = AsyncConnectionConfig::new().set_dns_resolver(ToPort(real.port()));
    let config = config.set_connection_timeout(Some(WAIT)).set_response_timeout(Some(WAIT));
    let mut own = client.get_multiplexed_async_connection_with_config(&config).await?;
    redis::cmd("LOCK.ACQUIRE").arg(&TAKE).exec_async(&mut own).await?;
    assert!(real.client().exists(KEY));
    expect_lock_at(Client::open(client.get_connection_info().clone())?, &decoy).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_address_map_of_a_cluster_client_is_not_seen() -> Outcome {
    let decoy = Server::start();
    let (node, seed) = two_with(&[&format!("cluster-announce-port {}", decoy.port())]);
    let address = |server: &Server| NodeAddress::new("127.0.0.1", server.port());
    let map = HashMap::from([(address(&decoy), address(&node))]);
    let nodes = [url(seed.port(), "")];
    let client = ClusterClient::builder(nodes.clone()).node_address_map(map).build()?;
    redis::cmd("LOCK.ACQUIRE").arg(&TAKE).exec(&mut client.get_connection()?)?;
    assert!(node.client().exists(KEY));
    expect_lock_at(Client::cluster(nodes)?, &decoy).await
}

/// The parameter counts as in the other packages. `get_connection_info` avoids the difference.
#[tokio::test(flavor = "multi_thread")]
async fn only_the_locks_obey_the_parameter_db() -> Outcome {
    let server = Server::start();
    let address = url(server.port(), "?db=2");
    let client = redis::Client::open(address.as_str())?;
    redis::cmd("LOCK.ACQUIRE").arg(&TAKE).exec(&mut client.get_connection()?)?;
    assert_eq!(kind_of(Client::open(address)?.lock(KEY).try_acquire().await), None);
    let lock = Client::open(client.get_connection_info().clone())?.lock(KEY);
    assert_eq!(kind_of(lock.try_acquire().await), Some(ErrorKind::NotAcquired));
    Ok(())
}
