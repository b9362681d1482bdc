//! Locks for programs without an async runtime.

use crate::error::Error;
use crate::hold::Hold;
use crate::lock::Lock;
use redis::{Cmd, FromRedisValue, Value};
use std::sync::LazyLock;
use tokio::runtime::{Builder, Runtime};

/// The runtime that extends the leases while the program's own threads do the work.
static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let runtime = Builder::new_multi_thread().worker_threads(1).enable_all().build();
    runtime.expect("the operating system can start a thread")
});

impl Lock {
    /// Waits for the lock, runs `work` on this thread, and releases the lock.
    ///
    /// A lost lock does not interrupt `work`, so `work` should call [`Hold::is_lost`] between its
    /// steps. If the lock was lost, `run_blocking` returns [`Lost`](crate::ErrorKind::Lost)
    /// after `work` has completed.
    ///
    /// # Panics
    ///
    /// Panics when called from async code. Use [`Lock::run`] there.
    pub fn run_blocking<T, E: From<Error>>(
        &self,
        work: impl FnOnce(&Hold) -> Result<T, E>,
    ) -> Result<T, E> {
        let guard = RUNTIME.block_on(self.acquire())?;
        let result = work(&guard);
        RUNTIME.block_on(guard.finish(result))
    }

    /// Works like [`Lock::update`], but runs `function` on this thread. A lost lock does not
    /// interrupt `function`, but its writes then do not run.
    ///
    /// # Panics
    ///
    /// Panics when called from async code.
    pub fn update_blocking<R: FromRedisValue, E: From<Error>>(
        &self,
        reads: &[Cmd],
        replicas: Option<u8>,
        function: impl FnOnce(R) -> Result<Vec<Cmd>, E>,
    ) -> Result<Vec<Value>, E> {
        let mut guard = RUNTIME.block_on(self.acquire_with(reads))?;
        let writes = RUNTIME.block_on(guard.read()).map_err(E::from).and_then(function);
        RUNTIME.block_on(guard.finish_with(writes, replicas))
    }
}

impl Hold {
    /// Runs a command like [`Hold::guard`], but blocks the thread until the reply arrives.
    ///
    /// # Panics
    ///
    /// Panics when called from async code.
    pub fn guard_blocking<T: FromRedisValue>(&self, command: &Cmd) -> Result<T, Error> {
        RUNTIME.block_on(self.guard(command))
    }

    /// Runs commands like [`Hold::commit`], but blocks the thread until the reply arrives.
    ///
    /// # Panics
    ///
    /// Panics when called from async code.
    pub fn commit_blocking<T: FromRedisValue>(
        &self,
        commands: &[Cmd],
        replicas: Option<u8>,
    ) -> Result<T, Error> {
        RUNTIME.block_on(self.commit(commands, replicas))
    }
}
