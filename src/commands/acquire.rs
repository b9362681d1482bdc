//! `LOCK.ACQUIRE` and `LOCK.MACQUIRE`

use super::arguments::{Arguments, KEY, KEYS, NOTIFY, NUMKEYS, OWNER, TTL};
use super::dispatch::{check_channel, have_one_slot, open_to_change};
use crate::before_sleep::MAX_EXPIRED;
use crate::effects::{self, Origin};
use crate::error::Error;
use crate::server::api::OwnedName;
use crate::server::command::{Arg, ArgKind, Command, KeyUse, Keys};
use crate::server::{Context, Name, Reply};
use crate::{listeners, reply, state, stats, waiters};
use redis_lock_core::{
    ClientId, Effect, Event, HoldSpec, Millis, Mode, Refusal, Reply as EngineReply, Terms, Token,
    Wait,
};

pub const COMMAND: Command = Command {
    name: c"lock.acquire",
    flags: c"write deny-oom",
    arity: -4,
    keys: Keys::First(KeyUse::Changes),
    categories: c"write slow blocking",
    tips: c"nondeterministic_output",
    summary: c"Acquires a lock. Returns its fencing token, or nil if it was not granted.",
    since: c"0.1.0",
    complexity: c"O(log N) where N is the number of locks and waiters",
    args: &[KEY, OWNER, TTL, WAIT, SESSION, MODE, COOLDOWN, RAISE],
};

pub const COMMAND_FOR_SEVERAL: Command = Command {
    name: c"lock.macquire",
    arity: -5,
    keys: Keys::Counted(KeyUse::Changes),
    summary: c"Acquires the locks of all keys in one step, or none. Returns one token for all.",
    complexity: c"O(K * log N) where K is the number of keys, and N that of locks and waiters",
    args: &[NUMKEYS, KEYS, OWNER, TTL, WAIT, SESSION, MODE, COOLDOWN, RAISE],
    ..COMMAND
};

const WAIT: Arg = Arg::new(
    c"wait",
    ArgKind::OneOf(&[
        Arg::choice(c"BLOCK", c"timeout-ms", ArgKind::Integer),
        Arg::new(
            c"queue",
            ArgKind::Block(&[Arg::option(c"QUEUE", c"keep-ms", ArgKind::Integer), NOTIFY]),
        ),
    ]),
)
.optional();
const SESSION: Arg = Arg::option(c"SESSION", c"session", ArgKind::Flag);
const MODE: Arg = Arg::new(
    c"mode",
    ArgKind::OneOf(&[
        Arg::choice(c"SHARED", c"shared", ArgKind::Flag),
        Arg::choice(c"LIMIT", c"limit", ArgKind::Integer).shown_as(c"n"),
    ]),
)
.optional();
const COOLDOWN: Arg = Arg::option(c"COOLDOWN", c"cooldown-ms", ArgKind::Integer).shown_as(c"ms");
const RAISE: Arg = Arg::option(c"RAISE", c"raise", ArgKind::Integer).shown_as(c"token");

/// The options that follow the ttl.
#[derive(Default)]
struct Options<'call> {
    block: Option<Millis>,
    queue: Option<Millis>,
    notify: Option<Name<'call>>,
    raise: Option<Token>,
    terms: Terms,
}

impl<'call> Options<'call> {
    fn read(ctx: Context<'_>, args: &mut Arguments<'call>) -> Result<Self, Error> {
        let mut options = Self::default();
        while let Some(option) = args.new_option()? {
            match &*option {
                b"BLOCK" => options.block = Some(args.duration("BLOCK")?),
                b"QUEUE" => options.queue = Some(args.keep()?),
                b"NOTIFY" => options.notify = Some(args.channel()?),
                b"RAISE" => options.raise = Some(args.token_of("RAISE")?),
                b"COOLDOWN" => options.terms.cooldown = args.duration("COOLDOWN")?,
                b"SHARED" => options.terms.mode = Mode::SHARED,
                b"LIMIT" => options.terms.mode = args.limit()?,
                b"SESSION" if ctx.flags().is_called() => return Err(Error::NoConnection),
                b"SESSION" => options.terms.session = ClientId::new(ctx.client_id()),
                _ => return Err(args.not_an_option()),
            }
        }
        args.exclude("BLOCK", "QUEUE")?;
        args.exclude("BLOCK", "NOTIFY")?;
        args.exclude("SHARED", "LIMIT")?;
        if options.raise.is_some() && options.terms.mode != Mode::EXCLUSIVE {
            return Err(Error::Refused(Refusal::RaiseShared));
        }
        Ok(options)
    }
}

