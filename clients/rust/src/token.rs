//! The fencing token.

use redis::{FromRedisValue, ParsingError, RedisWrite, ToRedisArgs, ToSingleRedisArg, Value};
use std::fmt;

/// A fencing token, which is a number that increases with every grant of a lock. Send the token
/// with every write. The resource must remember the largest token that it has seen, and reject
/// writes with a smaller token.
///
/// ```no_run
/// # async fn example(locks: redis_lock_client::Client) -> Result<(), redis_lock_client::Error> {
/// let guard = locks.lock("seat:42").acquire().await?;
/// let fence: i64 = guard.token().get(); // for a BIGINT column
/// # Ok(())
/// # }
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(pub(crate) i64);

impl Token {
    /// Returns the token as a number from 1 to 2^53 - 1.
    pub const fn get(self) -> i64 {
        self.0
    }

    /// Returns the token that a server grants at the Unix time `time`.
    pub(crate) fn at(time: std::time::Duration) -> Self {
        const YEAR_2024_US: i64 = 1_704_067_200_000_000;
        const SIXTY_YEARS_US: i64 = 1_900_000_000_000_000;
        let us = i64::try_from(time.as_micros()).unwrap_or(i64::MAX) - YEAR_2024_US;
        // A token contains the time in steps of 1/512 ms, followed by three bits that only servers
        // set.
        Self(us.clamp(1_000, SIXTY_YEARS_US) * 512 / 1_000 * 8)
    }
}

impl fmt::Display for Token {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(to)
    }
}

impl ToRedisArgs for Token {
    fn write_redis_args<W: ?Sized + RedisWrite>(&self, out: &mut W) {
        self.0.write_redis_args(out);
    }
}

impl ToSingleRedisArg for Token {}

impl FromRedisValue for Token {
    fn from_redis_value(value: Value) -> Result<Self, ParsingError> {
        i64::from_redis_value(value).map(Self)
    }
}
