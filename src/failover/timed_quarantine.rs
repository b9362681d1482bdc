//! `redislock.quarantine`: after a start or a promotion, the server may have lost holds. The server
//! therefore grants no locks until the leases of all lost holds have expired.
//!
//! A server whose AOF or RDB file was complete at its exit needs no quarantine at its next start.

use crate::permission::permission;
use crate::server::Context;
use crate::server::api::{Flags, Level, OwnedName, log};
use crate::server::call::Permission;
use crate::server::global::Global;
use crate::state;
use redis_lock_core::{BootTime, Event, Millis};

/// A margin for clocks that run at different speeds.
const MARGIN: Millis = Millis::new(2_000);

struct Facts {
    /// The largest token at the last exit, or `None` if the server's files may be incomplete.
    complete: Option<u64>,
    /// Whether [`judge`] still has to decide if the server needs a quarantine.
    is_starting: bool,
    /// Whether the server was promoted but cannot accept writes yet. Until the new master accepts
    /// writes, its replicas may still follow the old master.
    is_waiting_for_replicas: bool,
}

static FACTS: Global<Facts> =
    Global::new(Facts { complete: None, is_starting: false, is_waiting_for_replicas: false });

fn is_on() -> bool {
    state::read(|engine| engine.settings().timed_quarantine)
}

/// Begins a quarantine if `redislock.quarantine` is on. After the server has loaded its AOF or RDB
/// file, [`judge`] decides whether the quarantine continues.
pub fn begin_at_start(complete: Option<u64>) {
    FACTS.with(|facts| {
        facts.complete = complete;
        facts.is_starting = true;
    });
    if is_on() && state::is_master() {
        state::inform(Event::TimedQuarantine(Some(state::now().boot.after(state::max_ttl()))));
    }
}

/// Decides whether the server needs a quarantine after its start. The module calls `judge` for the
/// first time after the server has loaded its AOF or RDB file.
pub fn judge() {
    let is_starting = FACTS.with(|facts| std::mem::take(&mut facts.is_starting));
    if !is_starting || !is_on() || !state::is_master() {
        return;
    }
    let complete = FACTS.with(|facts| facts.complete);
    if complete == Some(state::read(|engine| engine.tokens().stored().largest)) {
        log(Level::Notice, "no quarantine: the files are complete");
        end();
    } else {
        begin(Millis::ZERO, "the server may have lost locks");
    }
}

/// Handles a promotion. Returns the latest time at which the old master may still grant locks, or
/// `None` if `redislock.quarantine` is off.
pub fn promoted(ctx: Context<'_>) -> Option<BootTime> {
    if !is_on() {
        return None;
    }
    FACTS.with(|facts| facts.is_waiting_for_replicas = true);
    Some(state::now().boot.after(cut_off(ctx)))
}

/// Begins the quarantine after a promotion.
pub fn begin_after_promotion(ctx: Context<'_>) {
    if is_on() {
        if ctx.config(c"min-replicas-max-lag").is_none() {
            log(Level::Warning, "CONFIG GET fails: assuming min-replicas-max-lag 10");
        }
        begin(cut_off(ctx), "the old master may have granted locks");
    }
}

/// Returns how long an old master can still grant locks after it has lost its replicas.
fn cut_off(ctx: Context<'_>) -> Millis {
    let number = |text: Option<String>| text.and_then(|text| text.parse::<u64>().ok());
    let max_lag = number(ctx.config(c"min-replicas-max-lag")).unwrap_or(10);
    let is_cluster = state::read(|engine| engine.settings().is_cluster);
    let node_timeout = match is_cluster {
        true => number(ctx.config(c"cluster-node-timeout")).unwrap_or(15_000),
        false => 0,
    };
    Millis::new(max_lag * 1_000 + node_timeout + MARGIN.get())
}

/// Begins a quarantine that lasts for `redislock.max-ttl-ms` plus the time `more`, and logs the
/// reason.
fn begin(more: Millis, why: &str) {
    let ms = last_for(more).get();
    log(Level::Warning, &format!("quarantine: {why}, so nothing is granted for {ms} ms"));
}

/// Makes the quarantine last for `redislock.max-ttl-ms` plus the time `more`, and returns its
/// length.
fn last_for(more: Millis) -> Millis {
    let now = state::now().boot;
    let until = now.after(state::max_ttl()).after(more);
    state::inform(Event::TimedQuarantine(Some(until)));
    now.until(until)
}

/// After a promotion, restarts the quarantine periodically until the server accepts writes. So a
/// lease must outlast the failover, and then the time in which the old master can still grant.
pub fn cron(ctx: Context<'_>) {
    if !FACTS.with(|facts| facts.is_waiting_for_replicas) {
        return;
    }
    if !is_on() || !state::is_master() {
        FACTS.with(|facts| facts.is_waiting_for_replicas = false);
        return;
    }
    let can_write =
        !matches!(permission(ctx, &[OwnedName::new(b"").name()]), Permission::Refused(_));
    FACTS.with(|facts| facts.is_waiting_for_replicas = !can_write);
    let cut_off = cut_off(ctx);
    state::inform(Event::OldMaster(state::now().boot.after(cut_off)));
    last_for(cut_off);
}

/// Ends the quarantine if `redislock.quarantine` is off.
pub fn end_if_off() {
    if !is_on() && state::read(|engine| engine.quarantine(state::now())).is_some() {
        end();
    }
}

fn end() {
    FACTS.with(|facts| facts.is_waiting_for_replicas = false);
    state::inform(Event::TimedQuarantine(None));
    state::request_work();
}

/// Returns the largest token if the next start needs no quarantine. The server is about to exit, and
/// has saved its data.
pub fn token_at_exit(ctx: Context<'_>) -> Option<u64> {
    let is_granting = state::read(|engine| engine.quarantine(state::now())).is_none();
    let is_complete = is_on() && state::is_master() && is_granting && has_complete_files(ctx);
    is_complete.then(|| state::read(|engine| engine.tokens().stored().largest))
}

fn has_complete_files(ctx: Context<'_>) -> bool {
    let field = |name| ctx.server_info(c"persistence", name);
    if Flags::of_server().has_aof() {
        return field(c"aof_last_write_status").as_deref() == Some("ok")
            && field(c"aof_buffer_length").as_deref() == Some("0");
    }
    field(c"rdb_changes_since_last_save").as_deref() == Some("0")
        && field(c"rdb_last_bgsave_status").as_deref() == Some("ok")
}
