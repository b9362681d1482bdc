//! How long a connection may take to open. `--connect-timeout` sets it for the whole process.

use std::sync::OnceLock;
use std::time::Duration;

static CHOSEN: OnceLock<Duration> = OnceLock::new();

pub fn set(timeout: Duration) {
    let _ = CHOSEN.set(timeout);
}

/// The time for the lock of `run`, which tries other servers meanwhile.
pub fn of_lock() -> Duration {
    CHOSEN.get().copied().unwrap_or(Duration::from_secs(10))
}

/// The time for all other connections. They are opened in turn, so each frozen server costs it.
pub fn of_query() -> Duration {
    CHOSEN.get().copied().unwrap_or(Duration::from_secs(2))
}
