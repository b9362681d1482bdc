//! Acquires a lock.

use crate::error::{Error, ErrorKind};
use crate::guard::Guard;
use crate::hold::Hold;
use crate::keeper::Keeper;
use crate::lock::{Lock, Mode};
use crate::quorum;
use std::future::Future;
use std::time::Duration;
use tokio::sync::oneshot;

/// The minimum ttl. The safety margin for clock differences is at least 2 ms, which is too much for
/// a very short lease.
const MIN_TTL: Duration = Duration::from_millis(100);

/// The code that runs while the lock is held: an async closure or function with a [`Hold`] as its
/// parameter. This trait names the type of the future that the code returns.
pub trait Work {
    type Future: Future;
}

impl<F: Future, W: FnOnce(Hold) -> F> Work for W {
    type Future = F;
}

impl Lock {
    /// Waits for the lock, runs `work`, and releases the lock.
    ///
    /// If the lock is lost, `run` drops `work` at its next `await` and returns [`ErrorKind::Lost`].
    /// `run` also returns [`ErrorKind::Lost`] if the lock was lost before `run` could release it.
    /// `work` must not block the thread.
    pub fn run<T, E, W>(&self, work: W) -> impl Future<Output = Result<T, E>> + use<T, E, W>
    where
        E: From<Error>,
        W: Work<Future: Future<Output = Result<T, E>>> + FnOnce(Hold) -> <W as Work>::Future,
    {
        let acquired = self.acquire();
        async move {
            let guard = acquired.await?;
            let result = guard.run(work(Hold::clone(&guard))).await;
            guard.finish(result).await
        }
    }

    /// Waits for the lock. If the wait times out, returns [`ErrorKind::NotAcquired`], or the error
    /// of a server that grants no locks, such as [`ErrorKind::Quarantine`].
    ///
    /// Dropping the future cancels the wait. The client keeps waiting after a broken connection, a
    /// server restart or a failover, but it may lose its position in the wait queue. Callers that
    /// wait for the same lock through one [`Client`](crate::Client) share one position in the
    /// server's wait queue, and take turns.
    pub fn acquire(&self) -> impl Future<Output = Result<Guard, Error>> + use<> {
        let lock = self.clone();
        async move {
            lock.check()?;
            let (reply, acquired) = oneshot::channel();
            // A separate task releases the lock even if the caller drops the future of `acquire`.
            match lock.client.nodes().cloned() {
                Some(nodes) => _ = tokio::spawn(quorum::keep(lock, nodes, reply)),
                None => _ = tokio::spawn(Keeper::new(lock).run(reply)),
            }
            let stopped = || Error::new(ErrorKind::Unavailable, "the runtime has shut down");
            acquired.await.unwrap_or_else(|_| Err(stopped()))
        }
    }

    /// Acquires the lock if it is free. Otherwise returns [`ErrorKind::NotAcquired`].
    pub fn try_acquire(&self) -> impl Future<Output = Result<Guard, Error>> + use<> {
        self.clone().wait(Duration::ZERO).acquire()
    }

    fn check(&self) -> Result<(), Error> {
        let invalid = |text: String| Err(Error::new(ErrorKind::InvalidInput, text));
        if self.ttl < MIN_TTL {
            let (ttl, number) = (self.ttl, self.ttl.as_millis());
            return invalid(format!(
                "a ttl of {ttl:?} is below 100 ms; for {number} seconds, use \
                 Duration::from_secs({number})"
            ));
        }
        if !(1..=64).contains(&self.keys.len()) {
            return invalid("a lock has from 1 to 64 keys".to_owned());
        }
        if self.mode == Mode::Limit(0) {
            return invalid("the limit must be at least 1".to_owned());
        }
        if let Some(key) = self.keys.iter().find(|key| self.enclosing.contains(key)) {
            let text = format!("this work already holds the lock {}", key.escape_ascii());
            return Err(Error::new(ErrorKind::Nested, text));
        }
        if self.is_session && !self.at_least.is_zero() {
            return invalid("use either `session` or `at_least`".to_owned());
        }
        if self.is_session && self.client.servers().is_managed() {
            return invalid("`session` needs its own connection, so use Client::open".to_owned());
        }
        let is_plain = self.mode == Mode::Exclusive
            && self.cooldown.is_zero()
            && !self.is_session
            && self.owner.is_none();
        if self.client.nodes().is_some() && !(is_plain && self.keys.len() == 1) {
            return invalid(
                "a quorum has only exclusive locks on one key, and chooses the owners".to_owned(),
            );
        }
        Ok(())
    }
}
