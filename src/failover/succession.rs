//! Tells the engine what the rules of succession need at a start, a change of role, and an exit.

use super::witnesses;
use crate::permission::permission;
use crate::server::Context;
use crate::server::api::OwnedName;
use crate::server::call::Permission;
use crate::server::global::Global;
use crate::{effects, messenger, peers_file, state};
use redis_lock_core::{Engine, Event, Millis, Now, Peers, Promotion, Stream, SuccessionEvent};

struct Facts {
    /// See [`Promotion::has_past`].
    has_past: bool,
    /// In a cluster, the node ID of this replica's master.
    master_id: Option<String>,
    /// The value of `redislock.quarantine` after the latest CONFIG SET that has succeeded.
    has_quarantine: bool,
}

static FACTS: Global<Facts> =
    Global::new(Facts { has_past: false, master_id: None, has_quarantine: false });

pub(super) fn inform(event: SuccessionEvent<'_>) {
    state::inform(Event::Succession(event));
}

/// Reads the peers file with this name. The server has loaded its data.
pub fn start(ctx: Context<'_>, name: String, has_lease_file: bool) {
    let peers = peers_file::read(name);
    inform(SuccessionEvent::Start { peers: &peers, was_master: has_lease_file });
    FACTS.with(|facts| {
        facts.has_past |= has_lease_file || peers != Peers::default() || state::is_master();
        facts.has_quarantine = has_quarantine();
    });
    // After MODULE LOAD, the server has its links already.
    if ctx.flags().has_master_link() {
        on_link(ctx);
    } else if !ctx.replicas().is_empty() {
        inform(SuccessionEvent::Arrival);
    }
}

/// Records that the server has loaded data.
pub fn on_load() {
    FACTS.with(|facts| facts.has_past = true);
}

pub fn on_link(ctx: Context<'_>) {
    let myself = ctx.nodes().into_iter().flatten().find(|node| node.has_flag("myself"));
    FACTS.with(|facts| {
        facts.has_past = true;
        facts.master_id = myself.map(|node| node.master);
    });
    inform(SuccessionEvent::Linked);
}

pub fn on_departure(ctx: Context<'_>) {
    inform(SuccessionEvent::Departure);
    // A goodbye may follow.
    if state::is_master() && !ctx.flags().is_cluster() {
        messenger::open(ctx);
    }
}

/// Returns what the server knows at its promotion. Sentinel has not closed its connections yet.
pub fn promotion(ctx: Context<'_>) -> Promotion {
    let (has_past, master_id) =
        FACTS.with(|facts| (std::mem::replace(&mut facts.has_past, true), facts.master_id.take()));
    let nodes = ctx.nodes();
    let old_master = nodes.iter().flatten().find(|node| Some(&node.id) == master_id.as_ref());
    let first_missing: u64 = ctx.replication_field(c"second_repl_offset").parse().unwrap_or(0);
    let id = ctx.replication_field(c"master_replid2");
    let max_lag_s = ctx.config(c"min-replicas-max-lag").and_then(|it| it.parse().ok());
    Promotion {
        stream: Stream::new(id.as_bytes(), first_missing.saturating_sub(1)),
        has_past,
        subscribers: if ctx.flags().is_cluster() { 0 } else { ctx.sentinel_subscribers() },
        node_timeout: nodes.is_some().then(|| witnesses::node_timeout(ctx)),
        has_master_failed: old_master.is_some_and(|node| node.has_flag("fail")),
        max_lag: Millis::new(max_lag_s.unwrap_or(10) * 1_000),
    }
}

/// Lets a master record its reign. It is about to become a replica, or to exit.
pub fn step_down(ctx: Context<'_>) {
    let offset = ctx.replication_field(c"master_repl_offset").parse().unwrap_or(u64::MAX);
    let stream = Stream::new(ctx.replication_field(c"master_replid").as_bytes(), offset);
    inform(SuccessionEvent::StepDown(stream));
}

/// Greets the replicas if that is due. The server must accept writes.
pub fn greet(ctx: Context<'_>, now: Now) {
    if state::read(Engine::owes_greeting) {
        effects::apply(ctx, now, Event::Succession(SuccessionEvent::Greet));
    }
}

pub fn cron(ctx: Context<'_>) {
    if state::read(Engine::awaits_replicas) {
        let permission = permission(ctx, &[OwnedName::new(b"").name()]);
        inform(SuccessionEvent::CanWrite(!matches!(permission, Permission::Refused(_))));
    }
    store(None);
}

/// Brings the peers file up to date, and returns whether that has succeeded. Pass the time if the
/// server is about to exit.
pub fn store(exit: Option<Now>) -> bool {
    !state::is_stopped() && peers_file::store(state::read(|engine| engine.peers(exit)))
}

fn has_quarantine() -> bool {
    state::read(|engine| engine.settings().timed_quarantine)
}

/// Ends the pause if an operator has just switched `redislock.quarantine` off.
pub fn apply_switch() {
    let is_on = has_quarantine();
    if FACTS.with(|facts| std::mem::replace(&mut facts.has_quarantine, is_on)) && !is_on {
        state::inform(Event::TimedQuarantine(None));
        state::request_work();
    }
}
