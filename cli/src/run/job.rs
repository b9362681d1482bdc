//! Starts the job and its watcher, and notices when they stop or end.

use super::group::ProcessGroup;
use super::signals::Action;
use super::{starter, terminal, watcher};
use crate::failure::{Failure, Result, SYSTEM};
use crate::output::Output;
use nix::fcntl::{FcntlArg, OFlag, fcntl};
use nix::sys::signal::{SigSet, Signal, kill, killpg};
use nix::sys::wait::waitpid;
use nix::unistd::{Pid, dup, getpgrp};
use rustix::process::{WaitOptions, wait};
use std::ffi::OsString;
use std::io::{ErrorKind, PipeReader, PipeWriter, Write};
use std::os::fd::AsRawFd;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

pub struct Job {
    pub group: ProcessGroup,
    /// How the group's leader has ended.
    status: Option<ExitStatus>,
    /// The time between SIGTERM and SIGKILL while the lease is extended.
    grace: Duration,
    needs_terminal: bool,
    caller_needs_terminal: bool,
    /// The watcher's end of its pipe, which a replacement of the watcher needs too.
    watcher_input: PipeReader,
    to_watcher: PipeWriter,
}

impl Job {
    pub fn start(
        command: &[OsString],
        variables: [(&str, String); 3],
        deadline: Duration,
        grace: Duration,
        last_grace: Duration,
        receipt: PipeWriter,
        out: Output,
    ) -> Result<Self> {
        // Adopt the job's orphans. If nobody reaps them, as in many containers, the group never ends.
        // QEMU does not support this, and leaves the orphans to process 1.
        let _ = nix::sys::prctl::set_child_subreaper(true);
        let (watcher_input, to_watcher) = std::io::pipe()?;
        fcntl(&to_watcher, FcntlArg::F_SETFL(OFlag::O_NONBLOCK))?;
        let watcher = Some(start_watcher(&watcher_input)?);
        // Unlike the original, a duplicate stays open in a child.
        let inherited = [dup(&to_watcher)?, dup(receipt)?];
        let mut group = ProcessGroup::new(deadline, last_grace);
        group.watcher = watcher;
        let mut starter = helper(starter::ROLE);
        starter.args(inherited.iter().map(|it| it.as_raw_fd().to_string())).arg(group.encode());
        starter.arg(out.is_json.to_string());
        group.id = spawn(starter.args(command).envs(variables))?;
        // With `stty tostop`, a message from the background would raise this signal again and again.
        let _ = SigSet::from(Signal::SIGTTOU).thread_block();
        Ok(Self {
            group,
            status: None,
            grace,
            needs_terminal: false,
            caller_needs_terminal: false,
            watcher_input,
            to_watcher,
        })
    }

    /// Acts on a signal that this process has received.
    pub fn obey(&mut self, action: Action, signal: Signal, out: Output) {
        match action {
            Action::End => self.group.end(signal, self.grace),
            // The signal would kill the workers and helpers of a daemon that do not expect it.
            Action::Forward if self.status.is_none() => _ = kill(self.group.id, signal),
            // The job's first process has ended, so its orphans take its place.
            Action::Forward => self.group.send_to_orphans(signal),
            // Ctrl-Z has also stopped the other programs of a pipeline.
            Action::Suspend => resume(getpgrp(), out),
            Action::Terminal => self.caller_needs_terminal = true,
        }
    }

    pub fn extend(&mut self, deadline: Duration) {
        if deadline > self.group.deadline + Duration::from_millis(1) {
            self.group.deadline = deadline;
            self.tell_watcher();
        }
    }

    fn tell_watcher(&mut self) {
        // The pipe is full only if somebody has stopped the watcher.
        let _ = self.to_watcher.write_all(self.group.encode().as_bytes());
    }

    /// Reaps the processes that have ended. Returns the job's status when its group is empty.
    pub fn check(&mut self, out: Output) -> Result<Option<ExitStatus>> {
        // The function of `nix` would lose the status of a death by a real-time signal.
        while let Ok(Some((id, status))) = wait(WaitOptions::NOHANG | WaitOptions::UNTRACED) {
            let id = Pid::from_raw(id.as_raw_pid());
            if let Some(signal) = status.stopping_signal() {
                self.handle_stop(signal, out);
            } else if id == self.group.id {
                self.handle_end(ExitStatus::from_raw(status.as_raw()));
            } else if self.group.watcher.take_if(|it| *it == id).is_some() && status.signaled() {
                self.tell_watcher();
                self.group.watcher = Some(start_watcher(&self.watcher_input)?);
            }
        }
        if self.needs_terminal && terminal::pass(getpgrp(), self.group.id) {
            self.needs_terminal = false;
            self.group.send(Signal::SIGCONT);
        }
        let take_terminal = |from| terminal::pass(from, getpgrp());
        if self.caller_needs_terminal && [self.group.id, getpgrp()].into_iter().any(take_terminal) {
            self.caller_needs_terminal = false;
            let _ = killpg(getpgrp(), Signal::SIGCONT);
        }
        self.group.kill_if_late();
        Ok(self.status.filter(|_| self.group.is_empty()))
    }

    fn handle_stop(&mut self, signal: i32, out: Output) {
        match Signal::try_from(signal) {
            Ok(Signal::SIGTTIN | Signal::SIGTTOU) => self.needs_terminal = true,
            Ok(Signal::SIGTSTP) => resume(self.group.id, out),
            _ => {}
        }
    }

    fn handle_end(&mut self, status: ExitStatus) {
        self.status = Some(status);
        let had_terminal = terminal::pass(self.group.id, getpgrp());
        let is_ctrl_c = had_terminal && !self.group.is_ending();
        if status.signal() == Some(Signal::SIGINT as i32) {
            // The background jobs of a shell script ignore Ctrl-C.
            self.group.end(Signal::SIGTERM, self.grace);
            // Ctrl-C has reached only the job, but must stop the caller's script too.
            if is_ctrl_c {
                let _ = killpg(getpgrp(), Signal::SIGINT);
            }
        }
    }
}

/// No process may outlive the lock, even after an error.
impl Drop for Job {
    fn drop(&mut self) {
        if !self.group.is_empty() {
            self.group.kill();
        }
        terminal::pass(self.group.id, getpgrp());
        if let Some(watcher) = self.group.watcher {
            let _ = kill(watcher, Signal::SIGKILL).and_then(|()| waitpid(watcher, None));
        }
    }
}

fn resume(group: Pid, out: Output) {
    let _ = killpg(group, Signal::SIGCONT);
    out.warn("a job cannot be suspended while it holds a lock");
}

/// Prepares a copy of this program in a new group. The path works even after an upgrade of the file.
fn helper(role: &str) -> Command {
    let mut command = Command::new("/proc/self/exe");
    command.arg0("lock-helper").arg(role).process_group(0);
    command
}

fn start_watcher(pipe: &PipeReader) -> Result<Pid> {
    spawn(
        helper(watcher::ROLE).stdin(pipe.try_clone()?).stdout(Stdio::null()).stderr(Stdio::null()),
    )
}

fn spawn(command: &mut Command) -> Result<Pid> {
    match command.spawn() {
        Ok(child) => Ok(Pid::from_raw(child.id().cast_signed())),
        Err(error) if error.kind() == ErrorKind::NotFound => {
            Err(Failure::new(SYSTEM, "/proc/self/exe is missing: mount /proc"))
        }
        Err(error) => Err(error.into()),
    }
}
