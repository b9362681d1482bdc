//! The process that becomes the job.
//!
//! It reports its group to the watcher and takes the terminal before the job begins. So the job never
//! runs unwatched, whenever `redis-lock` is killed.

use super::group::Group;
use super::terminal;
use crate::failure::{Failure, LOST, Result};
use crate::output::Output;
use nix::errno::Errno;
use nix::unistd::{AccessFlags, Pid, access, close, getpgid};
use std::env;
use std::ffi::OsString;
use std::io::{self, ErrorKind, IsTerminal, stdin, stdout};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;

pub const ROLE: &str = "--internal-starter";

/// Returns an exit code if the job cannot start, or `None` if the arguments are not those of a starter.
pub fn serve(args: &[OsString]) -> Option<u8> {
    let [pipe, group, is_json, program, args @ ..] = args else { return None };
    let failure =
        start(pipe.to_str()?.parse().ok()?, Group::decode(group.to_str()?)?, program, args);
    Output { is_json: is_json == "true" }.warn(&failure.message);
    Some(failure.code)
}

fn start(pipe: i32, mut group: Group, program: &OsString, args: &[OsString]) -> Failure {
    group.id = Pid::this();
    if let Err(error) = std::fs::write(format!("/proc/self/fd/{pipe}"), group.encode()) {
        return Failure::new(126, format!("cannot reach the watcher: {error}"));
    }
    let _ = close(pipe);
    if group.time_left().is_zero() {
        return Failure::new(LOST, "the lock was lost before the job could start");
    }
    // In a pipeline, another program may need the terminal. The job then gets it when it first uses it.
    if stdin().is_terminal()
        && stdout().is_terminal()
        && let Ok(caller) = getpgid(Some(Pid::parent()))
    {
        terminal::pass(caller, group.id);
    }
    cannot_run(program, &Command::new(program).args(args).exec())
}

/// Fails if the job is missing or not executable.
pub fn check(program: &OsString) -> Result {
    let paths = match program.as_encoded_bytes().contains(&b'/') {
        true => vec![PathBuf::from(program)],
        false => match env::var_os("PATH") {
            Some(all) => env::split_paths(&all).map(|folder| folder.join(program)).collect(),
            None => return Ok(()),
        },
    };
    if paths.iter().any(|it| it.is_file() && access(it, AccessFlags::X_OK).is_ok()) {
        return Ok(());
    }
    let error = if paths.iter().any(|it| it.exists()) { Errno::EACCES } else { Errno::ENOENT };
    Err(cannot_run(program, &error.into()))
}

fn cannot_run(program: &OsString, error: &io::Error) -> Failure {
    let code = if error.kind() == ErrorKind::NotFound { 127 } else { 126 };
    Failure::new(code, format!("cannot run {}: {error}", program.display()))
}
