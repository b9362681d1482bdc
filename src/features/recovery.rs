//! Tells the engine what confirmed grants must remember, and opens the keys of the notes that it
//! merges. `core/src/failover/recovery.rs` decides.

use super::complete::{self, Found};
use crate::commands::permission;
use crate::effects::{self, Origin};
use crate::server::api::{Access, Flags, OwnedName, random};
use crate::server::call::Permission;
use crate::server::global::Global;
use crate::server::{Context, Name};
use crate::{channel, data_type, state};
use redis_lock_core::{Event, KeyRef, Memory, Now, Recover};

/// The maximum number of notes that become holds in one iteration of the event loop.
const MAX_MERGED: usize = 1_024;

/// The value of `redislock.confirm-grants` after the latest CONFIG SET that has succeeded.
static IS_ON: Global<bool> = Global::new(false);
/// Whether the server is loading its own AOF or RDB file.
static IS_LOADING_FILES: Global<bool> = Global::new(false);

pub fn is_on() -> bool {
    state::read(|engine| engine.settings().confirm_grants)
}

fn note(event: Recover<'_>) {
    state::note(Event::Recover(event));
}

fn nonce() -> u64 {
    u64::from_ne_bytes(random())
}

pub fn start(ctx: Context<'_>, found: &Found) {
    IS_ON.with(|was_on| *was_on = is_on());
    channel::set_open(ctx, is_on());
    // Without the setting, a server takes no notes, so its memory would soon be incomplete. It keeps
    // a gap, because the operator may set the setting again with CONFIG SET.
    let memory = found.memory.as_ref().filter(|_| is_on());
    note(match is_on() || found.was_marked {
        true => Recover::Start { memory, is_new: found.is_new, nonce: nonce() },
        false => Recover::Reset(nonce()),
    });
}

/// Ends doubt, gap and notes if an operator has switched the setting off. A master with a gap begins
/// a doubt when the setting is switched on.
pub fn apply_switch(ctx: Context<'_>) {
    let is_on = is_on();
    if IS_ON.with(|was_on| std::mem::replace(was_on, is_on)) != is_on {
        if !is_on {
            note(Recover::Reset(nonce()));
        } else if state::read(|engine| engine.recovery().summary(state::boot_now()).gap_ms > 0) {
            note(Recover::ReplicaOnline);
        }
        channel::set_open(ctx, is_on);
        if is_on {
            complete::mark_running();
        }
        state::request_work();
    }
}

/// Records whether the server is loading its own files from now on.
pub fn set_loading_files(is_loading: bool) {
    if IS_LOADING_FILES.with(|was| std::mem::replace(was, is_loading)) && !is_loading {
        note(Recover::FilesLoaded);
    }
}

/// Takes notes if a flush prepares for a snapshot. A replica flushes before it reports the load.
pub fn before_flush() {
    // Otherwise, the flush is a command of the master or of the server's own AOF.
    let is_for_snapshot = !Flags::of_server().has_master_link() && !IS_LOADING_FILES.with(|it| *it);
    if !state::is_master() && is_for_snapshot {
        keep();
    }
}

/// Takes notes, because the server is about to drop its data.
pub fn keep() {
    note(Recover::Keep(nonce()));
}

/// Returns what the server must write down before it exits.
pub fn memory_at_exit() -> Option<Memory> {
    keep();
    let memory = || state::read(|engine| engine.recovery().memory(state::boot_now()));
    (is_on() && !state::is_stopped()).then(memory)
}

/// Handles a message of the master, and answers it.
pub fn receive(ctx: Context<'_>, args: &[Name<'_>]) {
    // During a slot migration, another master receives the message too.
    if !state::is_master()
        && let Some(message) = channel::read_message(ctx, args)
    {
        effects::apply(ctx, state::now(), Event::Recover(Recover::Message(&message)));
    }
}

/// On a master that accepts writes: asks the replicas, and merges some notes. Returns whether work
/// is left.
pub fn talk(ctx: Context<'_>, now: Now) -> bool {
    if !state::read(|engine| engine.has_to_talk(now.boot)) {
        return false;
    }
    effects::apply(ctx, now, Event::Recover(Recover::Talk(u128::from_ne_bytes(random()))));
    for _ in 0..MAX_MERGED {
        let next = state::read(|engine| {
            engine.recovery().next_note().map(|note| (note.db, OwnedName::new(&note.key)))
        });
        let Some((db, key)) = next else { break };
        if !merge(ctx, now, db, key.name()) {
            return false;
        }
    }
    state::read(|engine| engine.recovery().can_merge())
}

/// Merges the next note. Returns false if the server cannot tell now whether the key is its own.
fn merge(ctx: Context<'_>, now: Now, db: u32, name: Name<'_>) -> bool {
    let mut is_here = ctx.select_db(db);
    if is_here && state::read(|engine| engine.settings().is_cluster) {
        match permission(ctx, &[name]) {
            Permission::Refused(_) => return false,
            permission => is_here = permission == Permission::Granted,
        }
    }
    let key = is_here.then(|| ctx.open(name, Access::Write));
    let lock = key.as_ref().and_then(|key| data_type::lock_under(key).ok());
    let at = lock.map(|lock| KeyRef { db, key: name.bytes(), lock });
    let Ok(output) = state::step(now, Event::Recover(Recover::Merge(at))) else { return false };
    effects::carry_out(ctx, now, key.as_ref().map(|key| (name, key)), &output, Origin::Here);
    true
}
