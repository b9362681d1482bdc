//! The option NOTIFY tells an owner when to ask the server again.
//!
//! When a hold ends in any way other than LOCK.RELEASE, the module publishes the owner's name to the
//! channel that the owner has chosen. Replicas and files do not contain the channels, so an owner
//! names its channel again with each LOCK.EXTEND. After a demotion, all owners get a message, so that
//! they turn to the new master.
//!
//! Only [`publish`] sends messages, and never during a command. Redis 7.0 would write the message
//! into the middle of the reply if the client of the command has subscribed to the channel.

use crate::server::Context;
use crate::server::global::Global;
use crate::state;
use redis_lock_core::{Bytes, Effect, EndReason, Engine, Lock, LockId, Output, Owner};
use std::collections::BTreeMap;

/// An owner, and the channel that it has chosen.
type Listener = (Owner, Bytes);
type Listeners = BTreeMap<LockId, Vec<Listener>>;

static LISTENERS: Global<Listeners> = Global::new(BTreeMap::new());

/// What the owner was when it named its channel.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Holder,
    Waiter,
}

type Message = (Role, Listener);

/// The messages of the current turn of the event loop.
static OUTBOX: Global<Vec<Message>> = Global::new(Vec::new());

/// The messages about demotions. Sending or freeing them all at once would pause the server.
static FAREWELLS: Global<Vec<Box<dyn Iterator<Item = Message>>>> = Global::new(Vec::new());

/// The maximum number of messages about demotions in one call of [`publish`].
const MAX_FAREWELLS: usize = 1_024;
/// The same in a cluster. There a message to another server has more than 2 KB, and the server writes
/// only 64 KB to it in each turn of the event loop. The rest would pile up in memory.
const MAX_FAREWELLS_IN_CLUSTER: usize = 16;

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
pub fn notify(output: &Output) {
    if LISTENERS.with(|all| all.is_empty()) {
        return;
    }
    for effect in &output.effects {
        let (lock, owner, reason) = match effect {
            // The owner has heard of this loss when the cooldown began, and may have a new hold.
            Effect::Ended { reason: EndReason::CooledDown, .. } => continue,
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
            OUTBOX.with(|outbox| outbox.push((Role::Holder, listener)));
        }
    }
}

/// Tells a waiter that it has got the lock.
pub fn notify_waiter(owner: &[u8], channel: &[u8]) {
    OUTBOX.with(|outbox| outbox.push(to_waiter((owner, channel))));
}

fn to_waiter((owner, channel): (&[u8], &[u8])) -> Message {
    (Role::Waiter, (Owner::from(owner), Bytes::from(channel)))
}

/// Tells all owners, and forgets their channels, because a replica neither grants locks nor ends
/// holds. The engine must not know of the demotion yet, because it then drops the waiters.
pub fn demote() {
    if !state::is_master() {
        return;
    }
    let waiters: Vec<_> =
        state::read(|engine| engine.waiters_with_channel().map(to_waiter).collect());
    let holders = LISTENERS.with(std::mem::take).into_values().flatten();
    let messages = holders.map(|listener| (Role::Holder, listener)).chain(waiters);
    FAREWELLS.with(|all| all.push(Box::new(messages)));
}

/// Sends the messages of this turn of the event loop, and some messages about demotions. Returns
/// whether any may be left.
pub fn publish(ctx: Context<'_>) -> bool {
    let is_cluster = state::read(|engine| engine.settings().is_cluster);
    let max = if is_cluster { MAX_FAREWELLS_IN_CLUSTER } else { MAX_FAREWELLS };
    let mut messages = OUTBOX.with(std::mem::take);
    let has_more = FAREWELLS.with(|all| {
        let full = messages.len() + max;
        all.pop_if(|farewells| {
            messages.extend(farewells.take(max));
            messages.len() < full
        });
        !all.is_empty()
    });
    for (role, (owner, channel)) in messages {
        // In a cluster, a normal channel reaches the subscribers of all servers. Losses are rare, so
        // the messages between the servers cost little. Grants are frequent.
        ctx.publish(&channel, &owner, is_cluster && role == Role::Waiter);
    }
    has_more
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
