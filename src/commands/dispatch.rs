//! Functions that several lock commands share, to check and open keys and to send events to the
//! engine.

use crate::cluster::slot_of;
use crate::data_type::lock_under;
use crate::effects::{self, OpenKey, Origin};
use crate::error::Error;
use crate::permission::permission;
use crate::server::api::{Access, OtherType, OwnedName, is_write_paused};
use crate::server::call::Permission;
use crate::server::{Context, Key, Name, Reply};
use crate::{deferred, reply, state};
use redis_lock_core::{
    BootTime, Engine, Event, KeyRef, Now, Refusal, Reply as EngineReply, WaitsFor,
};
use smallvec::SmallVec;

/// The keys of a command.
#[derive(Default)]
pub struct Target<'call> {
    /// The name of each key, and the lock that is stored under it.
    pub keys: SmallVec<KeyRef<'call>, 1>,
    /// The open key, if the command has only one key.
    only: Option<(Name<'call>, Key<'call>)>,
}

impl<'call> Target<'call> {
    /// Returns the open key for [`effects::carry_out`].
    pub fn opened(&self) -> Option<OpenKey<'_>> {
        self.only.as_ref().map(|(name, key)| OpenKey { name: *name, key })
    }

    /// Opens the keys of a command that changes locks. Returns an error if some of the keys may be
    /// on another server. Returns an error on a replica, even with `replica-read-only no`, because
    /// replicas issue no tokens.
    ///
    /// The caller provides the `Target`, because a returned `Target` would be copied three times.
    pub fn open_to_change(
        &mut self,
        ctx: Context<'call>,
        names: &[Name<'call>],
    ) -> Result<(), Error> {
        if !state::is_master() {
            return Err(Error::ReadOnly);
        }
        // After CLIENT PAUSE in the same transaction, Valkey would keep the change from the replicas.
        if is_write_paused() {
            return Err(Error::Paused);
        }
        self.open(ctx, names, Access::Write)?;
        let has_missing = names.len() > 1 && self.keys.iter().any(|key| key.lock.is_none());
        if has_missing && is_cluster() && !has_all(ctx, names) {
            return Err(Error::TryAgain);
        }
        Ok(())
    }

    fn open(
        &mut self,
        ctx: Context<'call>,
        names: &[Name<'call>],
        access: Access,
    ) -> Result<(), Error> {
        let db = ctx.db();
        for name in names {
            let key = ctx.open(*name, access);
            let lock = lock_under(&key).map_err(|OtherType| Error::WrongType)?;
            self.keys.push(KeyRef { db, key: name.bytes(), lock });
            if names.len() == 1 {
                self.only = Some((*name, key));
            }
        }
        Ok(())
    }
}

/// Opens the keys of a command. Returns an error if the value of a key is not a lock.
pub fn open<'call>(
    ctx: Context<'call>,
    names: &[Name<'call>],
    access: Access,
) -> Result<Target<'call>, Error> {
    let mut target = Target::default();
    target.open(ctx, names, access).map(|()| target)
}

/// Returns a handler that runs `run` only if all keys are in the same cluster slot. `run` handles a
/// command whose first argument is the number of its keys.
///
/// Some servers check the slot of the first key only, and then look for all keys in that slot.
pub const fn in_one_slot<F>(run: F) -> impl Fn(Context<'_>, &[Name<'_>]) -> Reply + Copy
where
    F: Fn(Context<'_>, &[Name<'_>]) -> Reply + Copy,
{
    move |ctx, args| {
        if !have_one_slot(counted_keys(args)) {
            return Reply::Error("CROSSSLOT Keys in request don't hash to the same slot".into());
        }
        run(ctx, args)
    }
}

pub fn is_cluster() -> bool {
    state::read(|engine| engine.settings().is_cluster)
}

/// Returns the keys after a key count. Returns no keys if the count is wrong, because the command
/// itself rejects it with an error.
fn counted_keys<'a, 'call>(args: &'a [Name<'call>]) -> &'a [Name<'call>] {
    let [_, count, rest @ ..] = args else { return &[] };
    let count = str::from_utf8(count.bytes()).ok().and_then(|count| count.parse().ok());
    count.and_then(|count| rest.get(..count)).unwrap_or_default()
}

/// Returns whether all keys are in the same cluster slot. Returns true if there is no cluster.
pub fn have_one_slot(keys: &[Name<'_>]) -> bool {
    let mut slots = keys.iter().map(|key| slot_of(key.bytes()));
    !is_cluster() || slots.next().is_none_or(|first| slots.all(|slot| slot == first))
}

/// Returns an error if the user may not publish to the channel.
pub fn check_channel(ctx: Context<'_>, channel: Name<'_>) -> Result<(), Error> {
    if ctx.may_publish(channel) { Ok(()) } else { Err(Error::ChannelPermission) }
}

/// Returns false if some of the keys may be on another server, because their cluster slot is
/// migrating. Some servers check only whether they have the first key of a command.
fn has_all(ctx: Context<'_>, names: &[Name<'_>]) -> bool {
    let is_here = |names| permission(ctx, names) != Permission::NotHere;
    // After a script has used keys in two slots, Valkey 9.1 can refuse every call. Such a refusal
    // includes the first key, although the server has just accepted that key from the client.
    is_here(names) || !is_here(&names[..1])
}

/// Sends a request to the engine, carries out the effects, and returns the reply. `review` sees the
/// engine's reply before the client does.
// Inlining avoids copies of the event and the reply.
#[inline(always)]
pub fn run(
    ctx: Context<'_>,
    now: Now,
    target: &Target<'_>,
    event: Event<'_>,
    review: impl FnOnce(&mut EngineReply),
) -> Result<Reply, Error> {
    // Asking the server takes time, and only waiters can be harmed.
    let is_in_script = state::read(Engine::has_any_waiter) && ctx.flags().is_called();
    if is_in_script {
        state::inform_at(now, Event::InScript(true));
    }
    let reply = state::step_then(now, event, |output| {
        // Block the client before `carry_out` runs, because the effects may include its reply.
        let at_once = if output.reply.comes_later() { deferred::block(ctx) } else { Ok(None) };
        effects::carry_out(ctx, now, target.opened(), output, Origin::Here);
        if let Some(reply) = at_once? {
            output.reply = reply;
        }
        review(&mut output.reply);
        Ok(reply::to_client(&output.reply))
    });
    if is_in_script {
        state::inform_at(now, Event::InScript(false));
    }
    reply?
}

/// Returns an error if the master may lack a hold that notes will bring back. A token that is not live
/// here may then still be valid, so the client must not hear that it has lost its lock.
pub fn check_loss_is_sure(now: BootTime) -> Result<(), Error> {
    match state::read(|engine| engine.doubt_of_loss(now)) {
        Some(quarantine) => Err(Error::Refused(Refusal::Quarantine(quarantine))),
        None => Ok(()),
    }
}

/// Returns whether a DEADLOCK error may tell the client of a wait. The client must be allowed to read
/// the key, and to inspect or acquire its lock in the database of the wait.
pub fn may_see_wait(ctx: Context<'_>, wait: &WaitsFor) -> bool {
    let WaitsFor { owner, db, key } = wait;
    let commands: [&[&[u8]]; 3] = [
        &[b"LOCK.INFO", key],
        &[b"LOCK.ACQUIRE", key, owner, b"1"],
        &[b"LOCK.MACQUIRE", b"1", key, owner, b"1"],
    ];
    ctx.may_read(OwnedName::new(key).name())
        && commands.iter().any(|command| ctx.may_run_in(*db, command))
}
