//! Child processes.

use super::{eventually, pass};
use std::process::{Child, ChildStdout, Command, ExitStatus};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// A running program. Dropping this value kills it with SIGKILL, and waits until it has ended.
pub struct Process(Arc<Mutex<Shared>>);

/// Lets another thread pause a [`Process`].
pub(crate) struct Pauser(Arc<Mutex<Shared>>);

/// The ID of a reaped process can belong to another program. So one mutex covers reaping and
/// signals.
struct Shared {
    child: Child,
    state: State,
}

#[derive(PartialEq)]
enum State {
    Running,
    /// A [`Pauser`] has stopped the process.
    Paused,
    /// The test has stopped the process, and only the test continues it.
    Frozen,
}

impl Process {
    pub fn start(command: &mut Command) -> Self {
        let child = command.spawn();
        let child =
            child.unwrap_or_else(|error| panic!("{}: {error}", command.get_program().display()));
        Self(Arc::new(Mutex::new(Shared { child, state: State::Running })))
    }

    pub fn id(&self) -> u32 {
        lock(&self.0).child.id()
    }

    /// Returns the standard output, which must be a pipe.
    pub fn take_output(&mut self) -> ChildStdout {
        lock(&self.0).child.stdout.take().expect("a pipe")
    }

    /// Sends the process a signal, such as STOP or CONT, unless it has ended.
    pub fn signal(&self, name: &str) {
        let mut shared = lock(&self.0);
        shared.signal(name);
        match name {
            "STOP" => shared.state = State::Frozen,
            "CONT" => shared.state = State::Running,
            _ => {}
        }
    }

    /// Returns the exit status, or `None` while the process runs.
    pub fn status(&mut self) -> Option<ExitStatus> {
        lock(&self.0).status()
    }

    pub fn wait_for_end(&mut self) {
        eventually("the process ends", || self.status());
    }

    pub(crate) fn pauser(&self) -> Pauser {
        Pauser(Arc::clone(&self.0))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let child = &mut lock(&self.0).child;
        // The process may already have ended.
        child.kill().ok();
        child.wait().ok();
    }
}

impl Pauser {
    /// Stops the process for the duration `time`. Returns whether the process still exists.
    pub(crate) fn pause(&self, time: Duration) -> bool {
        let mut shared = lock(&self.0);
        if shared.state == State::Running {
            shared.signal("STOP");
            shared.state = State::Paused;
        }
        drop(shared);
        pass(time);
        let mut shared = lock(&self.0);
        if shared.state == State::Paused {
            shared.signal("CONT");
            shared.state = State::Running;
        }
        shared.status().is_none()
    }
}

impl Shared {
    fn status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("our own child")
    }

    fn signal(&mut self, name: &str) {
        if self.status().is_some() {
            return;
        }
        let pid = self.child.id().to_string();
        // A small system has no program `kill`, but its shell has that command.
        let sent = Command::new("sh").args(["-c", &format!("kill -s {name} {pid}")]).status();
        assert!(sent.expect("a shell").success(), "SIG{name} to {pid}");
    }
}

/// Ignores an earlier panic, because a test that has failed must still kill its process.
fn lock(shared: &Mutex<Shared>) -> MutexGuard<'_, Shared> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}