pub fn run(ctx: Context<'_>, args: &[Name<'_>]) -> Reply {
    let mut args = Arguments::new(&COMMAND, args);
    args.required().and_then(|name| acquire(ctx, &[name], &mut args)).into()
}

pub fn run_for_several(ctx: Context<'_>, args: &[Name<'_>]) -> Reply {
    let mut args = Arguments::new(&COMMAND_FOR_SEVERAL, args);
    args.keys().and_then(|names| acquire(ctx, names, &mut args)).into()
}

fn acquire<'call>(
    ctx: Context<'call>,
    names: &[Name<'call>],
    args: &mut Arguments<'call>,
) -> Result<Reply, Error> {
    let (owner, ttl) = (args.owner()?, args.ttl()?);
    let options = Options::read(ctx, args)?;
    if let Some(channel) = options.notify {
        check_channel(ctx, channel)?;
        // In a cluster, the server publishes a grant to a shard channel.
        if options.queue.is_some() && !have_one_slot(&[channel, names[0]]) {
            return Err(Error::ChannelSlot);
        }
    }
    let can_wait =
        options.block.is_some() || state::read(|engine| engine.settings().confirm_grants);
    let client = if can_wait { waiters::client_that_can_wait(ctx) } else { None };
    client.into_iter().for_each(|client| end_last_wait(ctx, client));
    let target = open_to_change(ctx, names)?;
    let now = state::now();
    let wait = match (options.block, options.queue, client) {
        (_, Some(keep), _) => Wait::Queue { keep, notify: options.notify.map(Name::bytes) },
        (Some(timeout), _, Some(client)) => {
            let until = (timeout > Millis::ZERO).then(|| now.boot.after(timeout));
            Wait::Block { client, until }
        }
        // Clients cannot wait in MULTI or in scripts, so the BLOCK option has no effect there.
        _ => Wait::No,
    };
    let spec = HoldSpec { ttl, terms: options.terms };
    let raise = options.raise;
    let event = Event::Acquire { client, keys: &target.keys, owner, spec, raise, wait };
    // Block the client before `carry_out` runs, because the effects may include the reply to the
    // client.
    let mut output = state::step(now, event)?;
    stats::count_request(&output.reply);
    let mut reply = std::mem::replace(&mut output.reply, EngineReply::Nil);
    waiters::block_if_needed(ctx, client, &mut reply);
    if let EngineReply::Refused(Refusal::Deadlock(cycle)) = &mut reply {
        cycle.retain(|(owner, key)| {
            super::dispatch::may_see_wait(ctx, owner, OwnedName::new(key).name())
        });
    }
    if let Some(channel) = options.notify {
        listeners::add(output.effects.iter().filter_map(Effect::lock), owner, channel.bytes());
    }
    effects::carry_out(ctx, now, target.opened(), output, Origin::Here);
    Ok(reply::to_client(reply))
}

/// Ends what the last wait of a connection has left behind, before the connection waits again. The
/// server can end a wait and run the client's next command before `before_sleep` runs.
fn end_last_wait(ctx: Context<'_>, client: ClientId) {
    if state::read(|engine| engine.has_last_wait(client)) {
        // The client has received its last token, because it sends a new command.
        state::note(Event::Written(Some(client)));
        let db = ctx.db();
        effects::apply(ctx, state::now(), Event::Expire { max: MAX_EXPIRED });
        ctx.select_db(db);
    }
}
