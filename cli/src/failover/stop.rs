//! Holds back the signals that end the program, until the group has one master again.

use crate::failure::{FAILED, Failure, Result};
use crate::output::Output;
use crate::signals;
use nix::sys::signal::{SigSet, Signal};
use std::sync::{Arc, OnceLock};
use std::thread;

pub struct Stop(Arc<OnceLock<Signal>>);

impl Stop {
    /// Must be called before other threads start, which inherit the blocked signals.
    pub fn watch() -> Result<Self> {
        // After Ctrl-Z, the pause would end while a sentinel promotes a replica.
        SigSet::from(Signal::SIGTSTP).thread_block()?;
        let deferred = signals::defer()?;
        let received = Arc::new(OnceLock::new());
        let stop = Self(received.clone());
        thread::Builder::new().spawn(move || deferred.wait().map(|it| received.set(it)))?;
        Ok(stop)
    }

    /// Fails if a signal has arrived.
    pub fn check(&self) -> Result {
        match self.0.get() {
            Some(signal) => Err(Failure::new(FAILED, format!("stopped by {signal}"))),
            None => Ok(()),
        }
    }

    /// Returns the result, unless a signal has arrived. That signal then ends the program.
    pub fn end(&self, result: Result, out: Output) -> Result {
        let Some(signal) = self.0.get() else { return result };
        if let Err(failure) = result {
            out.warn(&failure.message);
        }
        signals::die_by(*signal)
    }
}
