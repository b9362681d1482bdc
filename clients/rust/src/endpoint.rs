//! The address of one server, and the means to connect to it.
//!
//! A `Master` owns its connections, and they need this to open. It is a type of its own, so that
//! their modules need not import `Master` in turn.

use crate::opener::Opener;
use redis::ConnectionInfo;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) struct Endpoint {
    /// The address, with the login and the settings of a connection.
    pub server: ConnectionInfo,
    /// The address as text, for errors and comparisons.
    pub address: String,
    /// All endpoints of a client share it.
    pub opener: Arc<Opener>,
    has_connected: AtomicBool,
}

impl Endpoint {
    pub fn new(server: ConnectionInfo, opener: &Arc<Opener>) -> Arc<Self> {
        Arc::new(Self {
            address: server.addr().to_string(),
            server,
            opener: Arc::clone(opener),
            has_connected: AtomicBool::new(false),
        })
    }

    /// Returns whether a connection has ever been opened. Until one endpoint has had one, the address
    /// may be wrong, so a wait ends at a refused connection. Afterwards, that counts as an outage.
    pub fn has_connected(&self) -> bool {
        self.has_connected.load(Ordering::Relaxed)
    }

    pub fn set_connected(&self) {
        self.has_connected.store(true, Ordering::Relaxed);
    }
}
