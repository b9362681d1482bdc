//! Why the engine refuses a request, and the error that the client gets. The first word of an error is
//! stable, so clients can match on it.

use crate::containers::bytes::Bytes;
use crate::failover::confirm::Confirmations;
use crate::failover::quarantine::Quarantine;
use crate::failover::threat::Threat;
use crate::locks::token::Token;
use crate::time::Millis;
use thiserror::Error;

/// Why a request was refused.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// The wait queues are full.
    #[error("QUEUEFULL too many clients wait: see redislock.max-waiters and redislock.max-queued")]
    QueueFull,
    /// The server may not know all locks.
    #[error("QUARANTINE {0}")]
    Quarantine(Quarantine),
    /// Each owner in this list would wait for the next one, and the last owner for the first.
    #[error("DEADLOCK these owners would wait for each other{}", list_waits(.0))]
    Deadlock(Vec<WaitsFor>),
    /// The owner already holds the lock, or waits for it, in another mode.
    #[error("ERR this owner holds the lock or waits for it in another mode: release it first")]
    OtherMode,
    /// The owner already holds or waits for a different set of keys that overlaps the requested
    /// set.
    #[error("ERR this owner holds or awaits only some of these keys: release them first")]
    SomeKeys,
    /// The requested token exceeds this limit.
    #[error("ERR RAISE accepts at most {}: one hour ahead of the server's clock", .0.get())]
    RaiseTooFar(Token),
    /// The hold is not exclusive.
    #[error("ERR RAISE needs an exclusive hold")]
    RaiseShared,
    /// The owner has no live hold with this token.
    #[error("STALE this owner has no live hold with the token {}", .0.get())]
    Stale(Token),
    /// The server grants no more locks.
    #[error("RETIRED this server grants no more locks: redislock.retire is yes")]
    Retired,
    /// The server cannot write its lease file.
    #[error(
        "MISCONF redislock cannot write its lease file, so a restart could give this lock a second \
         holder. Give the server a writable dir with free space, or set \
         redislock.allow-second-holder yes. The server log names the cause"
    )]
    NoLeaseFile,
    /// The server cannot keep the promise of confirmed grants.
    #[error("MISCONF redislock.confirm-grants cannot keep its promise: {}. {}", .0.verdict, .0.cure)]
    Threat(Threat),
    /// The lease file has failed while it got a change that may have weakened the hold.
    #[error("UNBLOCKED the change has not reached the lease file: repeat the request")]
    Unstored,
    /// No tokens are left.
    #[error("ERR no fencing tokens are left: the clock of a server was far in the future")]
    NoTokens,
    /// No replica has confirmed the change in time.
    #[error("{} in time: {}", .0.failure(), .0)]
    Unconfirmed(Unconfirmed),
    /// The request has no connection that can wait for a confirmation.
    #[error(
        "ERR redislock.confirm-grants waits for a replica, which is impossible in a transaction, \
         a script or a module"
    )]
    CannotWait,
    /// The same, for a lease above this length without confirmed grants.
    #[error(
        "ERR a lease above {} ms waits for the replicas, which is impossible in a transaction, a \
         script or a module: send it by itself, shorten it, or set redislock.quarantine yes",
        .0.get()
    )]
    LongLeaseCannotWait(Millis),
    /// The lock is not available on this server.
    #[error(transparent)]
    Unavailable(Unavailable),
}

/// Why the lock of a key is not available on this server.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Unavailable {
    /// The key holds a value of another type.
    #[error("WRONGTYPE Operation against a key holding the wrong kind of value")]
    WrongType,
    /// The cluster slot of the key belongs to another server.
    #[error("TRYAGAIN the slot of this key has moved to another server")]
    Moved,
    /// The server has become a replica.
    #[error(
        "UNBLOCKED force unblock from blocking operation, instance state changed \
         (master -> replica?)"
    )]
    Demoted,
}

/// The state that the owner may assume after a request that no replica has confirmed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Unconfirmed {
    /// After ACQUIRE.
    #[error("you do not hold it, unless an earlier request has given it to you")]
    Grant,
    /// After EXTEND.
    #[error("the old lease still counts")]
    Lease,
    /// After EXTEND with EXACT.
    #[error("the shorter of the old and the new lease counts")]
    ExactLease,
    /// After RAISE.
    #[error(
        "the old lease still counts, but the token may have risen: repeat the request to learn it"
    )]
    Token,
    /// After CHANGE.
    #[error(
        "the weaker mode counts, and the token may have changed: repeat the request to learn it"
    )]
    Mode,
    /// After RELEASE.
    #[error("repeat it, or the key may stay locked until the lease ends")]
    Release,
    /// After COMMIT, which has asked for this number of replicas.
    #[error("its commands may have run, so do not simply repeat them")]
    Commit(Confirmations),
}

impl Unconfirmed {
    /// An unconfirmed RELEASE gets UNBLOCKED, which tells clients that the command may have run.
    /// After NOREPLICAS, a client would repeat the RELEASE, get 0, and conclude that it had lost
    /// the lock. The same holds for COMMIT, whose commands would run twice.
    fn failure(self) -> &'static str {
        match self {
            Self::Release => "UNBLOCKED no replica has confirmed the release",
            Self::Commit(_) => "UNBLOCKED too few replicas have confirmed the commit",
            _ => "NOREPLICAS no replica has confirmed the change",
        }
    }
}

/// One wait of a deadlock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WaitsFor {
    /// The owner that waits.
    pub owner: Bytes,
    /// The database of the key.
    pub db: u32,
    /// The key that the owner waits for.
    pub key: Bytes,
}

fn list_waits(cycle: &[WaitsFor]) -> String {
    let mut text = String::new();
    for WaitsFor { owner, key, .. } in cycle {
        text += if text.is_empty() { ": " } else { ", " };
        text += &format!("'{}' waits for '{}'", owner.escape_ascii(), key.escape_ascii());
    }
    text
}
