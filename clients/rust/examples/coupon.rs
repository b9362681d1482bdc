//! The recipe "Hand out coupons" of docs/RECIPES.md.
use redis_lock_client::redis::{Cmd, RedisError};
use redis_lock_client::{Client, Error, ErrorKind, Lock};
use std::error::Error as _;
use std::time::Duration;

type AnyError = Box<dyn std::error::Error + Send + Sync>;

/// Returns whether the user has a coupon.
///
/// After an error, the claim is not settled, so tell the user neither yes nor no. Calling `claim`
/// again later is safe, and settles it. Only [`ErrorKind::Halted`] needs a repair of the data first.
pub async fn claim(locks: &Client, user: &str) -> Result<bool, AnyError> {
    let lock = locks.lock("{sale}:lock").wait(Duration::from_secs(60));
    for _ in 0..20 {
        match claim_once(&lock, user).await {
            Err(error) if matches!(error.kind(), ErrorKind::Unconfirmed | ErrorKind::Lost) => {}
            Err(error) if lacks_replica(&error) => {}
            result => return Ok(result?),
        }
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    Err(format!("the claim of {user} is not settled: call claim again").into())
}

async fn claim_once(lock: &Lock, user: &str) -> Result<bool, Error> {
    let is_winner = Cmd::sismember("{sale}:winners", user);
    let reads = [is_winner.clone(), Cmd::get("{sale}:stock")];
    let decide = async |(has_won, stock): (bool, Option<i64>)| {
        if has_won {
            // An earlier try may have run. The commit of a read confirms what that try wrote.
            return Ok::<_, Error>(vec![is_winner]);
        }
        if stock.unwrap_or(0) <= 0 {
            return Ok(vec![]);
        }
        Ok(vec![Cmd::decr("{sale}:stock", 1), Cmd::sadd("{sale}:winners", user)])
    };
    let replies = lock.update(&reads, None, decide).await?;
    Ok(!replies.is_empty())
}

/// Returns whether the commit has got NOREPLICAS, or the wait has ended with it. The kind is
/// `Unavailable` in any outage, so only the source tells. It is the server's error, in a `Box`.
pub fn lacks_replica(error: &Error) -> bool {
    let reply = error.source().and_then(|source| source.downcast_ref::<Box<RedisError>>());
    reply.is_some_and(|reply| reply.code() == Some("NOREPLICAS"))
}

#[tokio::main]
async fn main() -> Result<(), AnyError> {
    let locks = Client::open("redis://127.0.0.1/")?;
    println!("alice has a coupon: {}", claim(&locks, "alice").await?);
    Ok(())
}
