//! A server of a quorum, with one connection that all locks share.

use crate::clock::BootTime;
use crate::connection::connect;
use crate::mutex::lock;
use redis::aio::MultiplexedConnection;
use redis::{
    AsyncConnectionConfig, Cmd, ConnectionAddr, ConnectionInfo, RedisError, RedisResult, Value,
};
use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::runtime;
use tokio::sync::Mutex;

const RECONNECT_PAUSE: Duration = Duration::from_millis(100);
/// After this time without a reply, the client tries to open a new connection to the server.
const MAX_SILENCE: Duration = Duration::from_millis(300);
/// The pause between two attempts to replace a silent connection.
const PROBE_PAUSE: Duration = Duration::from_secs(1);
/// The number of runtimes above which the client closes unused connections.
const MAX_RUNTIMES: usize = 100;

/// One server of a quorum, with one connection that all locks share.
pub(crate) struct Node {
    pub server: ConnectionInfo,
    /// Each tokio runtime has its own connection, because an idle runtime reads no replies.
    slots: std::sync::Mutex<HashMap<runtime::Id, Arc<Mutex<Slot>>>>,
    has_connected: AtomicBool,
}

#[derive(Default)]
struct Slot {
    open: Option<Arc<MultiplexedConnection>>,
    /// The earliest time of the next connection attempt, and the error of the last attempt.
    failure: Option<(BootTime, RedisError)>,
    /// The earliest time of the next attempt to replace a silent connection.
    next_probe: Option<BootTime>,
}

impl Node {
    pub fn new(server: ConnectionInfo) -> Self {
        Self { server, slots: Default::default(), has_connected: AtomicBool::default() }
    }

    pub fn address(&self) -> &ConnectionAddr {
        self.server.addr()
    }

    /// Returns whether a connection has ever been opened.
    pub fn has_connected(&self) -> bool {
        self.has_connected.load(Ordering::Relaxed)
    }

    /// Returns the slot for the connection of the current runtime.
    fn slot(&self) -> Arc<Mutex<Slot>> {
        let mut slots = lock(&self.slots);
        if slots.len() > MAX_RUNTIMES {
            // Close the connections that no request uses. Most of their runtimes have ended.
            slots.retain(|_, slot| Arc::strong_count(slot) > 1);
        }
        Arc::clone(slots.entry(runtime::Handle::current().id()).or_default())
    }

    async fn connection(&self, slot: &Mutex<Slot>) -> RedisResult<Arc<MultiplexedConnection>> {
        let mut slot = slot.lock().await;
        if let Some(open) = &slot.open {
            return Ok(Arc::clone(open));
        }
        if let Some((until, error)) = &slot.failure
            && !until.is_over()
        {
            return Err(error.clone());
        }
        match connect(&self.server, AsyncConnectionConfig::new()).await {
            Ok(open) => {
                self.has_connected.store(true, Ordering::Relaxed);
                Ok(Arc::clone(slot.open.insert(Arc::new(open))))
            }
            Err(error) => {
                slot.failure = Some((BootTime::now() + RECONNECT_PAUSE, error.clone()));
                Err(error)
            }
        }
    }

    /// Sends a command, and waits for the reply without a time limit.
    pub async fn call(&self, command: &Cmd) -> RedisResult<Value> {
        let slot = self.slot();
        let connection = self.connection(&slot).await?;
        let mut redis = MultiplexedConnection::clone(&connection);
        let reply = tokio::select! {
            biased;
            reply = redis.send_packed_command(command) => reply,
            () = self.replaced(&slot, &connection) => {
                Err(io::Error::from(io::ErrorKind::BrokenPipe).into())
            }
        };
        if reply.as_ref().is_err_and(RedisError::is_unrecoverable_error) {
            // Remove only the broken connection, because another task may already have opened a new
            // one.
            let mut slot = slot.lock().await;
            slot.open.take_if(|open| Arc::ptr_eq(open, &connection));
        }
        reply?.extract_error()
    }

    /// Waits until a silent connection has been replaced, for example because a firewall drops its
    /// packets. A server that hangs accepts no new connection, so the client keeps the old one.
    async fn replaced(&self, slot: &Mutex<Slot>, silent: &Arc<MultiplexedConnection>) {
        loop {
            tokio::time::sleep(MAX_SILENCE).await;
            let is_current =
                |slot: &Slot| slot.open.as_ref().is_some_and(|it| Arc::ptr_eq(it, silent));
            {
                let mut slot = slot.lock().await;
                if !is_current(&slot) {
                    return;
                }
                if slot.next_probe.is_some_and(|next| !next.is_over()) {
                    continue;
                }
                slot.next_probe = Some(BootTime::now() + PROBE_PAUSE);
            }
            if let Ok(open) = connect(&self.server, AsyncConnectionConfig::new()).await {
                let mut slot = slot.lock().await;
                if is_current(&slot) {
                    slot.open = Some(Arc::new(open));
                }
                return;
            }
        }
    }
}
