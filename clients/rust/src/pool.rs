//! Keeps the connections of a client: idle ones for requests that may block, and one for each server
//! that all holds share.

use crate::alarms::Alarms;
use crate::clock::BootTime;
use crate::connection::Connection;
use crate::error::Error;
use crate::mutex::lock;
use redis::ConnectionInfo;
use std::collections::HashMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::runtime::{Handle, Id};

/// The maximum number of idle connections that a client keeps open.
const MAX_IDLE: usize = 16;
/// The number of shared connections above which the client forgets them, because most of their
/// runtimes have ended. Holds keep the connections that they use.
const MAX_SHARED: usize = 100;

/// The result of the latest attempt to open a shared connection, and when the attempt ended.
type Shared = Arc<tokio::sync::Mutex<Option<(BootTime, Result<Connection, Error>)>>>;

#[derive(Default)]
pub(crate) struct Pool {
    idle: Mutex<Vec<Connection>>,
    shared: Mutex<HashMap<(String, Id), Shared>>,
    pub alarms: Arc<Alarms>,
    has_connected: AtomicBool,
}

impl Pool {
    /// Returns whether a connection has ever been opened.
    pub fn has_connected(&self) -> bool {
        self.has_connected.load(Ordering::Relaxed)
    }

    /// Returns an idle connection to the server, or opens a new one.
    pub async fn lend(&self, server: &ConnectionInfo) -> Result<Connection, Error> {
        loop {
            let unused = {
                let mut idle = lock(&self.idle);
                // A connection stops working when the tokio runtime that opened it shuts down.
                let runtime = Handle::current().id();
                let at = idle
                    .iter()
                    .rposition(|it| it.server.addr() == server.addr() && it.runtime == runtime);
                at.map(|at| idle.remove(at))
            };
            let Some(connection) = unused else {
                // The future of `Connection::open` is large, so it is stored on the heap.
                let opened = Box::pin(Connection::open(server, Arc::clone(&self.alarms))).await?;
                self.has_connected.store(true, Ordering::Relaxed);
                return Ok(opened);
            };
            if connection.is_open() {
                return Ok(connection);
            }
        }
    }

    /// Returns the connection that all holds on this server share.
    async fn share(&self, server: &ConnectionInfo) -> Result<Connection, Error> {
        let asked = BootTime::now();
        let shared = self.shared(server, Handle::current().id());
        let mut latest = shared.lock().await;
        match &*latest {
            Some((_, Ok(connection))) if connection.is_open() => Ok(connection.clone()),
            // Another task has tried to connect while this task waited for the mutex.
            Some((ended, Err(error))) if *ended >= asked => Err(error.clone()),
            _ => {
                let mut opened = self.lend(server).await;
                opened.iter_mut().for_each(|connection| connection.is_shared = true);
                latest.insert((BootTime::now(), opened)).1.clone()
            }
        }
    }

    /// Returns the shared connection to the server, or a connection for the caller alone.
    pub async fn get(&self, server: &ConnectionInfo, is_shared: bool) -> Result<Connection, Error> {
        if is_shared { self.share(server).await } else { self.lend(server).await }
    }

    fn shared(&self, server: &ConnectionInfo, runtime: Id) -> Shared {
        let mut shared = lock(&self.shared);
        if shared.len() > MAX_SHARED {
            shared.clear();
        }
        Arc::clone(shared.entry((server.addr().to_string(), runtime)).or_default())
    }

    /// Keeps the connection for the next request.
    pub fn give_back(&self, mut connection: Connection) {
        if connection.is_open() && !connection.is_shared {
            connection.asking = false;
            let mut idle = lock(&self.idle);
            // Close the oldest idle connection, because its server may have been replaced.
            if idle.len() == MAX_IDLE {
                idle.remove(0);
            }
            idle.push(connection);
        }
    }

    /// Closes a broken connection, and all idle connections to the same server, because they are
    /// probably broken too.
    pub fn close(&self, broken: Connection) {
        lock(&self.idle).retain(|it| it.server.addr() != broken.server.addr());
        if let Ok(mut latest) = self.shared(&broken.server, broken.runtime).try_lock() {
            latest.take_if(|(_, shared)| shared.as_ref().is_ok_and(|it| it.is_clone_of(&broken)));
        }
    }
}
