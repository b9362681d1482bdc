//! Lifts the fence when a signal ends the program, even while the copy waits for a server.

use super::fence::Fence;
use crate::failure::Result;
use nix::sys::signal::SigSet;
use nix::sys::signal::Signal::{SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::{process, thread};

/// The fence, shared with a thread that waits for signals.
pub struct Shared(Arc<Mutex<Fence>>);

impl Shared {
    /// Must be called before other threads start, which inherit the blocked signals.
    pub fn new(fence: Fence, cure: &'static str) -> Result<Self> {
        // A blocked signal arrives even if the caller ignores it.
        let (all, ignored) = ([SIGINT, SIGTERM, SIGHUP, SIGQUIT], crate::ignored::signals());
        let signals: SigSet = all.into_iter().filter(|it| !ignored.contains(*it)).collect();
        signals.thread_block()?;
        let fence = Arc::new(Mutex::new(fence));
        let shared = Self(fence.clone());
        thread::Builder::new().spawn(move || {
            let Ok(signal) = signals.wait() else { return };
            let mut fence = shared.lock();
            if fence.is_kept() {
                return;
            }
            fence.lift();
            fence.out.warn(&format!("stopped by {signal}; {cure}"));
            // A shell continues its script unless the program dies by the signal. The first process
            // of a container cannot.
            if process::id() != 1 {
                let _ = signal_hook::low_level::emulate_default_handler(signal as i32);
            }
            process::exit(128 + signal as i32)
        })?;
        Ok(Self(fence))
    }

    pub fn lock(&self) -> MutexGuard<'_, Fence> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Covers errors and panics.
impl Drop for Shared {
    fn drop(&mut self) {
        self.lock().lift();
    }
}
