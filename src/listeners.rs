//! The option NOTIFY tells an owner that it has lost its lock.
//!
//! When a hold ends in any way other than LOCK.RELEASE, the module publishes the owner's name to the
//! channel that the owner has chosen. Replicas and files do not contain the channels, so an owner
//! names its channel again with each LOCK.EXTEND.

use crate::server::Context;
use crate::server::global::Global;
use crate::state;
use redis_lock_core::{Bytes, Effect, EndReason, Engine, Lock, LockId, Output, Owner};
use std::collections::BTreeMap;

/// An owner, and the channel that it has chosen.
type Listener = (Owner, Bytes);
type Listeners = BTreeMap<LockId, Vec<Listener>>;

static LISTENERS: Global<Listeners> = Global::new(BTreeMap::new());

/// The listeners from before a demotion. Freeing them all at once would pause the server.
static FORGOTTEN: Global<Vec<Listeners>> = Global::new(Vec::new());

/// Remembers the channel of an owner for those of the `locks` that the owner holds.
pub fn add(locks: impl Iterator<Item = LockId>, owner: &[u8], channel: &[u8]) {
    let now = state::boot_now();
    for id in locks {
        let holds = |lock: &Lock| lock.live_hold(now, owner).is_some();
        if state::read(|engine| engine.lock(id).is_some_and(holds)) {
            remove(id, owner);
            let listener = (Owner::from(owner), Bytes::from(channel));
            // Most locks have one holder, but an empty vector would grow to four elements.
            let for_one = || Vec::with_capacity(1);
            LISTENERS.with(|all| all.entry(id).or_insert_with(for_one).push(listener));
        }
    }
}

/// Tells the owners whose holds have ended. After a flush, the engine ends the holds step by step.
pub fn notify(ctx: Context<'_>, output: &Output) {
    if LISTENERS.with(|all| all.is_empty()) {
        return;
    }
    for effect in &output.effects {
        let (lock, owner, reason) = match effect {
            Effect::Ended { lock, owner, reason, .. } => (*lock, owner.clone(), *reason),
            Effect::Cooling { lock, token, reason } => {
                let hold =
                    |engine: &Engine| engine.hold(*lock, *token).map(|hold| hold.owner.clone());
                let Some(owner) = state::read(hold) else { continue };
                (*lock, owner, *reason)
            }
            _ => continue,
        };
        if let Some(listener) = remove(lock, &owner).filter(|_| reason != EndReason::Released) {
            publish(ctx, &listener);
        }
    }
}

/// Forgets all channels, because a replica neither grants locks nor ends holds.
pub fn clear() {
    let all = LISTENERS.with(std::mem::take);
    FORGOTTEN.with(|forgotten| forgotten.push(all));
}

/// Frees the forgotten listeners of at most `max` locks. Returns whether any may be left.
pub fn free_forgotten(max: u32) -> bool {
    FORGOTTEN.with(|forgotten| {
        forgotten.pop_if(|all| (0..max).any(|_| all.pop_first().is_none()));
        !forgotten.is_empty()
    })
}

fn remove(lock: LockId, owner: &[u8]) -> Option<Listener> {
    LISTENERS.with(|all| {
        let listeners = all.get_mut(&lock)?;
        let index = listeners.iter().position(|listener| *listener.0 == *owner)?;
        let listener = listeners.swap_remove(index);
        if listeners.is_empty() {
            all.remove(&lock);
        }
        Some(listener)
    })
}

/// In a cluster, a normal channel reaches the subscribers of all servers. Losses are rare, so the
/// messages between the servers cost little.
fn publish(ctx: Context<'_>, (owner, channel): &Listener) {
    ctx.publish(channel, owner, false);
}
