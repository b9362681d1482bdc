//! `Lock::update`: a lock with a commit, in two round trips.
//!
//! It takes two shortcuts. The reads travel behind each request for the lock, and the commit
//! releases the lock. Where a shortcut fails, the ordinary guard or release follows.

use crate::error::{Error, ErrorKind};
use crate::guard::Guard;
use crate::guarded::reads_only;
use crate::lock::Lock;
use crate::words::append;
use redis::{Cmd, FromRedisValue, Value};

impl Lock {
    /// Waits for the lock, runs `reads`, commits the writes that `function` returns, and releases
    /// the lock. That takes two round trips, where [`Lock::run`] needs at least four. The lock must
    /// have one key.
    ///
    /// `function` gets the array of the reads' replies, as a tuple or a `Vec`. It runs at most once,
    /// and is dropped if the lock is lost. If it fails or returns no writes, `update` ends as `run`
    /// does, and writes nothing.
    ///
    /// `update` returns one reply for each write. `replicas` and the errors are those of
    /// [`Hold::commit`](crate::Hold::commit). Once the commit is sent, its reply alone decides the
    /// outcome. If you drop the future after `function` has returned, the writes may have run.
    ///
    /// ```no_run
    /// # async fn example(locks: redis_lock_client::Client) -> Result<(), redis_lock_client::Error> {
    /// # use redis_lock_client::{Error, redis::Cmd};
    /// let double = async |(price,): (i64,)| Ok::<_, Error>(vec![Cmd::set("price", price * 2)]);
    /// locks.lock("price:lock").update(&[Cmd::get("price")], None, double).await?;
    /// # Ok(())
    /// # }
    /// ```
    pub fn update<R, E, W, F>(
        &self,
        reads: &[Cmd],
        replicas: Option<u8>,
        function: W,
    ) -> impl Future<Output = Result<Vec<Value>, E>> + use<R, E, W, F>
    where
        R: FromRedisValue,
        E: From<Error>,
        W: FnOnce(R) -> F,
        F: Future<Output = Result<Vec<Cmd>, E>>,
    {
        let acquired = self.acquire_with(reads);
        async move {
            let mut guard = acquired.await?;
            let writes = match guard.read().await {
                Ok(replies) => guard.run(async { function(replies).await }).await,
                Err(error) => Err(error.into()),
            };
            guard.finish_with(writes, replicas).await
        }
    }

    /// Works like [`Lock::acquire`], but sends the reads behind each request.
    pub(crate) fn acquire_with(
        &self,
        reads: &[Cmd],
    ) -> impl Future<Output = Result<Guard, Error>> + use<> {
        let acquired = self.check_update(reads).map(|()| {
            let lock = Self { reads: reads.into(), ..self.clone() };
            lock.into_guard()
        });
        async { acquired?.await }
    }

    fn check_update(&self, reads: &[Cmd]) -> Result<(), Error> {
        let invalid = |text| Err(Error::new(ErrorKind::InvalidInput, text));
        if self.client.router().is_quorum() {
            return invalid("a quorum has no server that could run an `update`");
        }
        if self.keys.len() != 1 {
            return invalid("`update` needs a lock on one key");
        }
        if !reads.iter().all(reads_only) {
            return invalid("the reads of `update` must be commands that only read, such as GET");
        }
        reads.iter().try_for_each(|read| append(&mut Cmd::new(), read))
    }
}

impl Guard {
    /// Returns the replies to the reads of the lock, unless the lock is lost.
    pub(crate) async fn read<R: FromRedisValue>(&mut self) -> Result<R, Error> {
        let mut replies = std::mem::take(&mut self.shortcuts.reads);
        let missing = &self.settings().reads[replies.len()..];
        let read_missing = async {
            for read in missing {
                replies.push(self.guard(read).await?);
            }
            Ok::<_, Error>(())
        };
        self.run(read_missing).await?;
        R::from_redis_value(Value::Array(replies)).map_err(|error| {
            let text = format!("the replies to the reads have another type: {error}");
            Error::new(ErrorKind::Refused, text)
        })
    }

    /// Commits the writes, if there are any, and ends the hold.
    pub(crate) async fn finish_with<E: From<Error>>(
        self,
        writes: Result<Vec<Cmd>, E>,
        replicas: Option<u8>,
    ) -> Result<Vec<Value>, E> {
        let writes = match writes {
            Ok(writes) if !writes.is_empty() => writes,
            nothing => return self.finish(nothing.map(|_| Vec::new())).await,
        };
        let releases = self.shortcuts.may_release;
        let result = self.last_commit(&writes, replicas, releases).await;
        let has_run = match result.as_ref().map_err(Error::kind) {
            Ok(_) | Err(ErrorKind::Halted) => true,
            Err(ErrorKind::Unconfirmed) => false,
            Err(_) => return self.finish(result.map_err(E::from)).await,
        };
        if has_run && releases {
            self.skip_release();
        }
        // The release finds no lock if the commit has released it. That is no error for the caller.
        // Other failures go to the log.
        let _ = self.release().await;
        Ok(result?)
    }
}
