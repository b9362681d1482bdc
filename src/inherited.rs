//! Rule 8: a member of a group keeps `redislock.confirm-grants` across a start without that line.
//! Otherwise the server would forget its notes, and could grant a lock that is still held. A
//! replica without the line adopts the setting from its master, for the same reason.

use crate::server::api::{Level, log};
use crate::server::global::Global;
use redis_lock_core::{Cause, Refusal};

/// Where the value of the setting comes from.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Origin {
    /// Nobody has set it, and it is off.
    Default,
    /// redis.conf or CONFIG SET.
    Operator,
    /// Nobody has set it. It is on because `redislock.complete` has named a group.
    Group,
    /// Nobody has set it. It is on because this server's master has it.
    Master,
}

static ORIGIN: Global<Origin> = Global::new(Origin::Default);

const CURE: &str = "redislock.confirm-grants is on, because this server has been in a group. If it \
                    now runs alone, set it to no";

pub fn origin() -> Origin {
    ORIGIN.with(|origin| *origin)
}

pub fn set_origin(new: Origin) {
    ORIGIN.with(|origin| *origin = new);
}

fn is_inherited() -> bool {
    matches!(origin(), Origin::Group | Origin::Master)
}

/// Returns whether a replica switches the setting, because its master has this value.
pub fn adopt(is_on: bool) -> bool {
    let (origin, level, value) = match (origin(), is_on) {
        (Origin::Default, true) => (Origin::Master, Level::Warning, "on"),
        (Origin::Master, false) => (Origin::Default, Level::Notice, "off"),
        _ => return false,
    };
    set_origin(origin);
    log(
        level,
        &format!("redislock.confirm-grants is not set, and is now {value}, as on the master"),
    );
    true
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
