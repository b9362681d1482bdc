//! Tells the server log when locks stop: why, until when, and how an operator can end that.
//! `verdict` does the same for confirmed grants.

use crate::server::api::{Level, log};
use crate::server::global::Global;
use crate::state;
use redis_lock_core::{BootTime, Cause, Engine, Millis, Quarantine};

const CURE: &str = "set redislock.allow-second-holder to yes, and then to no";

/// A replica that only connects again is late for less than this.
const MOMENT: Millis = Millis::new(1_000);

/// The states that the log has already reported.
struct Logged {
    cause: Option<Cause>,
    /// Since when a replica has been late, and whether the log has that.
    late: Option<(BootTime, bool)>,
}

static LOGGED: Global<Logged> = Global::new(Logged { cause: None, late: None });

/// The server calls this periodically. Before the first call, a restarted cluster replica seems to be
/// a master.
pub fn cron() {
    log_quarantine();
    log_late_replica();
}

fn log_quarantine() {
    let quarantine = state::read(|engine| engine.quarantine(state::now()));
    let before = LOGGED.with(|logged| logged.cause);
    match quarantine {
        None if before.is_some() => log(Level::Notice, "the quarantine is over"),
        Some(it) if Some(it.cause) != before => {
            let Some(text) = explain(it) else { return };
            log(Level::Warning, &format!("quarantine: {text}"));
        }
        _ => return,
    }
    LOGGED.with(|logged| logged.cause = quarantine.map(|it| it.cause));
}

fn explain(Quarantine { cause, left }: Quarantine) -> Option<String> {
    let timed = |why: &str, unless: &str| {
        let ms = left.get();
        format!(
            "{why}, so nothing is granted for {ms} ms{unless}. If no client holds a lock, {CURE}"
        )
    };
    Some(match cause {
        Cause::Crash => timed("the lease file may lack leases", ""),
        Cause::Start => timed(
            "the server has started without a lease file, and redislock.quarantine is yes",
            "",
        ),
        Cause::Promotion => {
            timed("the old master may have granted locks", ", unless that server follows this one")
        }
        Cause::OldMaster => format!(
            "this server has been promoted after a clean exit, and its old master does not expect \
             that. Nothing is granted until that server follows this one. If it is gone for good, \
             {CURE}"
        ),
        Cause::Witnesses(watcher) => format!(
            "this master may have been replaced. Nothing is granted, extended or committed until it \
             hears from {}. If there is no other master, {CURE}",
            watcher.missed()
        ),
        _ => return None,
    })
}

fn log_late_replica() {
    let before = LOGGED.with(|logged| logged.late.take());
    if state::read(Engine::late_replicas) == 0 {
        if let Some((_, true)) = before {
            log(Level::Notice, "no replica stops commits any more");
        }
        return;
    }
    let now = state::boot_now();
    let (since, was_logged) = before.unwrap_or((now, false));
    let is_lasting = since.after(MOMENT) <= now;
    if is_lasting && !was_logged {
        let text = format!(
            "a replica is late, and may have been promoted. Commits and long leases stop until it \
             is back, or until the sentinels or the cluster rule that out. If they are gone, and \
             there is no other master, {CURE}"
        );
        log(Level::Warning, &text);
    }
    LOGGED.with(|logged| logged.late = Some((since, is_lasting)));
}
