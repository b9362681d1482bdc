//! `LOCK.GUARD`
//!
//! No other command can run between the token check and the guarded command. The guarded command
//! runs with the permissions of the client. Only the guarded command is propagated, not LOCK.GUARD
//! itself.

use super::arguments::{Arguments, KEY};
use super::{dispatch, guarded};
use crate::cluster::slot_of;
use crate::error::Error;
use crate::permission::permission_at_any_size;
use crate::server::api::Access;
use crate::server::call::Permission;
use crate::server::client_call::NoReply;
use crate::server::command::{Arg, ArgKind, Command, KeyUse, Keys};
use crate::server::{Context, Name, Reply};
use crate::{counters, state};

pub const COMMAND: Command = Command {
    name: c"lock.guard",
    // The server applies these flags before the module sees the guarded command. So a guarded read
    // also goes to the master, and waits while writes are paused.
    flags: c"write",
    arity: -4,
    keys: Keys::First(KeyUse::Reads),
    categories: c"write slow",
    tips: c"nondeterministic_output",
    summary: c"Runs a command if a token is live. Returns its reply, else the error STALE.",
    since: c"0.1.0",
    complexity: c"That of the command",
    args: &[
        KEY,
        Arg::new(c"token", ArgKind::Integer),
        Arg::new(c"command", ArgKind::String),
        Arg::new(c"arg", ArgKind::String).repeated(),
    ],
};

/// The number of arguments before the guarded command: LOCK.GUARD, the key and the token.
const ARGS_BEFORE: usize = 3;

pub fn run(ctx: Context<'_>, args: &[Name<'_>]) -> Reply {
    guard(ctx, args).into()
}

fn guard(ctx: Context<'_>, all: &[Name<'_>]) -> Result<Reply, Error> {
    let mut args = Arguments::new(&COMMAND, all);
    let key = args.required()?;
    let token = args.token()?;
    let command = args.required()?;
    if !state::is_master() {
        return Err(Error::ReadOnly);
    }
    if state::is_stopped() {
        return Err(Error::Stopped);
    }
    let words = &all[ARGS_BEFORE..];
    let Some(access) = guarded::access_of(words.iter().map(|word| word.bytes())) else {
        return Ok(refusal(ctx, command));
    };
    check_keys(ctx, key, words, access)?;
    let is_live = {
        let at = dispatch::open(ctx, &[key], Access::Read)?.keys[0];
        state::read(|engine| engine.is_live(state::boot_now(), &at, token))
    };
    if !is_live {
        dispatch::check_loss_is_sure(state::boot_now())?;
        counters::count_stale_guard();
        return Err(Error::Stale(token));
    }
    ctx.run_for_client(command, &words[1..], access).map_err(|reason| match reason {
        NoReply::NotRun => Error::TryAgain,
        NoReply::WrongType => Error::WrongType,
        NoReply::CannotWait => Error::GuardedCannotWait,
        NoReply::Withheld => Error::GuardedWithheld,
    })
}

/// Returns the error for a command that LOCK.GUARD cannot run. The error says why.
fn refusal(ctx: Context<'_>, command: Name<'_>) -> Reply {
    let flags = ctx.command_flags(command);
    let has = |name| flags.iter().flatten().any(|flag| flag == name);
    let reason = if flags.is_none() {
        "this server has no such command"
    } else if has("blocking") {
        "this command can block"
    } else if has("module") && has("readonly") {
        "this command belongs to a module, so use a script with LOCK.FENCE"
    } else if has("module") {
        "this command belongs to a module"
    } else if has("readonly") && !has("noscript") {
        "this command names no key, or is newer than the module"
    } else {
        return Error::GuardedCommand.into();
    };
    Reply::Error(format!("ERR LOCK.GUARD runs plain data commands only: {reason}"))
}

/// Rejects guarded commands that use the key of the lock. In a cluster, also rejects keys in a
/// different slot than the lock, because the server checks only the lock's slot.
fn check_keys(
    ctx: Context<'_>,
    lock: Name<'_>,
    command: &[Name<'_>],
    access: Access,
) -> Result<(), Error> {
    let is_cluster = state::read(|engine| engine.settings().is_cluster);
    let lock_name = lock.bytes();
    let is_lock = |name: &Name<'_>| name.bytes() == lock_name;
    // Most commands do not mention the lock, so it does not matter which arguments are keys.
    if !is_cluster && !command.iter().any(is_lock) {
        return Ok(());
    }
    let mut keys = keys_of(ctx, command);
    if keys.iter().any(is_lock) {
        return Err(match access {
            Access::Read => Error::GuardedKeyRead,
            Access::Write => Error::GuardedKey,
        });
    }
    if !is_cluster {
        return Ok(());
    }
    if keys.iter().any(|key| slot_of(key.bytes()) != slot_of(lock.bytes())) {
        return Err(Error::GuardedSlot);
    }
    // While a cluster slot migrates, some of its keys are already on another server. A read
    // must not take such a key for a missing one, also if this server is full.
    keys.push(lock);
    match permission_at_any_size(ctx, &keys) {
        Permission::NotHere => Err(Error::TryAgain),
        Permission::Granted | Permission::Refused(_) => Ok(()),
    }
}

/// Returns the keys of a command. Returns no keys if the command is invalid, because the server
/// refuses to run an invalid command.
fn keys_of<'call>(ctx: Context<'_>, command: &[Name<'call>]) -> Vec<Name<'call>> {
    // `key_positions`, which asks the server, finds no keys in
    // `MSETEX numkeys key value [key value ...]`.
    if let [name, count, pairs @ ..] = command
        && name.bytes().eq_ignore_ascii_case(b"MSETEX")
    {
        let count = str::from_utf8(count.bytes()).ok().and_then(|count| count.parse().ok());
        return pairs.iter().step_by(2).take(count.unwrap_or(0)).copied().collect();
    }
    // `key_positions` mistakes the key after STORE for an option if the key is named like one.
    if let [name, source, options @ ..] = command
        && name.bytes().eq_ignore_ascii_case(b"SORT")
    {
        return [*source].into_iter().chain(sort_target(options)).collect();
    }
    let positions = ctx.key_positions(command).unwrap_or_default();
    positions.iter().filter_map(|&at| command.get(at).copied()).collect()
}

/// Returns the key in which SORT stores its result. The last STORE counts.
fn sort_target<'call>(options: &[Name<'call>]) -> Option<Name<'call>> {
    let mut target = None;
    let mut words = options.iter().copied();
    // The values of LIMIT are numbers, so they cannot be mistaken for options.
    while let Some(option) = words.next() {
        // The server reads an option only up to its first zero byte.
        let option = option.bytes().split(|byte| *byte == 0).next().unwrap_or_default();
        let is_named = |name: &[u8]| option.eq_ignore_ascii_case(name);
        if is_named(b"STORE") {
            target = words.next();
        } else if is_named(b"BY") || is_named(b"GET") {
            words.next();
        }
    }
    target
}
