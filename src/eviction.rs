//! A server can evict held locks, and the module cannot prevent that. The holder then loses its lock,
//! but its hold is only forgotten, so the key stays closed.

use crate::server::api::Flags;
use crate::server::{Context, Key, Name, event};
use crate::state;
use redis_lock_core::{Effect, Engine, Event, KeyRef, Output};
use std::sync::atomic::{AtomicBool, Ordering};

/// Whether the server has a memory limit, and a policy that evicts keys without a TTL, such as locks.
static CAN_EVICT_LOCKS: AtomicBool = AtomicBool::new(false);
/// Whether the policy is `allkeys-lfu`.
static IS_LFU: AtomicBool = AtomicBool::new(false);
static IS_SUBSCRIBED: AtomicBool = AtomicBool::new(false);

/// Reads the policy, after each CONFIG SET and as the last step of loading the module.
pub fn read_policy(ctx: Context<'_>) {
    // INFO works even if an operator has renamed CONFIG.
    let field = |name| ctx.server_info(c"memory", name).unwrap_or_default();
    let policy = field(c"maxmemory_policy");
    let has_limit = field(c"maxmemory") != "0";
    CAN_EVICT_LOCKS.store(has_limit && policy.starts_with("allkeys"), Ordering::Relaxed);
    IS_LFU.store(policy == "allkeys-lfu", Ordering::Relaxed);
    // A subscription slows down each write of the server, so it begins only when it is needed.
    if policy != "noeviction" && !IS_SUBSCRIBED.swap(true, Ordering::Relaxed) {
        event::on_eviction(ctx, on_eviction);
    }
}

pub fn policy_evicts_locks() -> bool {
    CAN_EVICT_LOCKS.load(Ordering::Relaxed)
}

/// Makes `allkeys-lfu` prefer other keys to this lock. It would evict a new and idle key first.
pub fn protect(key: &Key<'_>) {
    if IS_LFU.load(Ordering::Relaxed) {
        key.set_frequency(u8::MAX);
    }
}

/// The server does not tell a data type why it removes a key. Only this event says so, just after.
fn on_eviction(ctx: Context<'_>, name: Name<'_>) {
    if state::read(Engine::awaits_eviction) {
        state::inform(Event::Evicted(KeyRef { db: ctx.db(), key: name.bytes(), lock: None }));
    }
}

/// A replica gets a DEL for an eviction. It assumes that its master has the same settings, and takes
/// each removal of a lock for an eviction. `removal` is the engine's output for that removal.
pub fn on_removal(removal: &Output) {
    if !state::is_master()
        && policy_evicts_locks()
        && !Flags::of_server().is_loading()
        && let Some(Effect::Key { db, key }) = removal.effects.first()
    {
        state::inform(Event::Evicted(KeyRef { db: *db, key, lock: None }));
    }
}
