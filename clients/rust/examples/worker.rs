//! Books a seat while holding a lock. `guard` reads and `commit` writes only if it is still held.
use redis_lock_client::{Client, Error, Hold, redis};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

async fn book(hold: Hold) -> Result<(), Error> {
    let guest: Option<String> = hold.guard(&redis::Cmd::get("seat:42:guest")).await?;
    match guest {
        Some(_) => Ok(()),
        None => hold.commit(&[redis::Cmd::set("seat:42:guest", "alice")], None).await,
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let locks = Client::open("redis://127.0.0.1/")?;
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        booked = locks.lock("seat:42").wait(Duration::from_secs(5)).run(book) => Ok(booked?),
        _ = terminate.recv() => Ok(()),
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}
