//! Wakes the holders of a key when the server reports that the key has changed (`CLIENT TRACKING`).

use crate::mutex::lock;
use redis::Value;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;

/// The alarms of all holds of a client.
#[derive(Default)]
pub(crate) struct Alarms(Mutex<HashMap<Vec<u8>, Vec<Arc<Notify>>>>);

/// The alarm of one hold.
pub(crate) struct Alarm {
    all: Arc<Alarms>,
    keys: Vec<Vec<u8>>,
    bell: Arc<Notify>,
}

impl Alarms {
    pub fn set(self: &Arc<Self>, keys: &[Vec<u8>]) -> Alarm {
        let bell = Arc::default();
        for key in keys {
            lock(&self.0).entry(key.clone()).or_default().push(Arc::clone(&bell));
        }
        Alarm { all: Arc::clone(self), keys: keys.to_vec(), bell }
    }

    /// Handles an `invalidate` message. After FLUSHALL, the message names no keys.
    pub fn ring(&self, message: &[Value]) {
        let all = lock(&self.0);
        let [Value::Array(keys)] = message else {
            return all.values().flatten().for_each(|bell| bell.notify_one());
        };
        for key in keys {
            if let Value::BulkString(key) = key {
                all.get(key).into_iter().flatten().for_each(|bell| bell.notify_one());
            }
        }
    }
}

impl Alarm {
    /// Waits until one of the keys has changed since the last call.
    pub async fn rung(&self) {
        self.bell.notified().await;
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        let mut all = lock(&self.all.0);
        for key in &self.keys {
            let Some(bells) = all.get_mut(key) else { continue };
            bells.retain(|bell| !Arc::ptr_eq(bell, &self.bell));
            if bells.is_empty() {
                all.remove(key);
            }
        }
    }
}
