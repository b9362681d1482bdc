//! The releases of dropped guards. They run in other tasks, so a later request can overtake them.

use crate::mutex::lock;
use std::collections::HashMap;
use std::sync::{Arc, Mutex, Weak};
use tokio::sync::OwnedMutexGuard;

/// Stays locked from the grant until the release has ended.
pub(crate) type Gate = tokio::sync::Mutex<()>;
/// Dropping this value opens the gate.
pub(crate) type ClosedGate = OwnedMutexGuard<()>;

/// For each key, the gate of the guard that was dropped last.
#[derive(Default)]
pub(crate) struct Leaving(Mutex<HashMap<Vec<u8>, Weak<Gate>>>);

impl Leaving {
    pub fn add(&self, keys: &[Vec<u8>], gate: &Weak<Gate>) {
        let mut all = lock(&self.0);
        // An entry stays in the map after its release has ended. Remove such entries when the new
        // keys might exceed the capacity. Then reserve room for as many entries again as remain, so
        // that this scan of the whole map stays rare.
        if all.len() + keys.len() > all.capacity() {
            all.retain(|_, gate| gate.strong_count() > 0);
            let used = all.len();
            all.reserve(used);
        }
        all.extend(keys.iter().map(|key| (key.clone(), Weak::clone(gate))));
    }

    /// Returns the gates of the releases that are under way for these keys.
    pub fn of(&self, keys: &[Vec<u8>]) -> Vec<Arc<Gate>> {
        let all = lock(&self.0);
        keys.iter().filter_map(|key| all.get(key)?.upgrade()).collect()
    }
}
