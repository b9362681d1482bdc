//! One connection, which is opened when it is first needed, and replaced when it fails.

use crate::background::Background;
use crate::clock::BootTime;
use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::error::Error;
use crate::mutex::lock;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

type Opened = Result<Arc<Connection>, Error>;

#[derive(Default)]
pub(crate) struct LazyConnection {
    state: Mutex<State>,
    opening_ended: Notify,
}

#[derive(Default)]
struct State {
    /// A silent connection stays here until it replies, or until its successor is open.
    connection: Option<Arc<Connection>>,
    /// The address, and the task that connects to it. The task outlasts impatient callers.
    opening: Option<(String, Background)>,
    outcome: Option<Outcome>,
}

/// How the latest opening has ended.
enum Outcome {
    Opened { at: BootTime },
    Failed { at: BootTime, error: Error },
}

impl LazyConnection {
    /// Returns the latest connection, even if it is silent or broken.
    pub fn latest(&self) -> Option<Arc<Connection>> {
        lock(&self.state).connection.clone()
    }

    /// Returns the connection if it leads to this endpoint, and works.
    pub fn usable(&self, endpoint: &Endpoint) -> Option<Arc<Connection>> {
        let mut state = lock(&self.state);
        let connection = state.connection.clone();
        let connection =
            connection.filter(|it| it.is_usable() && it.address == endpoint.address)?;
        // A connection that has replied after all needs no successor.
        if state.opening.take().is_some() {
            self.opening_ended.notify_waiters();
        }
        Some(connection)
    }

    /// Returns the connection, and opens it if necessary. After a failure, returns the same error
    /// until `pause` has passed.
    pub async fn connect(self: &Arc<Self>, endpoint: &Arc<Endpoint>, pause: Duration) -> Opened {
        let start = BootTime::now();
        loop {
            // This comes before the checks, so that an opening which ends during them is not missed.
            let opening_ended = self.opening_ended.notified();
            if let Some(connection) = self.usable(endpoint) {
                return Ok(connection);
            }
            if let Some(opened) = self.outcome_or_open(endpoint, start, pause) {
                return opened;
            }
            opening_ended.await;
        }
    }

    /// Works like [`Self::connect`], but does not wait for the connection.
    pub fn prepare(self: &Arc<Self>, endpoint: &Arc<Endpoint>, pause: Duration) {
        if self.usable(endpoint).is_none() {
            self.outcome_or_open(endpoint, BootTime::now(), pause);
        }
    }

    /// Returns the outcome that a caller who began at `start` has to accept. If there is none, makes
    /// sure that an opening is under way.
    fn outcome_or_open(
        self: &Arc<Self>,
        endpoint: &Arc<Endpoint>,
        start: BootTime,
        pause: Duration,
    ) -> Option<Opened> {
        let mut state = lock(&self.state);
        match &state.outcome {
            Some(Outcome::Failed { at, error }) if *at + pause > start => {
                return Some(Err(error.clone()));
            }
            // A new connection that has broken at once gives its error to the command.
            Some(Outcome::Opened { at }) if *at > start => return state.connection.clone().map(Ok),
            _ => {}
        }
        if state.opening.as_ref().is_none_or(|(address, _)| *address != endpoint.address) {
            state.opening = Some((endpoint.address.clone(), self.open(endpoint)));
        }
        None
    }

    fn open(self: &Arc<Self>, endpoint: &Arc<Endpoint>) -> Background {
        // Dropping `self` ends this task, so the task must not keep `self` alive.
        let weak_lazy = Arc::downgrade(self);
        let endpoint = Arc::clone(endpoint);
        Background::spawn(async move {
            let opened = endpoint.open(|_| {}).await;
            let Some(lazy) = weak_lazy.upgrade() else { return };
            let mut state = lock(&lazy.state);
            let own_entry = state.opening.take_if(|(address, _)| *address == endpoint.address);
            // Without this entry, a command already uses the earlier connection again.
            if own_entry.is_none() {
                return;
            }
            let at = BootTime::now();
            match opened {
                Ok(connection) => {
                    state.outcome = Some(Outcome::Opened { at });
                    endpoint.set_connected();
                    state.connection = Some(Arc::new(connection));
                }
                Err(error) => state.outcome = Some(Outcome::Failed { at, error }),
            }
            lazy.opening_ended.notify_waiters();
        })
    }
}
