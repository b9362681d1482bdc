//! Starts the program of a job, or finds out why it cannot start.

use crate::failure::{Failure, Result};
use nix::errno::Errno;
use nix::unistd::{AccessFlags, access, execv};
use signal_hook::consts::SIGPIPE;
use std::convert::Infallible;
use std::env;
use std::ffi::{CString, OsStr, OsString};
use std::fs::File;
use std::io::{self, ErrorKind, Read};
use std::iter::once;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;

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
    // glibc would give a binary that the system refuses to the shell, as if it were a script.
    if let Ok(Some(file)) = find(program)
        && is_binary(&file)
        && let Err(error) = exec_without_shell(&file, program, args)
        && is_unknown_format(&error)
    {
        return error;
    }
    let error = Command::new(program).args(args).exec();
    // glibc gives a script without `#!` to the shell. A release contains musl, which does not.
    if is_unknown_format(&error)
        && let Ok(Some(script)) = find(program)
    {
        return Command::new("/bin/sh").arg(script).args(args).exec();
    }
    error
}

/// Only the system can tell whether a binary runs, because it may have an emulator.
fn exec_without_shell(file: &Path, name: &OsStr, args: &[OsString]) -> io::Result<Infallible> {
    let c_string = |word: &OsStr| CString::new(word.as_encoded_bytes());
    let words = once(name).chain(args.iter().map(OsString::as_os_str));
    let words = words.map(c_string).collect::<std::result::Result<Vec<_>, _>>()?;
    // Rust ignores SIGPIPE, and the job would inherit that. It does not inherit a handler.
    signal_hook::flag::register(SIGPIPE, Arc::default())?;
    execv(&c_string(file.as_os_str())?, &words).map_err(io::Error::from)
}

fn is_unknown_format(error: &io::Error) -> bool {
    error.raw_os_error() == Some(Errno::ENOEXEC as i32)
}

/// A script can end with an archive, so only the first line counts, as in a shell.
fn is_binary(file: &Path) -> bool {
    first_line(file).is_some_and(|line| line.contains(&0))
}

fn first_line(file: &Path) -> Option<Vec<u8>> {
    let mut start = Vec::new();
    File::open(file).ok()?.take(MAX_LINE_BYTES).read_to_end(&mut start).ok()?;
    start.split(|byte| *byte == b'\n').next().map(<[u8]>::to_vec)
}

/// Explains an error of `exec`, which blames the job for a missing interpreter.
pub fn explain(program: &OsStr, error: &io::Error) -> Failure {
    if let Err(failure) = check(program) {
        return failure;
    }
    if error.kind() == ErrorKind::NotFound && matches!(find(program), Ok(Some(_))) {
        return cannot_run(program, error, "it exists, but its interpreter or loader does not");
    }
    if is_unknown_format(error) {
        return cannot_run(program, error, "it is damaged, or is for another processor or system");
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
    let line = first_line(script)?;
    let line = line.strip_prefix(b"#!")?;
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
