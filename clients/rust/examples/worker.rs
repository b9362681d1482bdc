//! Books a seat while holding a lock. LOCK.GUARD runs SET only if the lock is still held.
use redis_lock_client::{Client, redis};
use tokio::signal::unix::{SignalKind, signal};

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let locks = Client::open("redis://127.0.0.1/")?;
    let mut terminate = signal(SignalKind::terminate())?;
    let book = redis::Cmd::set("seat:42:guest", "alice");
    tokio::select! {
        booked = locks.lock("seat:42").run(async |hold| hold.guard(&book).await) => Ok(booked?),
        _ = terminate.recv() => Ok(()),
        _ = tokio::signal::ctrl_c() => Ok(()),
    }
}
