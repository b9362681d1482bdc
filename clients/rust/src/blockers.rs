//! The connections for requests with BLOCK. No other command uses or awaits them.

use crate::clock::BootTime;
use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::lazy::LazyConnection;
use crate::mutex::lock;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::runtime::{self, Handle};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limit for one client, over all masters and runtimes.
const MAX_BLOCKERS: usize = 8;
/// The pause after a connection has failed to open. A full server must not get a try at each turn.
const BLOCKER_PAUSE: Duration = Duration::from_secs(10);

/// The pool of a client's blockers.
pub(crate) struct Blockers {
    all: Mutex<Vec<Arc<Blocker>>>,
    /// Has a permit for each further blocker that the limit allows.
    room: Arc<Semaphore>,
}

/// One connection for blocked requests. It is taken while a waiter has a reference to it, so even a
/// waiter whose future is dropped gives it back.
pub(crate) struct Blocker {
    /// Only this runtime may use the connection, because an idle runtime reads no replies.
    runtime: runtime::Id,
    endpoint: Arc<Endpoint>,
    lazy: Arc<LazyConnection>,
    added: BootTime,
    /// A blocker that has left the pool counts until its waiter drops it.
    _permit: OwnedSemaphorePermit,
}

impl Blockers {
    pub fn new() -> Self {
        Self { all: Mutex::new(Vec::new()), room: Arc::new(Semaphore::new(MAX_BLOCKERS)) }
    }

    /// Opens the first connection to a master in the background.
    pub fn prepare(self: &Arc<Self>, endpoint: &Arc<Endpoint>) {
        let mut all = self.sweep();
        let first = all.iter().find(|blocker| blocker.leads_to(endpoint)).cloned();
        if let Some(blocker) = first.or_else(|| self.add(&mut all, endpoint)) {
            blocker.lazy.prepare(endpoint, BLOCKER_PAUSE);
        }
    }

    /// Takes a blocker for one request, unless all are taken. It prefers one that is open.
    pub fn take(self: &Arc<Self>, endpoint: &Arc<Endpoint>) -> Option<Arc<Blocker>> {
        let mut all = self.sweep();
        let fitting =
            || all.iter().filter(|blocker| is_free(blocker) && blocker.leads_to(endpoint));
        let open = fitting().find(|blocker| blocker.lazy.usable(endpoint).is_some());
        if let Some(blocker) = open.or_else(|| fitting().next()) {
            return Some(Arc::clone(blocker));
        }
        // Connections to other masters, and those of ended runtimes, must not fill the pool for good.
        if self.room.available_permits() == 0 {
            let unused = all.iter().position(is_free)?;
            all.remove(unused);
        }
        self.add(&mut all, endpoint)
    }

    fn add(
        self: &Arc<Self>,
        all: &mut Vec<Arc<Blocker>>,
        endpoint: &Arc<Endpoint>,
    ) -> Option<Arc<Blocker>> {
        let permit = Arc::clone(&self.room).try_acquire_owned().ok()?;
        let blocker = Arc::new(Blocker {
            runtime: Handle::current().id(),
            endpoint: Arc::clone(endpoint),
            lazy: Arc::default(),
            added: BootTime::now(),
            _permit: permit,
        });
        all.push(Arc::clone(&blocker));
        let (pool, added) = (Arc::downgrade(self), Arc::downgrade(&blocker));
        tokio::spawn(async move {
            while added.strong_count() > 0 {
                tokio::time::sleep(Duration::from_secs(1)).await;
                let Some(pool) = pool.upgrade() else { return };
                drop(pool.sweep());
            }
        });
        Some(blocker)
    }

    /// Closes the idle blockers, because a proxy may have forgotten them. Returns the others.
    fn sweep(&self) -> MutexGuard<'_, Vec<Arc<Blocker>>> {
        let is_idle = |blocker: &Blocker| match blocker.lazy.latest() {
            Some(connection) => connection.is_idle(),
            None => (blocker.added + BLOCKER_PAUSE).is_over(),
        };
        let mut all = lock(&self.all);
        all.retain(|blocker| !(is_free(blocker) && is_idle(blocker)));
        all
    }

    /// Closes the connection of a blocker as soon as its waiter has dropped it.
    pub fn remove(&self, blocker: &Arc<Blocker>) {
        lock(&self.all).retain(|other| !Arc::ptr_eq(other, blocker));
    }

    /// Closes each connection to a master as soon as no request waits on it.
    pub fn disconnect(&self, endpoint: &Arc<Endpoint>) {
        lock(&self.all).retain(|blocker| !Arc::ptr_eq(&blocker.endpoint, endpoint));
    }
}

impl Blocker {
    /// Waits until the connection is open. Returns `None` if it cannot be had.
    pub async fn connection(&self) -> Option<Arc<Connection>> {
        self.lazy.connect(&self.endpoint, BLOCKER_PAUSE).await.ok()
    }

    fn leads_to(&self, endpoint: &Arc<Endpoint>) -> bool {
        Arc::ptr_eq(&self.endpoint, endpoint) && self.runtime == Handle::current().id()
    }
}

/// Returns whether only the pool has a reference. The caller must have the mutex of the pool.
fn is_free(blocker: &Arc<Blocker>) -> bool {
    Arc::strong_count(blocker) == 1
}
