//! `LOCK.GUARD`
//!
//! No other command can run between the token check and the guarded command. The guarded command
//! runs with the permissions of the client. Only the guarded command is propagated, not LOCK.GUARD
//! itself. A write is a commit of one command, with its plain reply.
//!
//! With OWNER, a client can send a read before it knows its token. An owner can have a later hold
//! than its client thinks, so only a token allows a write.

use super::arguments::{Arguments, KEY, reject_token_as_owner};
use super::guarded::Confirmed;
use super::{dispatch, guarded, plain, replay};
use crate::error::{Error, Guarded};
use crate::permission::permission_at_any_size;
use crate::server::api::Access;
use crate::server::batch::Batch;
use crate::server::call::Permission;
use crate::server::client_call::NoReply;
use crate::server::command::{Arg, ArgKind, Command, KeyUse, Keys};
use crate::server::{Context, Name, Reply};
use crate::state;
use redis_lock_core::{Confirmations, Engine, Token};
use std::rc::Rc;

pub const COMMAND: Command = Command {
    name: c"lock.guard",
    // The server applies these flags before the module sees the guarded command. So a guarded read
    // also goes to the master, and waits while writes are paused.
    flags: c"write",
    arity: -4,
    keys: Keys::First(KeyUse::Reads),
    categories: c"write slow",
    tips: c"nondeterministic_output",
    summary: c"Runs a command if a token is live. Returns its reply, else the error STALE. With \
               OWNER, the command must be a read.",
    since: c"0.1.0",
    complexity: c"That of the command, plus O(H) where H is the number of holders",
    args: &[
        KEY,
        Arg::new(
            c"holder",
            ArgKind::OneOf(&[
                Arg::new(c"token", ArgKind::Integer),
                Arg::choice(c"OWNER", c"owner", ArgKind::String),
            ]),
        ),
        Arg::new(c"command", ArgKind::String),
        Arg::new(c"arg", ArgKind::String).repeated(),
    ],
};

/// How the client names its hold.
#[derive(Clone, Copy)]
enum Holder<'call> {
    Token(Token),
    Owner(&'call [u8]),
}

pub fn run(ctx: Context<'_>, args: &[Name<'_>]) -> Reply {
    guard(ctx, args).into()
}

fn guard(ctx: Context<'_>, all: &[Name<'_>]) -> Result<Reply, Error> {
    let mut args = Arguments::new(&COMMAND, all);
    let key = args.required()?;
    let holder = match args.take(b"OWNER") {
        true => Holder::Owner(args.owner()?),
        false => Holder::Token(args.token()?),
    };
    let words = args.rest();
    let command = args.required()?;
    guarded::check_role()?;
    let Some(access) = plain::access_of(words.iter().map(|word| word.bytes())) else {
        return Err(Error::GuardedCommand(guarded::why_not_plain(ctx, command)));
    };
    check_keys(ctx, key, words, access)?;
    match (holder, access) {
        (Holder::Owner(owner), Access::Read) => check_owner(ctx, key, owner)?,
        (Holder::Owner(_), Access::Write) => return Err(Error::GuardedOwnerWrite),
        (Holder::Token(token), Access::Read) => _ = guarded::check_token(ctx, key, token)?,
        (Holder::Token(token), Access::Write) => {
            replay::check(ctx, Guarded::Guard, &[words])?;
            guarded::check_quarantine()?;
            guarded::count_write(guarded::check_token(ctx, key, token)?, token);
            if state::read(Engine::confirms_commits)
                && let Some(reply) = write_and_wait(ctx, words)?
            {
                return Ok(reply);
            }
        }
    }
    ctx.run_for_client(command, &words[1..], access).map_err(|reason| match reason {
        NoReply::NotRun => Error::TryAgain,
        NoReply::WrongType => Error::WrongType,
        NoReply::CannotWait => Error::GuardedCannotWait,
        NoReply::Withheld => Error::GuardedWithheld,
    })
}

/// Fails unless the owner has a live hold. That is the usual fate of a waiter's read, and no sign of
/// a lost lock. So INFO does not count it.
fn check_owner(ctx: Context<'_>, lock: Name<'_>, owner: &[u8]) -> Result<(), Error> {
    let target = dispatch::open(ctx, &[lock], Access::Read)?;
    let now = state::boot_now();
    if state::read(|engine| engine.is_held_by(now, &target.keys[0], owner)) {
        return Ok(());
    }
    reject_token_as_owner(&target.keys, owner)?;
    dispatch::check_loss_is_sure(now)?;
    Err(Error::StaleOwner)
}

/// Returns `None` if the command has not run, and needs no replica.
fn write_and_wait(ctx: Context<'_>, command: &[Name<'_>]) -> Result<Option<Reply>, Error> {
    // Such a command does not run, and only gets its error.
    if ctx.would_lose_error(command[0], &command[1..]) {
        return Ok(None);
    }
    let confirmed = Confirmed {
        by: Guarded::Guard,
        needed: Confirmations::All,
        commands: &[command],
        keys: &guarded::keys_of(ctx, command).unwrap_or_default(),
        has_write: true,
    };
    confirmed.run(ctx, &Rc::new(Batch::of_one()))
}

/// Rejects guarded commands that use the key of the lock. In a cluster, also rejects keys in a
/// different slot than the lock, because the server checks only the lock's slot.
fn check_keys(
    ctx: Context<'_>,
    lock: Name<'_>,
    command: &[Name<'_>],
    access: Access,
) -> Result<(), Error> {
    let is_cluster = dispatch::is_cluster();
    let lock_name = lock.bytes();
    let is_lock = |name: &Name<'_>| name.bytes() == lock_name;
    // Most commands do not mention the lock, so it does not matter which arguments are keys.
    if !is_cluster && !command.iter().any(is_lock) {
        return Ok(());
    }
    // The server itself refuses an invalid command.
    let mut keys = guarded::keys_of(ctx, command).unwrap_or_default();
    if keys.iter().any(is_lock) {
        return Err(match access {
            Access::Read => Error::GuardedKeyRead,
            Access::Write => Error::GuardedKey,
        });
    }
    if !is_cluster {
        return Ok(());
    }
    keys.push(lock);
    if !dispatch::have_one_slot(&keys) {
        return Err(Error::GuardedSlot);
    }
    // While a cluster slot migrates, some of its keys are already on another server. A read
    // must not take such a key for a missing one, also if this server is full.
    match permission_at_any_size(ctx, &keys) {
        Permission::NotHere => Err(Error::TryAgain),
        Permission::Granted | Permission::Refused(_) => Ok(()),
    }
}
