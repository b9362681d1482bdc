//! One request for a lock, from its first command until the server has forgotten it.

use crate::hold::Hold;
use crate::lock::Lock;
use crate::memory_server::Holder;
use crate::owner::Owner;
use crate::validity::Loss;
use crate::words::append;
use redis::Cmd;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

#[derive(Debug)]
pub(crate) struct Request {
    pub lock: Lock,
    pub owner: Owner,
    pub hold: OnceLock<Hold>,
    /// Whether the request no longer waits or holds. It is set before the caller hears of the end,
    /// so that the next nested lock can share the owner.
    pub has_left: Arc<AtomicBool>,
    is_open: AtomicBool,
}

impl Request {
    pub fn new(lock: Lock) -> Arc<Self> {
        let owner = lock.owner.clone().or_else(|| lock.name.as_deref().map(Owner::new));
        let owner = owner.unwrap_or_default();
        let has_left = Arc::default();
        Arc::new(Self { lock, owner, hold: OnceLock::new(), has_left, is_open: false.into() })
    }

    /// Creates a guard for each read of an `update`. It names the owner, because it travels before
    /// the token is known.
    pub fn guarded_reads(&self) -> Vec<Cmd> {
        let guarded = |read| {
            let mut guard = redis::cmd("LOCK.GUARD");
            guard.arg(&self.lock.keys[0]).arg("OWNER").arg(&self.owner);
            append(&mut guard, read).expect("`update` has checked its reads");
            guard
        };
        self.lock.reads.iter().map(guarded).collect()
    }

    /// Returns whether the server may have granted the lock, or may still grant it.
    pub fn is_open(&self) -> bool {
        self.is_open.load(Ordering::Relaxed)
    }

    pub fn set_open(&self, is_open: bool) {
        self.is_open.store(is_open, Ordering::Relaxed);
    }
}

/// Releases the lock if the runtime has dropped the task of the request.
///
/// The guard shares the request, so the request is dropped only when the work has ended too.
impl Drop for Request {
    fn drop(&mut self) {
        if !self.is_open() || self.lock.client.is_closed() {
            return;
        }
        let command = match self.hold.get() {
            None => Some(self.lock.release_command(&self.owner, true)),
            Some(hold) => {
                hold.validity().lose(Loss::Released);
                hold.last_command(false).filter(|_| hold.validity().loss() == Some(Loss::Released))
            }
        };
        if let Some(command) = command {
            for master in self.lock.client.router().masters_of(&self.lock.keys[0]) {
                let sent = master.exit.send(&master.server, &command, master.opener.fastest() * 2);
                if let (Err(error), Some(hold)) = (sent, self.hold.get()) {
                    hold.log_failed_release(&error);
                }
            }
        }
    }
}

impl Holder for Request {
    fn lose(&self, token: i64) {
        if let Some(hold) = self.hold.get().filter(|hold| hold.token().get() == token) {
            hold.validity().lose(Loss::Ended);
        }
    }
}
