//! The slots of a cluster node.

use crate::server::Server;
use redis_lock_client::redis::cluster_routing::Slot;
use redis_lock_client::redis::cmd;

#[derive(Default)]
pub struct Slots {
    served: Vec<u16>,
    /// The slots that the node migrates or imports key by key.
    pub open: Vec<u16>,
}

impl Slots {
    /// Returns `None` outside a cluster, or if CLUSTER NODES is forbidden.
    pub fn of(server: &mut Server) -> Option<Self> {
        let nodes: String = server.call(cmd("CLUSTER").arg("NODES")).ok()?;
        let own = nodes.lines().find(|line| line.contains(" myself,"))?;
        let mut slots = Self::default();
        // The words look like `7`, `0-99`, `[42->-ID]` or `[42-<-ID]`.
        for word in own.split_whitespace().skip(8) {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            match first.strip_prefix('[') {
                Some(open) => slots.open.push(open.parse().ok()?),
                None => slots.served.extend(first.parse::<u16>().ok()?..=last.parse().ok()?),
            }
        }
        Some(slots)
    }
}

/// Returns a key that this cluster master serves. It redirects the new keys of an open slot.
pub fn own_key(server: &mut Server) -> Option<String> {
    let Slots { served, open } = Slots::of(server)?;
    let slot = Slot::new(served.into_iter().find(|slot| !open.contains(slot))?)?;
    (0..200_000).map(|number| number.to_string()).find(|key| Slot::for_key(key) == slot)
}
