//! The connections for requests with BLOCK. No other command uses or awaits them.

use crate::connection::Connection;
use crate::endpoint::Endpoint;
use crate::lazy::LazyConnection;
use crate::mutex::lock;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::runtime::{self, Handle};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// The limit for one client, over all masters and runtimes.
const MAX_CONNECTIONS: usize = 8;
/// The pause after a connection has failed to open. A full server must not get a try at each turn.
const PAUSE: Duration = Duration::from_secs(10);

pub(crate) struct BlockPool {
    places: Mutex<Vec<Arc<Place>>>,
    room: Arc<Semaphore>,
}

/// The place of one connection. It is taken while a waiter has a reference to it.
pub(crate) struct Place {
    runtime: runtime::Id,
    master: Arc<Endpoint>,
    lazy: Arc<LazyConnection>,
    /// A place that has left the pool counts until its waiter drops it.
    _permit: OwnedSemaphorePermit,
}

impl BlockPool {
    pub fn new() -> Self {
        Self { places: Mutex::new(Vec::new()), room: Arc::new(Semaphore::new(MAX_CONNECTIONS)) }
    }

    /// Opens the first connection to a master in the background.
    pub fn prepare(&self, master: &Arc<Endpoint>) {
        let mut places = lock(&self.places);
        let first = places.iter().find(|place| place.leads_to(master)).cloned();
        if let Some(place) = first.or_else(|| self.add(&mut places, master)) {
            place.lazy.prepare(master, PAUSE);
        }
    }

    /// Takes a place for one request, unless all are taken.
    pub fn take(&self, master: &Arc<Endpoint>) -> Option<Arc<Place>> {
        let mut places = lock(&self.places);
        let fitting = || places.iter().filter(|place| is_free(place) && place.leads_to(master));
        let open = fitting().find(|place| place.lazy.usable(master).is_some());
        if let Some(place) = open.or_else(|| fitting().next()) {
            return Some(Arc::clone(place));
        }
        // Connections to other masters, and those of ended runtimes, must not fill the pool for good.
        if self.room.available_permits() == 0 {
            let unused = places.iter().position(is_free)?;
            places.remove(unused);
        }
        self.add(&mut places, master)
    }

    fn add(&self, places: &mut Vec<Arc<Place>>, master: &Arc<Endpoint>) -> Option<Arc<Place>> {
        let permit = Arc::clone(&self.room).try_acquire_owned().ok()?;
        let place = Arc::new(Place {
            runtime: Handle::current().id(),
            master: Arc::clone(master),
            lazy: Arc::default(),
            _permit: permit,
        });
        places.push(Arc::clone(&place));
        Some(place)
    }

    /// Closes the connection of a place as soon as its waiter has dropped it.
    pub fn remove(&self, place: &Arc<Place>) {
        lock(&self.places).retain(|other| !Arc::ptr_eq(other, place));
    }

    /// Closes each connection to a master as soon as no request waits on it.
    pub fn disconnect(&self, master: &Arc<Endpoint>) {
        lock(&self.places).retain(|place| !Arc::ptr_eq(&place.master, master));
    }
}

impl Place {
    /// Waits until the connection is open. Returns `None` if it cannot be had.
    pub async fn connection(&self) -> Option<Arc<Connection>> {
        self.lazy.connect(&self.master, PAUSE).await.ok()
    }

    fn leads_to(&self, master: &Arc<Endpoint>) -> bool {
        Arc::ptr_eq(&self.master, master) && self.runtime == Handle::current().id()
    }
}

fn is_free(place: &Arc<Place>) -> bool {
    Arc::strong_count(place) == 1
}
