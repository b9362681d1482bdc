//! Finds out whether a master's replies can wait for a replica. Such a reply holds up all commands
//! on its connection.

use crate::clock::{AGES, BootTime};
use crate::connection::{Connection, MAX_SILENCE};
use crate::mutex::lock;
use redis::FromRedisValue;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// An operator can change the setting while the server runs, so an answer holds only for this long.
const MAX_INFO_AGE: Duration = Duration::from_secs(60);
/// The pause after a question without a reply.
const INFO_PAUSE: Duration = Duration::from_secs(3);

pub(crate) struct Confirmation {
    is_on: AtomicBool,
    /// Without an answer, neither this nor `is_on` is true.
    is_off: AtomicBool,
    due: Mutex<BootTime>,
}

impl Confirmation {
    pub fn new() -> Arc<Self> {
        Arc::new(Self {
            is_on: false.into(),
            is_off: false.into(),
            due: Mutex::new(BootTime::now()),
        })
    }

    pub fn is_on(&self) -> bool {
        self.is_on.load(Ordering::Relaxed)
    }

    pub fn is_off(&self) -> bool {
        self.is_off.load(Ordering::Relaxed)
    }

    /// Call this only when commands meet on the connection. A single caller gains nothing from the
    /// answer.
    pub fn ask_if_due(self: &Arc<Self>, connection: Arc<Connection>) {
        let mut due = lock(&self.due);
        if due.is_over() {
            *due = BootTime::now() + MAX_INFO_AGE;
            tokio::spawn(Arc::clone(self).ask(connection));
        }
    }

    async fn ask(self: Arc<Self>, connection: Arc<Connection>) {
        let pause = match connection.call(redis::cmd("INFO").arg("redislock"), MAX_SILENCE).await {
            Ok(reply) => {
                let info = String::from_redis_value(reply).unwrap_or_default();
                let is_on = info.lines().any(|line| match line.split_once(':') {
                    Some(("redislock_one_holder", verdict)) => verdict != "off",
                    Some(("redislock_counted_replicas", count)) => count != "0",
                    _ => false,
                });
                self.is_on.store(is_on, Ordering::Relaxed);
                self.is_off.store(!is_on, Ordering::Relaxed);
                MAX_INFO_AGE
            }
            Err(error) => match error.code() {
                // Each denial would be one more entry in the server's ACL log.
                Some("NOPERM") => AGES,
                Some(_) => MAX_INFO_AGE,
                None => INFO_PAUSE,
            },
        };
        *lock(&self.due) = BootTime::now() + pause;
    }
}
