//! `LOCK.EXTEND` and `LOCK.MEXTEND`

use super::arguments::{
    Arguments, Channel, KEY, KEYS, NOTIFY, NUMKEYS, OWNER, TOKEN, TTL, reject_token_as_owner,
};
use super::dispatch::{self, Target};
use crate::error::Error;
use crate::server::command::{Arg, ArgKind, Command, KeyUse, Keys};
use crate::server::{Context, Name, Reply};
use crate::{deferred, state};
use redis_lock_core::{Event, Extend, Millis, Token};

const EXACT: Arg = Arg::option(c"EXACT", c"exact", ArgKind::Flag);

pub const COMMAND: Command = Command {
    name: c"lock.extend",
    flags: c"write fast",
    arity: -4,
    keys: Keys::First(KeyUse::Changes),
    categories: c"write fast",
    tips: c"",
    summary:
        c"Extends a lease. Returns 1, or 0 if the owner does not hold the lock. RAISE also raises \
               the token, and returns the new one or nil.",
    since: c"0.1.0",
    complexity: c"O(H + log N) where H is the number of holders, and N that of locks",
    args: &[
        KEY,
        OWNER,
        TTL,
        Arg::new(
            c"option",
            ArgKind::OneOf(&[
                Arg::new(c"extension", ArgKind::Block(&[TOKEN, EXACT, NOTIFY])),
                Arg::choice(c"RAISE", c"raise", ArgKind::Integer).shown_as(c"token"),
            ]),
        )
        .optional(),
    ],
};

pub const COMMAND_FOR_SEVERAL: Command = Command {
    name: c"lock.mextend",
    arity: -5,
    keys: Keys::Counted(KeyUse::Changes),
    summary:
        c"Extends the leases of all keys. Returns 1, or 0 if the owner does not hold them all.",
    complexity:
        c"O(K * (H + log N)) where K is the number of keys, H that of holders, and N that of locks",
    args: &[NUMKEYS, KEYS, OWNER, TTL, TOKEN, EXACT, NOTIFY],
    ..COMMAND
};

/// The options that follow the ttl.
#[derive(Default)]
struct Options<'call> {
    token: Option<Token>,
    raise: Option<Token>,
    is_exact: bool,
    notify: Option<Channel<'call>>,
}

impl<'call> Options<'call> {
    fn read(args: &mut Arguments<'call>, can_raise: bool) -> Result<Self, Error> {
        let mut options = Self::default();
        while let Some(option) = args.new_option()? {
            match &*option {
                b"TOKEN" => options.token = Some(args.token_of("TOKEN")?),
                b"RAISE" if can_raise => options.raise = Some(args.token_of("RAISE")?),
                b"EXACT" => options.is_exact = true,
                b"NOTIFY" => options.notify = Some(args.channel()?),
                _ => return Err(args.not_an_option()),
            }
        }
        args.exclude("TOKEN", "RAISE")?;
        args.exclude("EXACT", "RAISE")?;
        args.exclude("NOTIFY", "RAISE")?;
        Ok(options)
    }
}

pub fn run(ctx: Context<'_>, args: &[Name<'_>]) -> Reply {
    let mut args = Arguments::new(&COMMAND, args);
    args.required().and_then(|name| extend(ctx, &[name], &mut args, true)).into()
}

pub fn run_for_several(ctx: Context<'_>, args: &[Name<'_>]) -> Reply {
    let mut args = Arguments::new(&COMMAND_FOR_SEVERAL, args);
    args.keys().and_then(|names| extend(ctx, names, &mut args, false)).into()
}

// Inlining lets the compiler remove the loops over the keys in the single-key command.
#[inline(always)]
fn extend(
    ctx: Context<'_>,
    names: &[Name<'_>],
    args: &mut Arguments<'_>,
    can_raise: bool,
) -> Result<Reply, Error> {
    let owner = args.owner()?;
    let ttl = args.ttl()?;
    let Options { token, raise, is_exact, notify } = Options::read(args, can_raise)?;
    notify.map_or(Ok(()), |channel| dispatch::check_channel(ctx, channel.name))?;
    let mut target = Target::default();
    target.open_to_change(ctx, names)?;
    reject_token_as_owner(&target.keys, owner)?;
    // Only the engine knows the cooldown of the hold.
    let client = deferred::client_for_lease(ctx, Millis::MAX);
    let keys = &target.keys;
    let notify = notify.map(|channel| channel.bytes);
    let event = Event::Extend(Extend { client, keys, owner, ttl, token, is_exact, raise, notify });
    dispatch::run(ctx, state::now(), &target, event, |_| {})
}
