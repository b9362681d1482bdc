//! Chooses the process group that can read from the terminal, and that Ctrl-C reaches.

use nix::sys::signal::{SigSet, SigmaskHow, Signal};
use nix::unistd::{Pid, tcgetpgrp, tcsetpgrp};
use std::fs::File;

/// Gives the foreground to `to` if `from` has it. Returns whether it did.
pub fn pass(from: Pid, to: Pid) -> bool {
    let Ok(terminal) = File::open("/dev/tty") else { return false };
    // SIGTTOU would stop a caller in the background.
    let mask = SigSet::from(Signal::SIGTTOU).thread_swap_mask(SigmaskHow::SIG_BLOCK);
    let is_passed = tcgetpgrp(&terminal) == Ok(from) && tcsetpgrp(&terminal, to).is_ok();
    let _ = mask.and_then(|mask| mask.thread_set_mask());
    is_passed
}
