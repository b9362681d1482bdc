//! Starts the program of a job, or finds out why it cannot start.

use crate::failure::{Failure, Result};
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access};
use std::env;
use std::ffi::{OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

pub const CANNOT_START: u8 = 126;
const NOT_FOUND: u8 = 127;
/// Linux reads at most this many bytes of the `#!` line.
const MAX_LINE_BYTES: u64 = 256;

/// Fails if the job or the interpreter in its first line is missing or not executable.
pub fn check(program: &OsStr) -> Result {
    let path = find(program).map_err(|error| cannot_run(program, &error, &error.to_string()))?;
    for interpreter in path.as_deref().and_then(interpreters).unwrap_or_default() {
        if let Err(error) = find(interpreter.as_ref()) {
            let cause = match interpreter.ends_with('\r') {
                true => "its first line ends with CRLF: save it with Unix line ends".to_owned(),
                false => format!("its interpreter {interpreter}: {error}"),
            };
            return Err(cannot_run(program, &error, &cause));
        }
    }
    Ok(())
}

/// Replaces this process with the job. Returns only if that fails.
pub fn exec(program: &OsStr, args: &[OsString]) -> io::Error {
    let error = Command::new(program).args(args).exec();
    // glibc gives a script without `#!` to the shell. A release contains musl, which does not.
    if error.raw_os_error() == Some(Errno::ENOEXEC as i32)
        && let Ok(Some(script)) = find(program)
    {
        return Command::new("/bin/sh").arg(script).args(args).exec();
    }
    error
}

/// Explains an error of `exec`, which blames the job for a missing interpreter.
pub fn explain(program: &OsStr, error: &io::Error) -> Failure {
    if let Err(failure) = check(program) {
        return failure;
    }
    if error.kind() == ErrorKind::NotFound && matches!(find(program), Ok(Some(_))) {
        return cannot_run(program, error, "it exists, but its interpreter or loader does not");
    }
    cannot_run(program, error, &error.to_string())
}

/// Returns `None` without PATH, because the C library then searches its default folders.
fn find(program: &OsStr) -> io::Result<Option<PathBuf>> {
    let paths = match program.as_encoded_bytes().contains(&b'/') {
        true => vec![PathBuf::from(program)],
        false => match env::var_os("PATH") {
            Some(all) => env::split_paths(&all).map(|folder| folder.join(program)).collect(),
            None => return Ok(None),
        },
    };
    match paths.iter().find(|it| it.is_file() && access(*it, AccessFlags::X_OK).is_ok()) {
        Some(path) => Ok(Some(path.clone())),
        None if paths.iter().any(|it| it.exists()) => Err(Errno::EACCES.into()),
        None => Err(Errno::ENOENT.into()),
    }
}

/// Returns the program behind `#!`, and the program that `env` is to start.
fn interpreters(script: &Path) -> Option<Vec<String>> {
    let mut start = Vec::new();
    File::open(script).ok()?.take(MAX_LINE_BYTES).read_to_end(&mut start).ok()?;
    let line = start.strip_prefix(b"#!")?.split(|byte| *byte == b'\n').next()?;
    let words = str::from_utf8(line).ok()?.split([' ', '\t']).filter(|word| !word.is_empty());
    match words.collect::<Vec<_>>()[..] {
        [env, name] if env.ends_with("/env") && !name.starts_with('-') && !name.contains('=') => {
            Some(vec![env.to_owned(), name.to_owned()])
        }
        // Linux does not look for the interpreter in PATH.
        [path, ..] if path.contains('/') => Some(vec![path.to_owned()]),
        _ => None,
    }
}

fn cannot_run(program: &OsStr, error: &io::Error, cause: &str) -> Failure {
    let code = if error.kind() == ErrorKind::NotFound { NOT_FOUND } else { CANNOT_START };
    Failure::new(code, format!("cannot run {}: {cause}", program.display()))
}
