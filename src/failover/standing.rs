//! Sends a replica's standing and its goodbye to its master.
//!
//! A master listens only just after a replica has come or gone. So a replica first closes its link.

use super::succession;
use crate::server::Context;
use crate::server::global::Global;
use crate::{messenger, state};
use redis_lock_core::{Remark, Standing, SuccessionEvent};
use std::time::Duration;

/// How long a replica lets its master notice that the link has closed.
const TIME_TO_NOTICE: Duration = Duration::from_millis(50);

/// The standing of this replica at the latest greeting, or `None` if this link has had none.
static AT_GREETING: Global<Option<Standing>> = Global::new(None);

fn current(ctx: Context<'_>) -> Standing {
    Standing {
        // A cluster ignores the priority.
        can_be_promoted: ctx.replication_field(c"slave_priority") != "0"
            || ctx.flags().is_cluster(),
        can_confirm: state::read(|engine| engine.settings().threat.is_none()),
    }
}

pub fn on_greeting(ctx: Context<'_>) {
    let standing = current(ctx);
    AT_GREETING.with(|it| *it = Some(standing));
    if standing != Standing::USUAL
        && let Some(address) = ctx.own_address()
    {
        messenger::send_answer(ctx, &Remark::Standing(address, standing).encode());
    }
}

pub fn forget_link() {
    AT_GREETING.with(Option::take);
}

/// Gets a new greeting if the standing has changed. Call this when the settings may have changed.
pub fn review(ctx: Context<'_>) {
    if AT_GREETING.with(|it| *it).is_some_and(|before| before != current(ctx)) {
        forget_link();
        ctx.close_link();
    }
}

/// Lets the master forget this replica, which is about to exit. A cluster knows its replicas itself.
pub fn say_goodbye(ctx: Context<'_>) {
    if AT_GREETING.with(|it| it.is_none()) || ctx.flags().is_cluster() {
        return;
    }
    let Some(address) = ctx.own_address() else { return };
    succession::inform(SuccessionEvent::Leave);
    // The next start must know what the goodbye has promised.
    if succession::store(Some(state::now())) {
        ctx.close_link();
        std::thread::sleep(TIME_TO_NOTICE);
        messenger::send_answer(ctx, &Remark::Goodbye(address).encode());
    }
}
