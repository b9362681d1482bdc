//! Keeps a takeover from forcing a full synchronization.
//!
//! After a master's restart from an RDB file, its replicas can continue the stream, but only while
//! the replication backlog has its beginning. A takeover sends every hold, and some ten thousand holds
//! fill the default backlog before the replicas have reconnected.
//!
//! So a takeover pauses. That helps only if the replicas reconnect within two seconds. The backlog
//! must hold at least 1 MB, and the writes during the pause must fill at most a third of it.

use crate::server::Context;
use crate::server::global::Global;
use crate::state;
use redis_lock_core::{BootTime, MAX_REPLICAS, Millis};

/// A replica tries to reconnect once a second.
const TIME_TO_RECONNECT: Millis = Millis::new(2_000);

static WAITS_UNTIL: Global<BootTime> = Global::new(BootTime::ZERO);

/// Begins the time in which the replicas reconnect.
pub fn on_load() {
    WAITS_UNTIL.with(|until| *until = state::boot_now().after(TIME_TO_RECONNECT));
}

/// Returns whether a takeover should pause, because a missing replica may still need the backlog.
/// The rest of the backlog is for the last batch of notes, and for the writes of clients.
pub fn is_needed_by_replica(ctx: Context<'_>, now: BootTime) -> bool {
    let number = |name| -> usize { ctx.replication_field(name).parse().unwrap_or_default() };
    WAITS_UNTIL.with(|until| now < *until)
        && number(c"connected_slaves") < MAX_REPLICAS
        && number(c"repl_backlog_histlen") > number(c"repl_backlog_size") / 2
}
