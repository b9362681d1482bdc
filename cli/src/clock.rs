//! The clock of the leases.

use nix::time::ClockId;
use std::time::Duration;

/// Returns the time since the machine booted. All processes share this clock, and it keeps running
/// while the machine is suspended.
pub fn now() -> Duration {
    ClockId::CLOCK_BOOTTIME.now().expect("Linux has this clock").into()
}
