//! Gives the terminal back when a signal ends `top`.

use nix::sys::signal::SigSet;
use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use ratatui::crossterm::{cursor, execute};

fn signals() -> SigSet {
    SIGTERM | SIGHUP | SIGINT | SIGQUIT
}

/// Keeps the signals for [`restore_and_end`]. Threads inherit this, so call it before they start.
pub fn defer() -> nix::Result<()> {
    signals().thread_block()
}

/// Needs its own thread, because the wait for a key may never return once the terminal is gone.
pub fn restore_and_end() {
    let Ok(signal) = signals().wait() else { return };
    // The lock keeps the other thread from drawing again.
    let mut terminal = std::io::stdout().lock();
    let _ = ratatui::try_restore();
    let _ = execute!(terminal, cursor::Show);
    // The first process of a container cannot die by its own signal.
    if std::process::id() != 1 {
        let _ = signal_hook::low_level::emulate_default_handler(signal as i32);
    }
    std::process::exit(128 + signal as i32);
}
