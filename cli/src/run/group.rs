//! The process group of the job, and the time at which it must be gone.

use crate::clock::now;
use nix::errno::Errno;
use nix::sys::signal::{Signal, killpg};
use nix::unistd::Pid;
use std::time::Duration;

pub struct Group {
    pub id: Pid,
    /// The end of the lease.
    pub deadline: Duration,
    grace: Duration,
    grace_end: Duration,
}

impl Group {
    pub fn new(id: Pid, deadline: Duration, grace: Duration) -> Self {
        Self { id, deadline, grace, grace_end: Duration::MAX }
    }

    /// Returns the line that tells the watcher about this group.
    pub fn encode(&self) -> String {
        format!("{} {} {}\n", self.id, self.deadline.as_millis(), self.grace.as_millis())
    }

    pub fn decode(line: &str) -> Option<Self> {
        let mut words = line.split_whitespace();
        let id = Pid::from_raw(words.next()?.parse().ok()?);
        let mut time = || words.next()?.parse().ok().map(Duration::from_millis);
        Some(Self::new(id, time()?, time()?))
    }

    /// Does nothing if the group is empty.
    pub fn send(&self, signal: Signal) {
        let _ = killpg(self.id, signal);
    }

    /// Asks all processes to end, even stopped ones, and begins the grace period.
    pub fn end(&mut self, signal: Signal) {
        self.send(signal);
        self.send(Signal::SIGCONT);
        self.grace_end = self.grace_end.min(now() + self.grace);
    }

    pub fn is_ending(&self) -> bool {
        self.grace_end != Duration::MAX
    }

    pub fn is_empty(&self) -> bool {
        killpg(self.id, None) == Err(Errno::ESRCH)
    }

    /// Returns the time until the group must be killed.
    pub fn time_left(&self) -> Duration {
        self.deadline.min(self.grace_end).saturating_sub(now())
    }

    /// Kills the group if its time is over, and returns whether it did.
    pub fn kill_if_late(&self) -> bool {
        let is_late = self.time_left().is_zero();
        if is_late {
            self.send(Signal::SIGKILL);
        }
        is_late
    }
}
