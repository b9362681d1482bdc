//! The requests and holds of a client, by owner.

use crate::mutex::lock;
use crate::owner::Owner;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use tokio::sync::{Notify, Semaphore};

#[derive(Default)]
pub(crate) struct Roster(Mutex<HashMap<Vec<u8>, Vec<Arc<Entry>>>>);

struct Entry {
    keys: Vec<Vec<u8>>,
    bell: Notify,
    /// Has no permits, and is closed when the member is dropped.
    ended: Semaphore,
}

/// A request, and the hold that follows it.
pub(crate) struct Member {
    roster: Arc<Roster>,
    owner: Owner,
    entry: Arc<Entry>,
}

impl Roster {
    pub fn join(self: &Arc<Self>, owner: &Owner, keys: &[Vec<u8>]) -> Member {
        let entry = Entry { keys: keys.to_vec(), bell: Notify::new(), ended: Semaphore::new(0) };
        let entry = Arc::new(entry);
        lock(&self.0).entry(owner.as_str().into()).or_default().push(Arc::clone(&entry));
        Member { roster: Arc::clone(self), owner: owner.clone(), entry }
    }

    /// Tells an owner to ask the server again.
    pub fn wake(&self, owner: &[u8]) {
        lock(&self.0).get(owner).into_iter().flatten().for_each(|entry| entry.bell.notify_one());
    }
}

impl Member {
    /// Waits until the server has named the owner since the last call.
    pub async fn woken(&self) {
        self.entry.bell.notified().await;
    }

    /// Waits until the owner has no earlier request or hold for one of the keys. The server would
    /// give both the same hold.
    pub async fn admitted(&self) {
        while let Some(rival) = self.rival() {
            let _ = rival.ended.acquire().await;
        }
    }

    fn rival(&self) -> Option<Arc<Entry>> {
        let all = lock(&self.roster.0);
        let entries = all.get(self.owner.as_str().as_bytes())?.iter();
        let earlier = entries.take_while(|entry| !Arc::ptr_eq(entry, &self.entry));
        earlier.filter(|it| it.keys.iter().any(|key| self.entry.keys.contains(key))).last().cloned()
    }
}

impl Drop for Member {
    fn drop(&mut self) {
        let (mut all, owner) = (lock(&self.roster.0), self.owner.as_str().as_bytes());
        if let Some(entries) = all.get_mut(owner) {
            entries.retain(|entry| !Arc::ptr_eq(entry, &self.entry));
            if entries.is_empty() {
                all.remove(owner);
            }
        }
        self.entry.ended.close();
    }
}
