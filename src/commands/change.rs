//! `LOCK.CHANGE`

use super::arguments::{Arguments, KEY, MODE, OWNER, reject_token_as_owner};
use super::dispatch::{self, Target};
use crate::error::Error;
use crate::server::command::{Arg, ArgKind, Command, KeyUse, Keys};
use crate::server::{Context, Name, Reply};
use crate::{deferred, state};
use redis_lock_core::{Change, Event, Millis, Mode};

pub const COMMAND: Command = Command {
    name: c"lock.change",
    flags: c"write fast",
    arity: -4,
    keys: Keys::First(KeyUse::Changes),
    categories: c"write fast",
    tips: c"nondeterministic_output",
    summary:
        c"Changes the mode of a hold, to exclusive without an option. Returns a new token, or \
               nil if the lock has too many holders.",
    since: c"0.2.0",
    complexity: c"O(H + log N) where H is the number of holders, and N that of locks and waiters",
    args: &[KEY, OWNER, Arg::new(c"token", ArgKind::Integer), MODE],
};

pub fn run(ctx: Context<'_>, args: &[Name<'_>]) -> Reply {
    change(ctx, &mut Arguments::new(&COMMAND, args)).into()
}

fn change<'call>(ctx: Context<'call>, args: &mut Arguments<'call>) -> Result<Reply, Error> {
    let name = args.required()?;
    let owner = args.owner()?;
    let token = args.token()?;
    let mut mode = Mode::EXCLUSIVE;
    while let Some(option) = args.new_option()? {
        mode = match &*option {
            b"SHARED" => Mode::SHARED,
            b"LIMIT" => args.limit()?,
            _ => return Err(args.not_an_option()),
        };
    }
    args.exclude("SHARED", "LIMIT")?;
    let mut target = Target::default();
    target.open_to_change(ctx, &[name])?;
    reject_token_as_owner(&target.keys, owner)?;
    // Only the engine knows the cooldown of the hold.
    let client = deferred::client_for_lease(ctx, Millis::MAX);
    let at = target.keys[0];
    let event = Event::Change(Change { client, at, owner, token, mode });
    dispatch::run(ctx, state::now(), &target, event, |_| {})
}
