//! Sends the requests for a lock.

use super::{Keeper, MAX_TIMEOUT, POLL};
use crate::clock::{BootTime, millis};
use crate::error::Error;
use crate::lock::Mode;
use crate::token::Token;
use redis::Cmd;
use std::time::Duration;

/// The longest wait that the server accepts, in milliseconds: ten years.
const MAX_BLOCK_MS: u64 = 10 * 365 * 24 * 60 * 60 * 1_000;
/// How long a waiter that polls keeps its position without a new request.
const MAX_KEEP: Duration = Duration::from_secs(5);

impl Keeper {
    pub(super) fn timeout(&self) -> Duration {
        (self.lock.ttl / 6).min(MAX_TIMEOUT)
    }

    /// Requests the lock with the maximum wait `block`, where `None` means no wait and `Some(None)`
    /// means no limit.
    pub(super) async fn request(
        &mut self,
        block: Option<Option<Duration>>,
    ) -> Result<Option<Token>, Error> {
        self.claim.set_open(true);
        let mut acquire = self.lock.command("ACQUIRE", &self.owner);
        // If the server refuses a lease as long as `at_least`, the work does not begin.
        acquire.arg(millis(self.lock.ttl.max(self.lock.at_least)));
        match self.lock.mode {
            Mode::Exclusive => {}
            Mode::Shared => _ = acquire.arg("SHARED"),
            Mode::Limit(limit) => _ = acquire.arg("LIMIT").arg(limit),
        }
        if !self.lock.cooldown.is_zero() {
            acquire.arg("COOLDOWN").arg(millis(self.lock.cooldown));
        }
        if self.lock.is_session {
            acquire.arg("SESSION");
        }
        let Some(wait) = block else {
            return self.link.call(&acquire, self.timeout()).await;
        };
        if self.lock.client.servers().is_managed() {
            return self.poll(acquire, wait).await;
        }
        // Add 1 ms, because `BLOCK 0` would wait without a time limit.
        acquire.arg("BLOCK").arg(wait.map_or(0, |wait| (millis(wait) + 1).min(MAX_BLOCK_MS)));
        let timeout = wait.map_or(Duration::MAX, |wait| wait.saturating_add(MAX_TIMEOUT));
        self.link.wait(&acquire, timeout).await
    }

    /// Waits in the server's queue without blocking the connection.
    async fn poll(&mut self, acquire: Cmd, wait: Option<Duration>) -> Result<Option<Token>, Error> {
        let end = BootTime::now() + wait.unwrap_or(Duration::MAX);
        let queue =
            acquire.clone().arg("QUEUE").arg(millis(self.lock.ttl.min(MAX_KEEP))).to_owned();
        while !end.is_over() {
            if let Some(token) = self.link.call(&queue, self.timeout()).await? {
                return Ok(Some(token));
            }
            tokio::time::sleep(POLL.min(end.left())).await;
        }
        // Only a request without QUEUE tells a quarantine from a held lock.
        self.link.call(&acquire, self.timeout()).await
    }

    /// Extends the lease. Returns whether the lock is held.
    pub(super) async fn extend(&mut self, token: Token, timeout: Duration) -> Result<bool, Error> {
        let mut extend = self.lock.command("EXTEND", &self.owner);
        extend.arg(millis(self.lock.ttl)).arg("TOKEN").arg(token);
        self.link.call(&extend, timeout).await
    }

    /// Returns whether the lock is held. After this read, `CLIENT TRACKING` notifies the connection
    /// when the holders of a key change.
    pub(super) async fn watch(&mut self, token: Token) -> Result<bool, Error> {
        for key in &self.lock.keys {
            let fence = redis::cmd("LOCK.FENCE").arg(key).arg(token).to_owned();
            if !self.link.call::<bool>(&fence, self.timeout()).await? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}
