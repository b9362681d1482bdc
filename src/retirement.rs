//! `redislock.retire`: the module removes its data from the server, so that an operator can remove
//! the module.
//!
//! The engine refuses new grants, and the holds end as usual. `data_type.rs` then leaves the largest
//! token out of the files. This file deletes the keys that are left, and reports the progress.

use crate::server::api::{Access, OwnedName};
use crate::server::data_type::{count, omits_empty_data};
use crate::server::global::Global;
use crate::server::{Context, scan::Cursor};
use crate::{data_type, effects, state};
use redis_lock_core::Engine;
use std::ffi::CStr;

/// The maximum number of steps of a [`Cursor`] in one iteration of the event loop.
const MAX_STEPS: usize = 256;

/// The database that [`sweep`] searches, and its position there.
static SWEEP: Global<Option<(u32, Cursor)>> = Global::new(None);

pub fn is_on() -> bool {
    state::read(|engine| engine.settings().retire)
}

pub fn set(is_on: bool) -> Result<(), &'static CStr> {
    if !is_on && !data_type::saves_token() {
        return Err(
            c"this server has started with redislock.retire yes, and cannot store tokens: \
                     change redis.conf, and restart it",
        );
    }
    state::configure(|settings| settings.retire = is_on);
    Ok(())
}

/// Returns the value of `redislock_retirement`. `done` means that files and snapshots begun from
/// now on contain no data of the module.
pub fn progress() -> &'static str {
    let has_waiters = |engine: &Engine| {
        engine.waiting_connections() + engine.kept_positions() > 0
            || engine.is_master() && engine.has_departures()
    };
    // A replica only guesses which keys its master has evicted.
    let has_forgotten = |engine: &Engine| engine.is_master() && engine.forgotten() > 0;
    if !is_on() {
        "off"
    } else if count() > 0 || state::read(has_forgotten) || state::read(has_waiters) {
        "locks"
    } else if data_type::saves_token() && !omits_empty_data() {
        "restart"
    } else {
        "done"
    }
}

/// Returns whether all holds have ended, but keys are left. RENAME and MOVE leave such keys.
pub fn has_to_sweep() -> bool {
    is_on() && count() > 0 && state::read(Engine::locks) == 0
}

/// On a master that accepts writes: deletes some keys without holds. Returns false after the last
/// database.
pub fn sweep(ctx: Context<'_>) -> bool {
    let begin = |db| Cursor::new().map(|cursor| (db, cursor));
    let position = SWEEP.with(Option::take);
    let position = has_to_sweep().then(|| position.or_else(|| begin(0))).flatten();
    let Some((db, mut cursor)) = position.filter(|it| ctx.select_db(it.0)) else { return false };
    let mut found: Vec<OwnedName> = Vec::new();
    let has_more = (0..MAX_STEPS).all(|_| cursor.step(ctx, &data_type::TYPE, &mut found));
    for name in &found {
        effects::delete_dead(ctx, name.name(), &ctx.open(name.name(), Access::Write));
    }
    let next = if has_more { Some((db, cursor)) } else { begin(db + 1) };
    SWEEP.with(|position| *position = next);
    true
}
