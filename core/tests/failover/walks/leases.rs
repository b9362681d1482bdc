//! Whether a replica that has caught up keeps each key locked for as long as an owner counts on it.
//!
//! A short lease on a replica gives two holders only after a failover and a request at the right
//! moments. A walk rarely takes all those steps, so it checks the lease itself.

use super::clients::Claim;
use super::group::{Group, Link};
use redis_lock_core::{CONTESTED, Hold};

impl Group {
    /// Describes a claim that outlasts its hold on a replica that must know all leases.
    pub fn short_lease(&self) -> Option<String> {
        for id in (0..3).filter(|id| self.must_know_all(*id)) {
            for claim in &self.clients.claims {
                for key in &claim.keys {
                    let end_ms = self.end_of_hold_ms(id, claim, *key);
                    if end_ms < claim.until_ms {
                        return Some(format!("{id} frees key {key} at {end_ms} ms: {claim:?}"));
                    }
                }
            }
        }
        None
    }

    /// Returns whether a replica has each change of a master that has neither doubt nor notes.
    fn must_know_all(&self, id: usize) -> bool {
        let node = &self.nodes[id];
        let Some(master) = node.master.filter(|it| self.is_master(*it)) else { return false };
        let master = &self.nodes[master];
        matches!(node.link, Link::Up)
            && node.offset() == master.offset()
            && master.server.engine.recovery().knows_all()
    }

    /// Returns when the hold behind a claim ends on a server, or the current time if there is none.
    fn end_of_hold_ms(&self, id: usize, claim: &Claim, key: usize) -> u64 {
        let server = &self.nodes[id].server;
        let owner = &self.plan.mix.owners[claim.owner];
        let lock =
            server.at(0, &self.plan.mix.keys[key]).lock.and_then(|it| server.engine.lock(it));
        // A contested hold stands for the holds of any owners.
        let is_meant = |hold: &&Hold| *hold.owner == **owner || *hold.owner == *CONTESTED;
        let holds = lock.iter().flat_map(|it| it.holds.iter()).filter(is_meant);
        let left_ms = holds.map(|it| self.now(id).boot.until(it.until).get()).max();
        self.ms + left_ms.unwrap_or(0)
    }
}
