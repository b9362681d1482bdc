//! `redislock.quarantine`: after a promotion, or a start without a lease file, the server may have
//! lost holds. The server therefore grants no locks until the leases of all lost holds have expired.

use crate::permission::permission;
use crate::server::Context;
use crate::server::api::{Level, OwnedName, log};
use crate::server::call::Permission;
use crate::server::global::Global;
use crate::state;
use redis_lock_core::{BootTime, Event, Millis};

/// A margin for clocks that run at different speeds.
const MARGIN: Millis = Millis::new(2_000);

/// Whether the server was promoted but cannot accept writes yet. Until the new master accepts
/// writes, its replicas may still follow the old master.
static IS_WAITING_FOR_REPLICAS: Global<bool> = Global::new(false);

fn set_waiting_for_replicas(is_waiting: bool) {
    IS_WAITING_FOR_REPLICAS.with(|it| *it = is_waiting);
}

fn is_on() -> bool {
    state::read(|engine| engine.settings().has_timed_quarantine())
}

/// Begins the quarantine of a server that knows nothing of its previous run.
pub fn begin_without_file() {
    // The quarantine of a promotion lasts longer.
    if is_on() && !IS_WAITING_FOR_REPLICAS.with(|it| *it) {
        last_for(Millis::ZERO);
    }
}

/// Handles a promotion. Returns the latest time at which the old master may still grant locks, or
/// `None` if `redislock.quarantine` is off.
pub fn promoted(ctx: Context<'_>) -> Option<BootTime> {
    if !is_on() {
        return None;
    }
    set_waiting_for_replicas(true);
    Some(state::now().boot.after(cut_off(ctx)))
}

/// Begins the quarantine after a promotion.
pub fn begin_after_promotion(ctx: Context<'_>) {
    if is_on() {
        if ctx.config(c"min-replicas-max-lag").is_none() {
            log(Level::Warning, "CONFIG GET fails: assuming min-replicas-max-lag 10");
        }
        let ms = last_for(cut_off(ctx)).get();
        let why = "the old master may have granted locks";
        log(Level::Warning, &format!("quarantine: {why}, so nothing is granted for {ms} ms"));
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
    if !IS_WAITING_FOR_REPLICAS.with(|it| *it) {
        return;
    }
    if !is_on() || !state::is_master() {
        set_waiting_for_replicas(false);
        return;
    }
    let can_write =
        !matches!(permission(ctx, &[OwnedName::new(b"").name()]), Permission::Refused(_));
    set_waiting_for_replicas(!can_write);
    let cut_off = cut_off(ctx);
    state::inform(Event::OldMaster(state::now().boot.after(cut_off)));
    last_for(cut_off);
}

/// Ends the quarantine if `redislock.quarantine` is off.
pub fn end_if_off() {
    if !is_on() && state::read(|engine| engine.quarantine(state::now())).is_some() {
        set_waiting_for_replicas(false);
        state::inform(Event::TimedQuarantine(None));
        state::request_work();
    }
}
