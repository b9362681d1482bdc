//! Rule 8: a member of a group keeps `redislock.confirm-grants` across a start without that line.
//! Otherwise the server would forget its notes, and could grant a lock that is still held.

use crate::server::api::{Level, log};
use crate::server::global::Global;
use redis_lock_core::{Cause, Refusal};

/// Where the value of the setting comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// The server is a member of a group, and has not found the line yet.
    Undecided,
    /// redis.conf, its default, or CONFIG SET.
    Operator,
    /// The line is missing, and the setting is on because `redislock.complete` has named a group.
    Group,
}

static ORIGIN: Global<Origin> = Global::new(Origin::Operator);

const CURE: &str = "redislock.confirm-grants is on, because this server has been in a group. If it \
                    now runs alone, set it to no";

pub fn origin() -> Origin {
    ORIGIN.with(|origin| *origin)
}

pub fn set_origin(new: Origin) {
    ORIGIN.with(|origin| *origin = new);
}

fn is_inherited() -> bool {
    origin() == Origin::Group
}

/// Logs whether a server that was a member of a group before its start still is one.
pub fn log_decision(is_on: bool) {
    if is_inherited() {
        let text = "redislock.confirm-grants is not set, but stays on, because this server \
                    belongs to a group. Set it to yes or no in redis.conf";
        log(Level::Warning, text);
    } else if is_on {
        log(Level::Notice, "redislock.confirm-grants is yes, so this server stays in its group");
    } else {
        let text = "redislock.confirm-grants is no, so this server leaves its group. As a master, \
                    it can grant locks that clients still hold";
        log(Level::Warning, text);
    }
}

/// Returns the text of a refusal. If an inherited setting has caused the refusal, the text names
/// the cure, because redis.conf shows no cause.
pub fn explain(refusal: &Refusal) -> String {
    match refusal {
        // Clients read the delay at the end of this error.
        Refusal::Quarantine(it) if is_inherited() && matches!(it.cause, Cause::Doubt(_)) => {
            format!("QUARANTINE {CURE}. For now, {it}")
        }
        Refusal::Unconfirmed(_) | Refusal::CannotWait if is_inherited() => {
            format!("{refusal}. {CURE}")
        }
        _ => refusal.to_string(),
    }
}
