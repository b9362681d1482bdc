//! Server facts for `redislock.confirm-grants`: how far each replica is, and which replica has
//! joined by a full resynchronization.
//!
//! A master withholds a positive reply until a replica has reported an offset that includes the
//! change. A replica reports its offset as soon as it has applied changes to locks. Some replicas
//! cannot do that on their own, so the master also asks.

use crate::effects::{self, propagate_nothing};
use crate::server::Context;
use crate::server::api::{Flags, Level, is_write_paused, log};
use crate::server::global::Global;
use crate::state;
use redis_lock_core::{BootTime, Event, MAX_REPLICAS, Millis, Now};
use std::ffi::CStr;

struct Replica {
    address: String,
    /// The number of the connection. A replica that reconnects gets a new number.
    connection: u64,
}

struct Replicas {
    /// The replicas, in the order of ROLE.
    online: Vec<Replica>,
    last_connection: u64,
    /// The number of full resynchronizations at the last look, or `None` while the setting is off.
    full_syncs: Option<u64>,
    /// Whether this replica has applied changes that it has not reported to its master.
    owes_report: bool,
    /// Whether the master must send something that its replicas can confirm.
    must_ask: bool,
    /// The number of withheld replies at the last request for offsets, or `None` if a new request
    /// is needed in any case.
    asked_at: Option<u64>,
}

static REPLICAS: Global<Replicas> = Global::new(Replicas {
    online: Vec::new(),
    last_connection: 0,
    full_syncs: Some(0),
    owes_report: false,
    must_ask: false,
    asked_at: None,
});

fn is_on() -> bool {
    state::read(|engine| engine.settings().confirm_grants)
}

/// Records that this replica has applied a change from its master.
pub fn note_change() {
    if is_on() && !state::is_master() {
        REPLICAS.with(|replicas| replicas.owes_report = true);
    }
}

/// On a replica, reports the offset to the master. On a master, passes the reports of the replicas
/// to the engine.
pub fn exchange_reports(ctx: Context<'_>, now: Now) {
    if REPLICAS.with(|replicas| std::mem::take(&mut replicas.owes_report)) {
        ctx.report_offset();
    }
    if !state::read(|engine| engine.needs_report()) || !state::is_master() {
        return;
    }
    let replication = ctx.replication(false);
    // The answer to a request does not include the request itself, so read the offset first.
    if owes_request() {
        REPLICAS.with(|replicas| replicas.asked_at = Some(withheld_replies()));
        ctx.ask_for_offsets();
    }
    let Some(replication) = replication else { return };
    // The server reports each change of the list, so both lists have the same order.
    let reports: Vec<(u64, u64)> = REPLICAS.with(|replicas| {
        debug_assert_eq!(replicas.online.len(), replication.replicas.len());
        let reports = replicas.online.iter().zip(&replication.replicas);
        reports.map(|(replica, (_, offset))| (replica.connection, *offset)).collect()
    });
    effects::apply(ctx, now, Event::Report { offset: replication.offset, replicas: &reports });
}

fn withheld_replies() -> u64 {
    state::read(|engine| engine.withheld_replies().0)
}

/// Returns whether [`exchange_reports`] must ask the replicas for their offsets. A request cannot
/// cover changes of the same call of `before_sleep::run`, because they form one transaction.
pub fn owes_request() -> bool {
    state::read(|engine| engine.needs_report() && engine.is_master())
        && REPLICAS.with(|replicas| replicas.asked_at != Some(withheld_replies()))
        && !is_write_paused()
}

/// After a full resynchronization, sends the replicas a command that changes nothing, so that
/// another replica can end the doubt.
pub fn ask(ctx: Context<'_>) {
    if REPLICAS.with(|replicas| std::mem::take(&mut replicas.must_ask)) {
        propagate_nothing(ctx);
        REPLICAS.with(|replicas| replicas.asked_at = None);
    }
}

