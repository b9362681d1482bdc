//! Leaves a lock at each address in the arguments. Its key is the address.

use redis_lock_client::{Client, Error, Guard};
use std::time::Duration;

async fn lock_at(address: &str) -> Result<Guard, Error> {
    let lock = Client::open(address)?.lock(address);
    lock.ttl(Duration::from_secs(600)).wait(Duration::from_secs(30)).acquire().await
}

#[tokio::main]
async fn main() {
    for address in std::env::args().skip(1) {
        match lock_at(&address).await {
            Ok(guard) => std::mem::forget(guard),
            Err(error) => println!("{address}: {error}"),
        }
    }
    std::process::exit(0) // The end of the runtime would release the locks.
}
