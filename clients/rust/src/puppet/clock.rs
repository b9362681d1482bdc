//! The clock of the leases: tokio's paused time, plus the jumps that its timers miss.

use std::cell::Cell;
use std::time::Duration;
use tokio::time::Instant;

thread_local! {
    static START: Cell<Option<Instant>> = const { Cell::new(None) };
    static JUMPED: Cell<Duration> = const { Cell::new(Duration::ZERO) };
}

pub(super) fn start() {
    START.set(Some(Instant::now()));
}

pub(super) fn jump(time: Duration) {
    JUMPED.set(JUMPED.get() + time);
}

/// Returns `None` in other tests than the puppet.
pub(crate) fn read() -> Option<Duration> {
    Some(START.get()?.elapsed() + JUMPED.get())
}
