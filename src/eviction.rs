//! A server with an `allkeys-*` policy can evict held locks. The module cannot prevent that. It makes
//! an eviction less likely, and warns of it.

use crate::server::api::{Flags, Level, log};
use crate::server::global::Global;
use crate::server::{Context, Key};
use crate::state;
use redis_lock_core::{BootTime, Millis};
use std::sync::atomic::{AtomicBool, Ordering};

const TIME_BETWEEN_WARNINGS: Millis = Millis::new(60_000);

const CURE: &str = "Set maxmemory-policy to noeviction, or keep the locks on another server";

/// Whether the policy is `allkeys-lfu`.
static IS_LFU: AtomicBool = AtomicBool::new(false);

static NEXT_WARNING: Global<BootTime> = Global::new(BootTime::ZERO);

/// Reads INFO, because an operator can rename CONFIG.
fn policy(ctx: Context<'_>) -> String {
    ctx.server_info(c"memory", c"maxmemory_policy").unwrap_or_default()
}

/// Reads the policy, at the start and after each CONFIG SET.
pub fn read_policy(ctx: Context<'_>) {
    IS_LFU.store(policy(ctx) == "allkeys-lfu", Ordering::Relaxed);
}

/// Returns whether the policy evicts keys without a TTL, such as locks.
pub fn policy_evicts_locks(ctx: Context<'_>) -> bool {
    policy(ctx).starts_with("allkeys")
}

/// Logs a warning if the policy can evict locks.
pub fn warn_of_policy(ctx: Context<'_>) {
    if policy_evicts_locks(ctx) {
        let text = "maxmemory-policy can evict held locks, which can then get a second holder";
        log(Level::Warning, &format!("{text}. {CURE}"));
    }
}

/// Makes `allkeys-lfu` prefer other keys to this lock. It would evict a new and idle key first.
pub fn protect(key: &Key<'_>) {
    if IS_LFU.load(Ordering::Relaxed) {
        key.set_frequency(u8::MAX);
    }
}

/// Logs a warning if the server is probably evicting the lock whose key it removes now.
///
/// The server does not tell a data type why it removes a key. A keyspace event would say so, but a
/// subscription slows down each eviction of other data. The server evicts while it is above its
/// limit, and is usually below that limit when it runs a client's DEL.
pub fn on_removal() {
    let flags = Flags::of_server();
    if !flags.can_evict() || !flags.is_out_of_memory() || flags.is_loading() {
        return;
    }
    if NEXT_WARNING.with(|next| take_turn(next, state::boot_now())) {
        let text = "a held lock was probably evicted, and can get a second holder";
        log(Level::Warning, &format!("{text}. {CURE}. This warning comes at most once a minute"));
    }
}

/// Returns whether a warning is due, and then postpones the next one.
fn take_turn(next: &mut BootTime, now: BootTime) -> bool {
    let is_due = *next <= now;
    if is_due {
        *next = now.after(TIME_BETWEEN_WARNINGS);
    }
    is_due
}

#[cfg(test)]
mod tests {
    use super::{BootTime, Millis, take_turn};

    #[test]
    fn lasting_evictions_get_a_warning_each_minute() {
        let mut next = BootTime::ZERO;
        let at = |second: u64| BootTime::ZERO.after(Millis::new(second * 1_000));
        let warned = (5..130).filter(|second| take_turn(&mut next, at(*second)));
        assert_eq!(Vec::from_iter(warned), [5, 65, 125]);
    }
}
