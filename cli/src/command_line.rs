//! Reads the command line, and explains mistakes in it.

use crate::args::{Args, Command};
use crate::failure::USAGE;
use crate::output::{Output, printable};
use crate::time;
use clap::error::Error;
use clap::{ArgMatches, CommandFactory, Parser};
use std::ffi::OsString;

const TIME_FLAGS: [&str; 8] =
    ["-w", "-t", "--wait", "--ttl", "--grace", "--at-least", "--at-most", "--connect-timeout"];
const NO_SEPARATOR: &str =
    "`--` is missing before the job: redis-lock run [OPTIONS] <KEY>... -- <COMMAND>...";

/// Returns an exit code after printing the help, the version or an error.
pub fn read() -> Result<Args, u8> {
    let words: Vec<_> = std::env::args_os().collect();
    let error = match Args::try_parse_from(&words) {
        Ok(args) => return split_time(&args, &words).map_or(Ok(args), |cause| Err(refuse(&cause))),
        Err(error) => error,
    };
    let is_help = !error.use_stderr();
    let lacks_separator = || run_keys(&words).is_some() && !words.iter().any(|it| it == "--");
    let cause = match is_help {
        true => misplaced_help(&words),
        false => lacks_separator().then(|| NO_SEPARATOR.to_owned()),
    };
    if let Some(cause) = cause {
        return Err(refuse(&cause));
    }
    let _ = escaped(&error, &words).print();
    Err(if is_help { 0 } else { USAGE })
}

fn refuse(cause: &str) -> u8 {
    Output { is_json: false }.warn(cause);
    USAGE
}

/// Finds `-w 1h 30m KEY`, which would wait for an hour, and lock the key `30m` too.
fn split_time(args: &Args, words: &[OsString]) -> Option<String> {
    let Command::Run(run) = &args.command else { return None };
    let is_time = |word: &str| word != "0" && time::parse(word).is_ok();
    let words: Vec<_> = words.iter().map(|it| it.to_str().unwrap_or_default()).collect();
    let before_job = &words[..words.len() - run.job.len()];
    before_job.windows(3).find_map(|window| {
        let &[previous, word, next] = window else { return None };
        let value = TIME_FLAGS.iter().find_map(|flag| {
            let attached = word.strip_prefix(flag).map(|rest| rest.trim_start_matches('='));
            attached.or((previous == *flag).then_some(word)).filter(|value| is_time(value))
        })?;
        (run.keys.len() > 1 && is_time(next))
            .then(|| format!("{next} would be a key: write the time as one word, {value}{next}"))
    })
}

/// `--help` and `--version` exit with 0, so a misplaced one would look like a job that succeeded.
fn misplaced_help(words: &[OsString]) -> Option<String> {
    let is_help = |words| Args::try_parse_from(words).is_err_and(|error| !error.use_stderr());
    let at = (1..words.len()).find(|at| is_help(&words[..=*at]))?;
    // The flag is meant for the job, as in `run KEY df -h`.
    if run_keys(&words[..at]) > Some(1) && !words.iter().any(|it| it == "--") {
        return Some(NO_SEPARATOR.to_owned());
    }
    let mut command = Args::command();
    command.build();
    let flag = printable(words[at].as_encoded_bytes());
    let is_alone = words[at + 1..].iter().all(|it| command.find_subcommand(it).is_some());
    match flag.as_str() {
        "-h" | "--help" | "help" | "-V" | "--version" if is_alone => None,
        _ if flag.starts_with("-h") => {
            Some("-h shows the help: name a server with -u redis://HOST:PORT".to_owned())
        }
        _ => Some(format!("{flag} only shows a text: remove it, or the arguments after it")),
    }
}

/// Returns the number of keys before the first error, or `None` if the command is not `run`.
fn run_keys(words: &[OsString]) -> Option<usize> {
    let matches = Args::command().ignore_errors(true).try_get_matches_from(words).ok()?;
    let count = |run: &ArgMatches| run.get_raw("keys").map_or(0, Iterator::count);
    matches.subcommand_matches("run").map(count)
}

/// Returns the same error with control characters escaped, because clap quotes arguments unchanged.
fn escaped(error: &Error, words: &[OsString]) -> Error {
    let words = words.iter().map(|word| printable(word.as_encoded_bytes()));
    let same = Args::try_parse_from(words).err().filter(|it| it.kind() == error.kind());
    same.unwrap_or_else(|| Error::new(error.kind()).with_cmd(&Args::command()))
}
