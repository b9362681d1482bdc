//! Shows the engine of a master its replicas, and its sentinels or its cluster.

use super::offsets;
use crate::server::Context;
use crate::server::api::is_write_paused;
use crate::server::global::Global;
use crate::server::watchers::{Node, SentinelClient};
use crate::state;
use redis_lock_core::{
    BootTime, Cause, Engine, Event, Link, Look, Millis, Now, Sentinel, SuccessionEvent, Witnesses,
};
use std::collections::BTreeMap;

/// A list of 10,000 clients stops the server for some ten milliseconds. So the pause between two
/// lists doubles while they show nothing new, up to a limit that is lower if locks have stopped.
const SHORTEST_PAUSE: Millis = Millis::new(1_000);
const LONGEST_PAUSE: Millis = Millis::new(64_000);
const LONGEST_URGENT_PAUSE: Millis = Millis::new(4_000);
/// A sentinel pings once a second.
const MAX_IDLE_S: u64 = 2;

/// The latest list of all clients.
struct Search {
    /// The client IDs of the sentinels that it has found.
    ids: Vec<u64>,
    time: BootTime,
    pause: Millis,
    /// The numbers of active sentinels and of subscribers at the latest look.
    counts: (usize, usize),
}

static SEARCH: Global<Search> = Global::new(Search {
    ids: Vec::new(),
    time: BootTime::ZERO,
    pause: SHORTEST_PAUSE,
    counts: (0, 0),
});

/// Looks if that is due. The server has propagated all changes before it calls this.
pub fn cron(ctx: Context<'_>) {
    let now = state::now();
    if state::read(|engine| engine.needs_look(now.boot)) {
        look(ctx, now);
        offsets::pass_reports(ctx, now);
    } else if is_write_paused() && state::read(Engine::has_unreported_holds) {
        // A failover may follow. A later offset could include a ping that the successor lacks.
        offsets::pass_reports(ctx, now);
    }
}

pub fn node_timeout(ctx: Context<'_>) -> Millis {
    Millis::new(
        ctx.config(c"cluster-node-timeout").and_then(|it| it.parse().ok()).unwrap_or(15_000),
    )
}

/// The server counts whole seconds.
fn at_most(seconds: u64) -> Millis {
    Millis::new((seconds + 1) * 1_000)
}

fn at_least(seconds: u64) -> Millis {
    Millis::new(seconds.saturating_sub(1) * 1_000)
}

fn look(ctx: Context<'_>, now: Now) {
    let replicas = ctx.replicas().into_iter();
    let links = Vec::from_iter(
        replicas.map(|it| Link { address: it.progress.address, silence: it.lag_s().map(at_most) }),
    );
    let inform = |witnesses: Witnesses<'_>| {
        let look = Look { replicas: &links, witnesses };
        state::inform_at(now, Event::Succession(SuccessionEvent::Look(look)));
    };
    if let Some(nodes) = ctx.nodes() {
        let masters = nodes.iter().filter(|node| node.has_slots);
        let silences = &Vec::from_iter(masters.map(|node| silence_of(node, now)));
        let myself = nodes.iter().find(|node| node.has_flag("myself"));
        let has_replica = myself.is_none_or(|me| nodes.iter().any(|node| node.master == me.id));
        inform(Witnesses::Cluster { node_timeout: node_timeout(ctx), silences, has_replica });
    } else if ctx.flags().is_cluster() {
        // CLUSTER has been renamed, so there are witnesses that the server cannot hear.
        inform(Witnesses::Sentinels { subscribers: 1, connections: &[] });
    } else {
        let subscribers = ctx.sentinel_subscribers();
        inform(Witnesses::Sentinels {
            subscribers,
            connections: &sentinels(ctx, now, subscribers),
        });
    }
}

fn silence_of(node: &Node, now: Now) -> Millis {
    // A node learns of some pongs from other nodes, whose clocks may be half a second ahead.
    const AHEAD_MS: u64 = 500;
    if node.has_flag("myself") {
        return Millis::ZERO;
    }
    // After a jump of the clock, a pong from the future proves nothing.
    let ms = (now.wall.as_unix_ms() + AHEAD_MS).checked_sub(node.pong_ms);
    ms.map_or(Millis::MAX, |ms| Millis::new(ms.saturating_sub(AHEAD_MS)))
}

/// Returns one active connection of each sentinel. Lists all clients only if some are missing.
fn sentinels(ctx: Context<'_>, now: Now, subscribers: usize) -> Vec<Sentinel> {
    let ids = SEARCH.with(|search| search.ids.clone());
    let known = active(ids.into_iter().filter_map(|id| ctx.sentinel(id)));
    let is_urgent = state::read(|engine| {
        let cause = engine.quarantine(now).map(|it| it.cause);
        matches!(cause, Some(Cause::Witnesses(_))) || engine.late_replicas() > 0
    });
    let is_due = SEARCH.with(|search| {
        let counts = (known.len(), subscribers);
        if std::mem::replace(&mut search.counts, counts) != counts {
            search.pause = SHORTEST_PAUSE;
        }
        let pause = search.pause.min(if is_urgent { LONGEST_URGENT_PAUSE } else { LONGEST_PAUSE });
        known.len() < subscribers && search.time.after(pause) <= now.boot
    });
    if !is_due {
        return known;
    }
    let all = ctx.all_sentinels();
    SEARCH.with(|search| {
        search.ids = all.iter().map(|it| it.id).collect();
        search.time = now.boot;
        search.pause = search.pause.plus(search.pause).min(LONGEST_PAUSE);
    });
    active(all.into_iter())
}

fn active(clients: impl Iterator<Item = SentinelClient>) -> Vec<Sentinel> {
    // Of two connections with one name, the later one in the list is the newer one.
    let by_name = clients
        .filter(|it| it.idle_s <= MAX_IDLE_S)
        .map(|it| (it.name, Sentinel { age: at_least(it.age_s), silence: at_most(it.idle_s) }));
    BTreeMap::from_iter(by_name).into_values().collect()
}
