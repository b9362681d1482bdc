//! The settings of the engine.

use crate::failover::threat::Threat;
use crate::time::Millis;

/// The longest lease that waits for no replica by default. It is the default ttl of the packages.
const USUAL_LEASE: Millis = Millis::new(30_000);

/// The settings that an operator can change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// The number of waiting connections at which the server starts to refuse new requests that use
    /// BLOCK.
    pub max_waiters: usize,
    /// The maximum number of waiting connections. An owner that repeats its request can exceed
    /// `max_waiters`, but not `max_connections`.
    pub max_connections: usize,
    /// The maximum number of waiters that keep their queue position without a connection.
    pub max_queued: usize,
    /// Whether a request that would cause a deadlock is refused.
    pub deadlock_check: bool,
    /// Whether the queue positions of new waiters are sent to replicas and written to files.
    pub replicate_queue: bool,
    /// `redislock.quarantine`: whether a new master waits for `max_ttl`, so that no lease waits for a
    /// replica. So does a master that starts without a lease file.
    pub timed_quarantine: bool,
    /// Whether the server keeps no files, forgets no holds, and has no rules of succession.
    pub allow_second_holder: bool,
    /// Whether a client hears of a grant only after a replica has received the grant.
    pub confirm_grants: bool,
    /// Why the server cannot keep the promise of `confirm_grants`. It is `None` if they are off.
    pub threat: Option<Threat>,
    /// Whether the server grants no more locks, so that an operator can remove the module.
    pub retire: bool,
    /// The longest lease that a client can request.
    pub max_ttl: Millis,
    /// Whether the server is part of a cluster.
    pub is_cluster: bool,
}

impl Settings {
    /// Returns whether `redislock.quarantine` is in effect.
    pub fn has_timed_quarantine(&self) -> bool {
        self.timed_quarantine && !self.allow_second_holder
    }

    /// Returns whether a new master waits, and one that may have been replaced stops.
    #[inline]
    pub(crate) fn has_pause(&self) -> bool {
        !self.allow_second_holder && (!self.confirm_grants || self.timed_quarantine)
    }

    /// Returns the longest lease, with its cooldown, that a new master waits out.
    #[inline]
    pub fn longest_unconfirmed(&self) -> Millis {
        if self.timed_quarantine { self.max_ttl } else { self.max_ttl.min(USUAL_LEASE) }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            max_waiters: 10_000,
            max_connections: usize::MAX,
            max_queued: 1_000_000,
            deadlock_check: true,
            replicate_queue: false,
            timed_quarantine: false,
            allow_second_holder: false,
            confirm_grants: false,
            threat: None,
            retire: false,
            max_ttl: Millis::new(24 * 3_600_000),
            is_cluster: false,
        }
    }
}
