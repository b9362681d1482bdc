//! `LOCK.COMMIT`
//!
//! The server cannot undo a command, so every check comes before the first command runs. The server
//! propagates the commands as one transaction, without LOCK.COMMIT itself. With RELEASE, the end of
//! the hold and the next grant belong to that transaction.
//!
//! Once a command has run, the only errors are `HALTED`, `UNBLOCKED` and internal ones. Client
//! libraries send a command again after words such as `TRYAGAIN` and `NOREPLICAS`.
//!
//! The packages recognize a refusal by its first words, which `docs/ERRORS.md` lists. So a new
//! refusal must begin like one of those.

use super::arguments::{Arguments, KEY};
use super::dispatch::Target;
use super::guarded::Confirmed;
use super::{dispatch, guarded, plain, replay};
use crate::cluster::{slot_of, unused_key_in};
use crate::error::{Error, Guarded};
use crate::permission::{permission, permission_at_any_size};
use crate::server::api::{Access, OwnedName, is_write_paused};
use crate::server::batch::Batch;
use crate::server::call::{Invalid, Keys as KeyList, Permission};
use crate::server::command::{Arg, ArgKind, Command, KeyUse, Keys};
use crate::server::{Context, Name, Reply};
use crate::state;
use redis_lock_core::{Bytes, Confirmations, Engine, Event, Release, Token};
use std::rc::Rc;

pub const COMMAND: Command = Command {
    name: c"lock.commit",
    flags: c"write",
    arity: -5,
    keys: Keys::First(KeyUse::Reads),
    categories: c"write slow",
    tips: c"nondeterministic_output",
    summary: c"Runs commands in one step if a token is live. Returns their replies when the \
               replicas have the writes. RELEASE also ends the hold.",
    since: c"0.7.0",
    complexity: c"That of the commands, plus O(H) where H is the number of holders",
    args: &[
        KEY,
        Arg::new(c"token", ArgKind::Integer),
        Arg::option(c"RELEASE", c"release", ArgKind::Flag),
        Arg::option(c"REPLICAS", c"replicas", ArgKind::Integer).shown_as(c"n"),
        Arg { is_multiple: true, ..Arg::new(c"commands", ArgKind::Block(ONE_COMMAND)) },
    ],
};

const ONE_COMMAND: &[Arg] = &[
    Arg::new(c"argc", ArgKind::Integer),
    Arg::new(c"command", ArgKind::String),
    Arg::new(c"arg", ArgKind::String).repeated(),
];

/// The keys that a commit's commands use, and whether one of the commands writes.
#[derive(Default)]
struct Footprint<'call> {
    keys: KeyList<'call>,
    has_write: bool,
    /// The number of the first command that has a key outside the lock's cluster slot.
    other_slot: Option<usize>,
}

pub fn run(ctx: Context<'_>, args: &[Name<'_>]) -> Reply {
    commit(ctx, args).into()
}

fn commit(ctx: Context<'_>, all: &[Name<'_>]) -> Result<Reply, Error> {
    let mut args = Arguments::new(&COMMAND, all);
    let lock = args.required()?;
    let token = args.token()?;
    let releases = args.take(b"RELEASE");
    let replicas = args.replicas()?;
    let releases = releases || args.take(b"RELEASE");
    let commands = args.commands()?;
    let needed = confirmations(replicas)?;
    guarded::check_role()?;

    let footprint = inspect(ctx, &args, lock, &commands)?;
    if let Some(index) = ctx.first_forbidden(&commands) {
        return Err(Error::CommitPermission(index + 1));
    }
    if releases {
        check_release(ctx, lock)?;
    }
    if let Some(number) = footprint.other_slot {
        return Err(Error::CommitSlot(number));
    }
    check_slot_is_stable(ctx, lock)?;
    let flags = ctx.flags();
    if footprint.has_write && flags.is_out_of_memory() {
        check_permission(permission(ctx, &[lock]))?;
    }
    if footprint.has_write {
        replay::check(ctx, Guarded::Commit, &commands)?;
    }
    guarded::check_quarantine()?;
    let at = guarded::check_token(ctx, lock, token)?;
    let owner = |engine: &Engine| Some(Bytes::from(&*engine.hold(at.lock?, token)?.owner));
    let leaving = if releases { state::read(owner) } else { None };
    if footprint.has_write {
        guarded::count_write(at, token);
    }

    let batch = Rc::new(Batch::default());
    let Footprint { ref keys, has_write, .. } = footprint;
    let withheld = match needed {
        Some(needed) => {
            Confirmed { by: Guarded::Commit, needed, commands: &commands, keys, has_write }
                .run(ctx, &batch)?
        }
        None => None,
    };
    if withheld.is_none() {
        if has_write && ctx.would_lose_reply(flags) {
            return Err(Error::CommitBesideIndex);
        }
        batch.run(ctx, &commands, keys);
    }
    if let Some(owner) = leaving {
        if withheld.is_some() && needed != Some(Confirmations::One) {
            state::inform(Event::CommitReleases(at));
        }
        // An error would tell the client that the commands have not run. The release fails only if
        // the hold has gone meanwhile, or the engine has stopped.
        release(ctx, lock, &owner, token).ok();
    }
    withheld.or_else(|| batch.reply(ctx)).ok_or(Error::CommitWithheld)
}

