//! The clock of the leases.

use nix::time::ClockId;
use std::time::Duration;

/// Returns the time since the machine booted. All processes share this clock, and it keeps running
/// while the machine is suspended.
pub fn now() -> Duration {
    ClockId::CLOCK_BOOTTIME.now().expect("Linux has this clock").into()
}

/// Returns the same time in the unit of `/proc`.
pub fn ticks() -> u64 {
    let per_second = u128::from(rustix::param::clock_ticks_per_second());
    (now().as_nanos() * per_second / 1_000_000_000) as u64
}
