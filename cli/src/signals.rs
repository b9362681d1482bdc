//! The signals that end the program.

use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use nix::sys::signal::{SigSet, Signal};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock};
use std::{io, process};

/// Whether a signal ends the first process of a container without any further step.
static ENDS_AT_ONCE: LazyLock<Arc<AtomicBool>> = LazyLock::new(|| Arc::new(AtomicBool::new(true)));

/// Lets the signals end the first process of a container, which gets only those that it handles.
pub fn end_as_first_process() -> io::Result<()> {
    if is_first_process() {
        for signal in endings().iter().map(|it| it as i32) {
            signal_hook::flag::register_conditional_shutdown(
                signal,
                128 + signal,
                ENDS_AT_ONCE.clone(),
            )?;
        }
    }
    Ok(())
}

/// Ends the effect of [`end_as_first_process`]. Call this when a command has its own handlers.
/// [`defer`] needs no such call, because a blocked signal reaches no handler.
pub fn take_over() {
    ENDS_AT_ONCE.store(false, Ordering::SeqCst);
}

/// Blocks the signals that end the program, so that one thread can wait for them. Call this before
/// other threads start, because threads inherit the blocked signals.
pub fn defer() -> nix::Result<SigSet> {
    let signals = endings();
    signals.thread_block()?;
    Ok(signals)
}

/// Leaves out the signals that the caller ignores. They would arrive if they were blocked or handled.
fn endings() -> SigSet {
    let ignored = ignored();
    [SIGINT, SIGTERM, SIGHUP, SIGQUIT].into_iter().filter(|it| !ignored.contains(*it)).collect()
}

fn is_first_process() -> bool {
    process::id() == 1
}

/// Ends the program by this signal. A shell would continue its script after a plain exit.
pub fn die_by(signal: Signal) -> ! {
    // The first process of a container cannot die by its own signal.
    if !is_first_process() {
        // `nix` can remove a handler only with unsafe code.
        let _ = signal_hook::low_level::emulate_default_handler(signal as i32);
    }
    process::exit(128 + signal as i32)
}

/// Returns the signals that the caller ignores, as `nohup` does. They must stay ignored.
pub fn ignored() -> SigSet {
    // The name of the process in this file can contain any byte.
    let status = std::fs::read("/proc/self/status").unwrap_or_default();
    let status = String::from_utf8_lossy(&status);
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:\t"));
    let mask = mask.and_then(|mask| u64::from_str_radix(mask, 16).ok()).unwrap_or_default();
    Signal::iterator().filter(|signal| mask >> (*signal as i32 - 1) & 1 == 1).collect()
}