/// Fails unless this client could send LOCK.RELEASE now. LOCK.COMMIT itself needs only the right to
/// read the lock's key.
fn check_release(ctx: Context<'_>, lock: Name<'_>) -> Result<(), Error> {
    let name = OwnedName::new(b"LOCK.RELEASE");
    // No ACL rule depends on the owner, and the server refuses an empty one.
    let owner = OwnedName::new(b"");
    if ctx.first_forbidden(&[&[name.name(), lock, owner.name()]]).is_some() {
        return Err(Error::CommitReleasePermission);
    }
    if is_write_paused() { Err(Error::CommitReleasePaused) } else { Ok(()) }
}

/// Ends the hold, and serves the next waiter. The commit's wait for the replicas covers both.
fn release(ctx: Context<'_>, lock: Name<'_>, owner: &[u8], token: Token) -> Result<Reply, Error> {
    // Otherwise, the replicas would get all commands again, as leftover arguments.
    let ctx = ctx.without_request();
    let mut target = Target::default();
    target.open_to_change(ctx, &[lock])?;
    let request =
        Release { client: None, keys: &target.keys, owner, token: Some(token), cancel: None };
    dispatch::run(ctx, state::now(), &target, Event::Release(request), |_| {})
}

/// Returns how many replicas must confirm a commit with this value of REPLICAS, if any.
fn confirmations(replicas: Option<u8>) -> Result<Option<Confirmations>, Error> {
    match replicas {
        None => Ok(state::read(Engine::confirms_commits).then_some(Confirmations::All)),
        Some(0) => Ok(None),
        _ if !state::read(|engine| engine.settings().confirm_grants) => {
            Err(Error::ReplicasUnconfirmed)
        }
        Some(1) => Ok(Some(Confirmations::One)),
        Some(_) => Ok(Some(Confirmations::Two)),
    }
}

/// Fails unless each command is a valid plain data command that leaves the lock's key alone.
fn inspect<'call>(
    ctx: Context<'_>,
    args: &Arguments<'_>,
    lock: Name<'call>,
    commands: &[&[Name<'call>]],
) -> Result<Footprint<'call>, Error> {
    let mut footprint = Footprint::default();
    for (number, words) in (1..).zip(commands) {
        let unknown = || args.wrong_argc(number, "is unknown to this server");
        let Some(access) = plain::access_of(words.iter().map(|word| word.bytes())) else {
            if !ctx.has_command(words[0].bytes()) {
                return Err(unknown());
            }
            return Err(Error::CommitCommand(number, guarded::why_not_plain(ctx, words[0])));
        };
        let mut keys = guarded::keys_of(ctx, words).map_err(|invalid| match invalid {
            Invalid::Unknown => unknown(),
            Invalid::Arity => args.wrong_argc(number, "has the wrong number of arguments"),
        })?;
        // The server does not check the arity of a command without keys, such as XGROUP alone.
        if keys.is_empty() {
            return Err(args.wrong_argc(number, "names no key"));
        }
        if keys.iter().any(|key| key.bytes() == lock.bytes()) {
            return Err(Error::CommitKey(number));
        }
        footprint.keys.extend(&keys);
        footprint.has_write |= access == Access::Write;
        keys.push(lock);
        if !dispatch::have_one_slot(&keys) {
            footprint.other_slot.get_or_insert(number);
        }
    }
    Ok(footprint)
}

/// Fails while the lock's slot migrates key by key, from this server or to it. The server then
/// refuses a command for a missing key, even for one that an earlier command has just deleted. So
/// it is not enough that all keys are here now.
fn check_slot_is_stable(ctx: Context<'_>, lock: Name<'_>) -> Result<(), Error> {
    if !dispatch::is_cluster() {
        return Ok(());
    }
    let missing = OwnedName::new(&unused_key_in(slot_of(lock.bytes())));
    check_permission(permission_at_any_size(ctx, &[lock, missing.name()]))
}

fn check_permission(permission: Permission) -> Result<(), Error> {
    match permission {
        Permission::Granted => Ok(()),
        Permission::NotHere => Err(Error::TryAgain),
        Permission::Refused(error) => Err(Error::OfServer(error)),
    }
}
