//! Finds the signals that the caller ignores, as `nohup` does. They must stay ignored.

use nix::sys::signal::{SigSet, Signal};

pub fn signals() -> SigSet {
    // The name of the process in this file can contain any byte.
    let status = std::fs::read("/proc/self/status").unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:\t"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask, 16).ok()).unwrap_or_default();
    Signal::iterator().filter(|signal| mask >> (*signal as i32 - 1) & 1 == 1).collect()
}
