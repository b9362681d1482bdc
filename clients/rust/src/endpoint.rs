//! What a new connection needs to know of its server.

use crate::opener::Opener;
use redis::ConnectionInfo;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(crate) struct Endpoint {
    pub server: ConnectionInfo,
    pub address: String,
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

    /// Returns whether a connection has ever been opened.
    pub fn has_connected(&self) -> bool {
        self.has_connected.load(Ordering::Relaxed)
    }

    pub fn set_connected(&self) {
        self.has_connected.store(true, Ordering::Relaxed);
    }
}
