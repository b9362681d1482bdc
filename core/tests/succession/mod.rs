//! Failovers with default settings. Real engines run as a master and its replicas, and get only what
//! a server would see of its replicas and witnesses.
//!
//! | file | content |
//! |---|---|
//! | `group` | the servers and their replication |
//! | `witnesses` | the sentinels, or the other masters of a cluster |
//! | `clients` | owners that use any server that claims to be a master, and check the promises |
//! | `histories` | random failovers, and a control for each rule |
//! | `scenes` | single events, and the stops that they may cause |

mod clients;
mod group;
mod histories;
mod scenes;
mod witnesses;

/// A rule that a control takes away, by hiding a fact from the engine or by lying to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// A promoted replica waits.
    Pause,
    /// Meanwhile, it extends no lease that the old master may still give away.
    Renewal,
    /// Commits and long leases wait for the replicas.
    Confirmation,
    /// A master without evidence stops.
    Evidence,
    /// Only a sentinel on an old connection vouches.
    OldConnection,
    /// A late replica counts until the witnesses have vouched.
    Drop,
    /// The old master compares its offset with that of its successor.
    Offset,
    /// A master remembers its witnesses across a restart.
    Restart,
    /// A replica remembers its goodbye across a restart.
    Goodbye,
}
