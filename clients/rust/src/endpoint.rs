//! The address of one server, and the means to connect to it.
//!
//! A `Master` owns its connections, and they need this to open. It is a type of its own, so that
//! their modules need not import `Master` in turn.

use crate::clock::{BootTime, sleep_awake};
use crate::connection::{Connection, MAX_LOOKUP_SILENCE};
use crate::error::Error;
use crate::mutex::lock;
use crate::opener::Opener;
use redis::{ConnectionInfo, Value};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use tokio::time::{sleep, timeout};

pub(crate) struct Endpoint {
    /// The address, with the login and the settings of a connection.
    pub server: ConnectionInfo,
    /// The address as text, for errors and comparisons.
    pub address: String,
    /// All endpoints of a client share it.
    pub opener: Arc<Opener>,
    has_connected: AtomicBool,
    next_short_try: Mutex<BootTime>,
}

impl Endpoint {
    pub fn new(server: ConnectionInfo, opener: &Arc<Opener>) -> Arc<Self> {
        Arc::new(Self {
            address: server.addr().to_string(),
            server,
            opener: Arc::clone(opener),
            has_connected: AtomicBool::new(false),
            next_short_try: Mutex::new(BootTime::now()),
        })
    }

    /// Connects. The function `receive` gets the messages of subscriptions.
    ///
    /// The first try gets the whole timeout. Short tries run beside it, because the address may
    /// meanwhile lead from a frozen master to its successor.
    pub async fn open(
        &self,
        receive: impl Fn(&[Value]) + Clone + Send + Sync + 'static,
    ) -> Result<Connection, Error> {
        let limit = self.opener.timeout();
        let end = BootTime::now() + limit;
        let try_once = || self.opener.try_once(&self.server, receive.clone());
        let further = async {
            sleep(MAX_LOOKUP_SILENCE).await;
            loop {
                if !self.claim_short_try() {
                    sleep(MAX_LOOKUP_SILENCE / 20).await;
                } else if let Ok(Ok(connection)) = timeout(MAX_LOOKUP_SILENCE, try_once()).await {
                    *lock(&self.next_short_try) = BootTime::now();
                    return connection;
                }
            }
        };
        tokio::select! {
            biased;
            opened = try_once() => opened,
            connection = further => Ok(connection),
            () = sleep_awake(|| end) => Err(Error::no_reply(&self.address, limit).while_opening()),
        }
    }

    /// While short tries fail, all openings together get one a second.
    fn claim_short_try(&self) -> bool {
        let mut next = lock(&self.next_short_try);
        let is_due = next.is_over();
        if is_due {
            *next = BootTime::now() + MAX_LOOKUP_SILENCE;
        }
        is_due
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
