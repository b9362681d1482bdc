//! Passes addresses through the generic code of users. The argument is the port of a server.

use redis_lock_client::redis::{
    ConnectionAddr, ConnectionInfo, IntoConnectionInfo, RedisResult, parse_redis_url,
};
use redis_lock_client::{Client, Error, ErrorKind, IntoAddress, parse_url};
use std::any::type_name_of_val;

#[derive(Clone)]
struct OwnConnectionInfo<'a>(&'a str);

impl IntoConnectionInfo for OwnConnectionInfo<'_> {
    fn into_connection_info(self) -> RedisResult<ConnectionInfo> {
        self.0.into_connection_info()
    }
}

#[derive(Clone)]
struct OwnAddress<'a>(&'a str);

impl IntoAddress for OwnAddress<'_> {
    fn into_address(self) -> Result<ConnectionInfo, Error> {
        self.0.into_address()
    }
}

async fn as_in_0_3(address: impl IntoConnectionInfo + Clone) -> Result<(), Error> {
    let _only_compiled = || Client::cluster([address.clone()]);
    let clients = [Client::open(address.clone())?, Client::quorum([address.clone()])?];
    expect_taken(clients, type_name_of_val(&address)).await;
    Ok(())
}

async fn as_in_0_4(address: impl IntoAddress + Clone) -> Result<(), Error> {
    let _only_compiled = || Client::cluster([address.clone()]);
    let clients = [Client::open(address.clone())?, Client::quorum([address.clone()])?];
    expect_taken(clients, type_name_of_val(&address)).await;
    Ok(())
}

async fn as_in_both(address: impl IntoConnectionInfo + IntoAddress + Clone) -> Result<(), Error> {
    as_in_0_3(address.clone()).await?;
    as_in_0_4(address).await
}

/// The lock is taken only in the database that the address names.
async fn expect_taken(clients: [Client; 2], name: &str) {
    for client in clients {
        let error = client.lock("seat").try_acquire().await.err();
        assert_eq!(error.map(|error| error.kind()), Some(ErrorKind::NotAcquired), "{name}");
    }
}

#[tokio::main]
async fn main() -> Result<(), Error> {
    let port: u16 = std::env::args().nth(1).and_then(|it| it.parse().ok()).expect("a port");
    let in_path = format!("redis://127.0.0.1:{port}/2");
    let in_query = format!("redis://127.0.0.1:{port}?db=2");

    let _in_database_2 = Client::open(in_path.as_str())?.lock("seat").acquire().await?;
    as_in_0_3(OwnConnectionInfo(&in_path)).await?;
    as_in_0_4(OwnAddress(&in_query)).await?;
    as_in_both(in_query.as_str()).await?;
    as_in_both(parse_redis_url(&in_query).expect("a URL")).await?;
    as_in_both(parse_url(&in_query)?).await?;
    as_in_both(in_query).await?;

    let _in_database_0 = Client::open(("127.0.0.1", port))?.lock("seat").acquire().await?;
    as_in_both(("127.0.0.1", port)).await?;
    as_in_both(ConnectionAddr::Tcp("127.0.0.1".into(), port)).await
}