/// Looks for replicas that have joined or left this server. The server calls the module as soon as
/// a replica has joined, before it reads a report of that replica.
pub fn look(ctx: Context<'_>) {
    if !is_on() {
        REPLICAS.with(|replicas| replicas.full_syncs = None);
        return;
    }
    let replication = ctx.replication(true).unwrap_or_default();
    let count = ctx.server_info(c"stats", c"sync_full").and_then(|count| count.parse().ok());
    let count: u64 = count.unwrap_or_default();
    let (joined, witness) = REPLICAS.with(|replicas| {
        let witness = replicas.update(&replication.replicas);
        // Replicas that joined while the setting was off do not count.
        let before = replicas.full_syncs.replace(count).unwrap_or(count);
        replicas.must_ask |= count != before;
        // CONFIG RESETSTAT resets the count, which looks like a new replica.
        (if count < before { 1 } else { count - before }, witness)
    });
    if joined > 0 {
        let witness = witness.filter(|_| joined == 1);
        state::note(Event::Joined { offset: replication.offset, witness });
    }
    state::note(Event::Replicas(replication.replicas.len()));
    state::request_work();
}

impl Replicas {
    /// Updates the list of replicas. Returns a connection that existed already before.
    fn update(&mut self, now: &[(String, u64)]) -> Option<u64> {
        // While a replica reconnects, the server can list its old and its new connection.
        let is_single = |address: &String| now.iter().filter(|it| it.0 == *address).count() == 1;
        let before = std::mem::take(&mut self.online);
        let known = |address: &String| {
            let mut same = before.iter().filter(|it| it.address == *address);
            same.next().filter(|_| same.next().is_none() && is_single(address))
        };
        let mut witness = None;
        for (address, _) in now {
            let connection = known(address).map(|it| it.connection);
            witness = witness.or(connection);
            self.last_connection += u64::from(connection.is_none());
            let connection = connection.unwrap_or(self.last_connection);
            self.online.push(Replica { address: address.clone(), connection });
        }
        witness
    }
}

/// Runs once a second. A replica can join, forget its locks and leave again before the server
/// reports it.
pub fn cron(ctx: Context<'_>) {
    static NEXT: Global<BootTime> = Global::new(BootTime::from_ns(0));
    let now = state::boot_now();
    if NEXT.with(|next| now < *next) {
        return;
    }
    NEXT.with(|next| *next = now.after(Millis::new(1_000)));
    check(ctx);
    look(ctx);
}

/// Returns why this server cannot keep the promise of `redislock.confirm-grants`, or `ok`.
fn judge(ctx: Context<'_>) -> &'static CStr {
    /// With a longer `redislock.max-ttl-ms`, a doubt can stop all grants for hours.
    const LONG: Millis = Millis::new(3_600_000);
    // INFO works even if an operator has renamed CONFIG.
    let memory = |name| ctx.server_info(c"memory", name).unwrap_or_default();
    if !is_on() {
        c"off"
    } else if !Flags::of_server().has_aof() {
        c"appendonly is no"
    } else if ctx.replication(false).is_none() && state::is_master() {
        c"ROLE has been renamed"
    } else if REPLICAS.with(|replicas| replicas.online.len()) > MAX_REPLICAS {
        c"more than two replicas"
    } else if memory(c"maxmemory_policy").starts_with("allkeys") && memory(c"maxmemory") != "0" {
        c"maxmemory-policy can evict locks"
    } else if state::read(|engine| engine.settings().is_cluster)
        && ctx.config(c"cluster-allow-replica-migration").is_some_and(|it| it == "yes")
    {
        c"cluster-allow-replica-migration is yes"
    } else if state::max_ttl() > LONG {
        c"redislock.max-ttl-ms is more than an hour"
    } else {
        c"ok"
    }
}

/// Checks once a second whether this server can keep the promise, and logs a new reason.
fn check(ctx: Context<'_>) {
    let verdict = judge(ctx);
    let before = VERDICT.with(|known| std::mem::replace(known, verdict));
    if verdict != before && verdict != c"ok" && verdict != c"off" {
        let reason = verdict.to_string_lossy();
        let text = format!("a lock can have two holders after a failover: {reason}");
        log(Level::Warning, &text);
    }
}

static VERDICT: Global<&CStr> = Global::new(c"off");

/// Returns `ok`, `off`, or why a lock can have two holders after a failover.
pub fn verdict() -> &'static CStr {
    VERDICT.with(|verdict| *verdict)
}
