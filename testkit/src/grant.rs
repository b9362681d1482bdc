//! A grant as its client has seen it, on a clock that all clients of a program share.

use super::now;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

/// Returns the time since the first call of this function.
pub fn time() -> Duration {
    static START: OnceLock<Instant> = OnceLock::new();
    START.get_or_init(now).elapsed()
}

/// A grant, with the times that the client measured.
#[derive(Clone, Debug)]
pub struct Grant {
    pub key: u32,
    /// Clients never reuse an owner name.
    pub owner: u64,
    pub token: i64,
    /// The time at which the client requested the lock. The hold began after this time.
    pub asked: Duration,
    /// The time at which the client received the token. The hold began before this time.
    pub replied: Duration,
    /// The time until which the client could rely on the lock.
    pub until: Duration,
    /// The time at which a server first reported that the client no longer held the lock.
    pub lost: Option<Duration>,
    /// The time at which the client sent LOCK.RELEASE. From then on, the client does not count as a
    /// holder, whatever the reply is. The release of a cooling hold replies 0, and yet frees the
    /// lock.
    pub released: Option<Duration>,
    /// The port of the server that granted the lock.
    pub server: u16,
    /// The time at which the client sent GET for the protected key, and the value of the key.
    pub read: Option<(Duration, i64)>,
    /// The time at which LOCK.GUARD confirmed the client's write to the protected key.
    pub written: Option<Duration>,
}

/// Returns the time until which a client can rely on a lease that began at `begin`. Subtracts 1% from the ttl,
/// because the clocks of the client and the server can run at different speeds.
pub fn deadline(begin: Duration, ttl: Duration) -> Duration {
    begin + ttl.mul_f64(0.99)
}

/// Returns the key of a lock.
pub fn lock(key: u32) -> String {
    format!("lock:{key}")
}
