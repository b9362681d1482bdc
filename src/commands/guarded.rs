//! The checks that LOCK.GUARD and LOCK.COMMIT make before they run a command, and their wait for
//! the replicas.

use super::dispatch;
use crate::error::{Error, Guarded};
use crate::server::api::Access;
use crate::server::batch::Batch;
use crate::server::call::{Invalid, Keys};
use crate::server::{Context, Name, Reply};
use crate::{counters, deferred, restart, state};
use redis_lock_core::{Confirmations, Engine, Event, FileEvent, FileState, KeyRef, Refusal, Token};
use std::rc::Rc;

/// Fails unless this server can tell whether a token is live.
#[inline(always)]
pub fn check_role() -> Result<(), Error> {
    if !state::is_master() {
        return Err(Error::ReadOnly);
    }
    if state::is_stopped() {
        return Err(Error::Stopped);
    }
    restart::check_holds_are_known()
}

/// Fails if another master may have replaced this one, or may have ended a token that is live here.
#[inline(always)]
pub fn check_quarantine() -> Result<(), Error> {
    match state::read(|engine| engine.quarantine_of_commits(state::boot_now())) {
        Some(quarantine) => Err(Error::Refused(Refusal::Quarantine(quarantine))),
        None => Ok(()),
    }
}

/// Fails unless the token is live. Returns the key with its lock.
// With two callers, the compiler would not inline this, and LOCK.GUARD would get slower.
#[inline(always)]
pub fn check_token<'call>(
    ctx: Context<'call>,
    lock: Name<'call>,
    token: Token,
) -> Result<KeyRef<'call>, Error> {
    let at = dispatch::open(ctx, &[lock], Access::Read)?.keys[0];
    if !state::read(|engine| engine.is_live(state::boot_now(), &at, token)) {
        dispatch::check_loss_is_sure(state::boot_now())?;
        counters::count_stale_guard();
        return Err(Error::Stale(token));
    }
    Ok(at)
}

/// Records that the owner of a live token is about to write, so that it loses its hold if a
/// restart loses the write.
#[inline(always)]
pub fn count_write(at: KeyRef<'_>, token: Token) {
    if state::read(Engine::lease_file) == FileState::On {
        state::inform(Event::File(FileEvent::Write(at, token)));
    }
}

/// Commands whose replies wait for the replicas.
pub struct Confirmed<'a, 'call> {
    pub by: Guarded,
    pub needed: Confirmations,
    pub commands: &'a [&'a [Name<'call>]],
    pub keys: &'a [Name<'call>],
    pub has_write: bool,
}

impl Confirmed<'_, '_> {
    /// Runs the commands, and withholds their replies. Runs nothing and returns `None` if the client
    /// cannot wait, and need not.
    pub fn run(&self, ctx: Context<'_>, batch: &Rc<Batch>) -> Result<Option<Reply>, Error> {
        let Self { by, needed, .. } = *self;
        // A restart of the master would erase the writes on all servers, but not the token.
        let confirms_grants = state::read(|engine| engine.settings().confirm_grants);
        if self.has_write && confirms_grants && !ctx.flags().has_aof() {
            return Err(Error::NoAof(by));
        }
        if needed == Confirmations::All {
            state::read(Engine::check_none_is_late).map_err(Error::Refused)?;
        }
        if !state::read(|engine| engine.has_replicas(needed)) {
            return Err(Error::TooFewReplicas(by));
        }
        // The server can refuse to block the client, so that comes first. The time for the replicas
        // begins last, because the commands can be slow.
        let Some(client) = deferred::block_for(ctx, batch) else {
            let insists = state::read(Engine::insists_on_waiting);
            return if insists { Err(Error::CannotWaitForReplica(by)) } else { Ok(None) };
        };
        batch.run(ctx, self.commands, self.keys);
        state::inform(Event::Committed(client, needed));
        Ok(Some(Reply::Later))
    }
}

/// Returns why a command is not among the plain data commands, or what to use instead.
pub fn why_not_plain(ctx: Context<'_>, command: Name<'_>) -> &'static str {
    let flags = ctx.command_flags(command);
    let has = |name| flags.iter().flatten().any(|flag| flag == name);
    let is_named = |name: &[u8]| command.bytes().eq_ignore_ascii_case(name);
    if flags.is_none() {
        "this server has no such command"
    } else if is_named(b"MULTI") || is_named(b"EXEC") {
        "put the commands into one LOCK.COMMIT, without MULTI and EXEC, or use a script with LOCK.FENCE"
    } else if has("blocking") {
        "this command can block"
    } else if has("module") && has("readonly") {
        "this command belongs to a module, so use a script with LOCK.FENCE"
    } else if has("module") {
        "this command belongs to a module"
    } else if has("readonly") && !has("noscript") {
        "this command names no key, or is newer than the module"
    } else {
        "use a script with LOCK.FENCE"
    }
}

/// Returns the keys of a plain data command.
pub fn keys_of<'call>(ctx: Context<'_>, command: &[Name<'call>]) -> Result<Keys<'call>, Invalid> {
    let found = ctx.keys_of(command)?;
    let is_named = |name: &Name<'_>, word: &[u8]| name.bytes().eq_ignore_ascii_case(word);
    Ok(match command {
        // The server finds no keys in `MSETEX numkeys key value [key value ...]`.
        [name, count, pairs @ ..] if is_named(name, b"MSETEX") => {
            let count = str::from_utf8(count.bytes()).ok().and_then(|count| count.parse().ok());
            pairs.iter().step_by(2).take(count.unwrap_or(0)).copied().collect()
        }
        // The server mistakes the key after STORE for an option if the key is named like one.
        [name, source, options @ ..] if is_named(name, b"SORT") => {
            [*source].into_iter().chain(SortOptions::of(options).target).collect()
        }
        _ => found,
    })
}

/// The further keys that the options of SORT name.
#[derive(Default)]
pub struct SortOptions<'call> {
    /// The key for the result. The last STORE counts.
    pub target: Option<Name<'call>>,
    /// Whether the server demands the right to read all keys.
    pub has_pattern: bool,
}

impl<'call> SortOptions<'call> {
    pub fn of(options: &[Name<'call>]) -> Self {
        let mut found = Self::default();
        let mut words = options.iter().copied();
        // The values of LIMIT are numbers, so they cannot be mistaken for options.
        while let Some(option) = words.next() {
            // The server reads an option only up to its first zero byte.
            let option = option.bytes().split(|byte| *byte == 0).next().unwrap_or_default();
            let is_named = |name: &[u8]| option.eq_ignore_ascii_case(name);
            if is_named(b"STORE") {
                found.target = words.next();
            } else if is_named(b"BY") {
                found.has_pattern |= words.next().is_some_and(|it| it.bytes().contains(&b'*'));
            } else if is_named(b"GET") {
                found.has_pattern |= words.next().is_some();
            }
        }
        found
    }
}
