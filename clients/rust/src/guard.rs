//! Keeps a lock until it is released or dropped.

use crate::claim::Claim;
use crate::error::{Error, ErrorKind};
use crate::hold::{Hold, lost};
use crate::validity::Loss;
use std::ops::Deref;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// The longest time for which a release holds its caller up. It continues in the background.
const MAX_RELEASE: Duration = Duration::from_millis(900);

/// A lock that is held until this value is released or dropped.
///
/// Dropping the guard releases the lock in the background, or at the end of `main` when the runtime
/// shuts down. [`Guard::release`] also tells you whether the lock was still held.
///
/// ```no_run
/// # async fn example(locks: redis_lock_client::Client) -> Result<(), redis_lock_client::Error> {
/// let guard = locks.lock("seat:42").acquire().await?;
/// println!("booking with the token {}", guard.token());
/// guard.release().await
/// # }
/// ```
#[derive(Debug)]
#[must_use = "dropping this value releases the lock"]
pub struct Guard {
    hold: Hold,
    release: oneshot::Sender<ReleaseReply>,
    _claim: Arc<Claim>,
}

/// The channel that tells the caller of [`Guard::release`] whether the release succeeded.
pub(crate) type ReleaseReply = oneshot::Sender<Result<(), Error>>;

impl Guard {
    /// Creates a guard, and a receiver that tells the background task when to release the lock.
    pub(crate) fn new(hold: Hold, claim: &Arc<Claim>) -> (Self, oneshot::Receiver<ReleaseReply>) {
        claim.hold.get_or_init(|| hold.clone());
        let (release, released) = oneshot::channel();
        (Self { hold, release, _claim: Arc::clone(claim) }, released)
    }

    /// Releases the lock. Returns [`ErrorKind::Lost`] if the lock was already lost. If the server
    /// does not reply within a second, `release` returns [`ErrorKind::Unavailable`], and the lock
    /// ends at the latest when its lease expires.
    pub async fn release(self) -> Result<(), Error> {
        let (reply, result) = oneshot::channel();
        let stopped = || Error::new(ErrorKind::Unavailable, "the runtime has shut down");
        self.release.send(reply).map_err(|_| stopped())?;
        result.await.unwrap_or_else(|_| Err(stopped()))
    }

    /// Releases the lock after work with this result. Ignores most failures of the release, because
    /// the lock ends when its lease expires.
    pub(crate) async fn finish<T, E: From<Error>>(self, result: Result<T, E>) -> Result<T, E> {
        let must_stay = self.hold.rest().is_some();
        match self.release().await {
            Err(error) if error.kind() == ErrorKind::Lost => result.and(Err(error.into())),
            Err(error) if must_stay && error.kind() == ErrorKind::Refused => {
                result.and(Err(error.into()))
            }
            _ => result,
        }
    }
}

/// Marks the hold as released, and gives `release` a limited time to end it on the server.
pub(crate) async fn release_in_time(
    hold: &Hold,
    release: impl Future<Output = Result<(), Error>>,
) -> Result<(), Error> {
    let validity = hold.validity();
    let loss = validity.loss();
    validity.lose(Loss::Released);
    let released = tokio::time::timeout(MAX_RELEASE.min(validity.end().left()), release).await;
    match loss {
        Some(loss) => Err(lost(loss)),
        None => released.unwrap_or_else(|_| Err(Error::no_server())),
    }
}

impl Deref for Guard {
    type Target = Hold;

    fn deref(&self) -> &Hold {
        &self.hold
    }
}
