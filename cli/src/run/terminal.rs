//! Chooses the process group that can read from the terminal, and that Ctrl-C reaches.

use nix::sys::signal::{SigSet, Signal};
use nix::unistd::{Pid, tcgetpgrp, tcsetpgrp};
use std::fs::File;

/// Gives the foreground to `to` if `from` has it. Returns whether it did.
pub fn pass(from: Pid, to: Pid) -> bool {
    let Ok(terminal) = File::open("/dev/tty") else { return false };
    // SIGTTOU would stop a caller in the background.
    let stop = SigSet::from(Signal::SIGTTOU);
    let _ = stop.thread_block();
    let is_passed = tcgetpgrp(&terminal) == Ok(from) && tcsetpgrp(&terminal, to).is_ok();
    let _ = stop.thread_unblock();
    is_passed
}
