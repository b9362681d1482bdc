//! The process that becomes the job.
//!
//! It reports its group to the watcher and takes the terminal before the job begins. So the job never
//! runs unwatched, whenever `redis-lock` is killed.

use super::group::ProcessGroup;
use super::program::{self, CANNOT_START};
use super::receipt::Receipt;
use super::terminal;
use crate::failure::{Failure, LOST};
use crate::output::Output;
use nix::unistd::{Pid, close, getpgid};
use std::ffi::OsString;
use std::io::{IsTerminal, stdin, stdout};

pub const ROLE: &str = "--internal-starter";

/// Returns an exit code if the job cannot start, or `None` if the arguments are not those of a starter.
pub fn serve(args: &[OsString]) -> Option<u8> {
    let [pipe, receipt, group, is_json, program, args @ ..] = args else { return None };
    let descriptor = |word: &OsString| word.to_str()?.parse().ok();
    let group = ProcessGroup::decode(group.to_str()?)?;
    let failure = start(descriptor(pipe)?, descriptor(receipt)?, group, program, args);
    Output { is_json: is_json == "true" }.warn(&failure.message);
    Some(failure.code)
}

fn start(
    pipe: i32,
    receipt: i32,
    mut group: ProcessGroup,
    program: &OsString,
    args: &[OsString],
) -> Failure {
    group.id = Pid::this();
    if let Err(error) = std::fs::write(format!("/proc/self/fd/{pipe}"), group.encode()) {
        return Failure::new(CANNOT_START, format!("cannot reach the watcher: {error}"));
    }
    let _ = close(pipe);
    if group.time_left().is_zero() {
        return Failure::new(LOST, "the lock was lost before the job could start");
    }
    // In a pipeline, another program may need the terminal. The job then gets the terminal only on
    // first use.
    if stdin().is_terminal()
        && stdout().is_terminal()
        && let Ok(caller) = getpgid(Some(Pid::parent()))
    {
        terminal::pass(caller, group.id);
    }
    let receipt = match Receipt::sign(receipt) {
        Ok(receipt) => receipt,
        Err(error) => return Failure::new(CANNOT_START, format!("cannot start the job: {error}")),
    };
    let error = program::exec(program, args);
    receipt.revoke();
    program::explain(program, &error)
}
