//! The signals that the program handles, and the status with which it ends.

use crate::clock::now;
use crate::signals::{die_by, ignored, take_over};
use nix::sys::signal::SigSet;
use nix::sys::signal::Signal::{
    self, SIGHUP, SIGINT, SIGQUIT, SIGTERM, SIGTSTP, SIGTTIN, SIGTTOU, SIGUSR1, SIGUSR2,
};
use std::future::poll_fn;
use std::io::Result;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::signal::unix::{self, SignalKind};

/// By default, Docker sends SIGKILL this long after SIGTERM.
const KILL_AFTER: Duration = Duration::from_secs(10);
const KILL_MARGIN: Duration = Duration::from_secs(3);

/// The effect of a signal on the job.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Action {
    /// End the job, or the wait.
    End,
    /// Hand the signal to the job, which goes on.
    Forward,
    /// Ctrl-Z.
    Suspend,
    /// Another program of this pipeline is stopped until it gets the terminal.
    Terminal,
}

struct Listener {
    signal: Signal,
    action: Action,
    stream: unix::Signal,
    has_arrived: bool,
}

pub struct Signals {
    listeners: Vec<Listener>,
    ignored: SigSet,
    first_end: Option<Duration>,
}

impl Signals {
    pub fn listen(reload_on_hup: bool) -> Result<Self> {
        let mut signals = Self { listeners: Vec::new(), ignored: ignored(), first_end: None };
        signals.add(Action::End, &[SIGTERM, SIGINT, SIGQUIT])?;
        signals.add(Action::Forward, &[SIGUSR1, SIGUSR2])?;
        if reload_on_hup {
            signals.ignored.remove(SIGHUP);
        }
        signals.add(if reload_on_hup { Action::Forward } else { Action::End }, &[SIGHUP])?;
        take_over();
        Ok(signals)
    }

    /// Keeps the terminal from stopping this process, which could then not extend the lease.
    pub fn refuse_stops(&mut self) -> Result<()> {
        self.add(Action::Suspend, &[SIGTSTP])?;
        self.add(Action::Terminal, &[SIGTTIN, SIGTTOU])
    }

    fn add(&mut self, action: Action, signals: &[Signal]) -> Result<()> {
        for &signal in signals.iter().filter(|signal| !self.ignored.contains(**signal)) {
            let stream = unix::signal(SignalKind::from_raw(signal as i32))?;
            self.listeners.push(Listener { signal, action, stream, has_arrived: false });
        }
        Ok(())
    }

    fn poll(&mut self, context: &mut Context<'_>) -> Poll<(Action, Signal)> {
        for listener in &mut self.listeners {
            if listener.stream.poll_recv(context).is_ready() {
                listener.has_arrived = true;
                if listener.action == Action::End {
                    self.first_end.get_or_insert_with(now);
                }
                return Poll::Ready((listener.action, listener.signal));
            }
        }
        Poll::Pending
    }

    pub async fn next(&mut self) -> (Action, Signal) {
        poll_fn(|context| self.poll(context)).await
    }

    /// Waits for a signal that ends the wait. Ignores other signals, because no job runs yet.
    pub async fn next_end(&mut self) -> Signal {
        loop {
            if let (Action::End, signal) = self.next().await {
                return signal;
            }
        }
    }

    /// Returns how much longer the program may wait for a server without risking a SIGKILL.
    pub fn time_left(&self) -> Duration {
        // A program that has outlived Docker's default has a more patient supervisor.
        let kill = self.first_end.map(|start| start + KILL_AFTER).filter(|kill| now() < *kill);
        kill.map_or(Duration::MAX, |kill| kill.saturating_sub(now() + KILL_MARGIN))
    }

    /// Returns the exit code that a shell reports for this status, or dies by a signal for which a
    /// shell reports the same. systemd treats a death by SIGTERM or SIGHUP as a clean exit, but not
    /// the exit codes 143 and 129. Bash continues a script unless its child has died by Ctrl-C.
    pub fn pass_on(mut self, status: ExitStatus) -> u8 {
        let code = status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default());
        // systemd can signal all processes at once, so the job may have ended first.
        while self.poll(&mut Context::from_waker(Waker::noop())).is_ready() {}
        let has_arrived =
            |signal| self.listeners.iter().any(|it| it.signal == signal && it.has_arrived);
        match Signal::try_from(code - 128) {
            Ok(signal @ (SIGTERM | SIGHUP)) if has_arrived(signal) => die_by(signal),
            Ok(SIGINT) if status.code().is_none() => die_by(SIGINT),
            _ => code as u8,
        }
    }
}
