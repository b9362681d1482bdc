//! Rule 8: a member of a group keeps `redislock.confirm-grants` across a start without that line.
//! Otherwise the server would forget its notes, and could grant a lock that is still held.

use crate::server::api::{Level, log};
use crate::server::global::Global;
use redis_lock_core::{Cause, Refusal};

/// Whether the setting is on only because `redislock.complete` has named a group.
static IS_INHERITED: Global<bool> = Global::new(false);

const CURE: &str = "redislock.confirm-grants is on, because this server has been in a group. If it \
                    now runs alone, set it to no";

/// Switches between an inherited setting, and one that an operator has chosen.
pub fn set(is_inherited: bool) {
    IS_INHERITED.with(|value| *value = is_inherited);
}

fn is_inherited() -> bool {
    IS_INHERITED.with(|value| *value)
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
