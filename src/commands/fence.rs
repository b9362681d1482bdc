//! `LOCK.FENCE`

use super::arguments::{Arguments, KEY};
use super::{dispatch, guarded};
use crate::error::Error;
use crate::server::api::Access;
use crate::server::command::{Arg, ArgKind, Command, KeyUse, Keys};
use crate::server::{Context, Name, Reply};
use crate::state;

pub const COMMAND: Command = Command {
    name: c"lock.fence",
    flags: c"readonly fast",
    arity: -2,
    keys: Keys::First(KeyUse::Reads),
    categories: c"read fast",
    tips: c"nondeterministic_output",
    summary:
        c"Returns 1 if a token is live, else 0. Without a token it returns the lowest live one.",
    since: c"0.1.0",
    complexity: c"O(H) where H is the number of holders",
    args: &[KEY, Arg::new(c"token", ArgKind::Integer).optional()],
};

pub fn run(ctx: Context<'_>, args: &[Name<'_>]) -> Reply {
    fence(ctx, args).into()
}

fn fence(ctx: Context<'_>, all: &[Name<'_>]) -> Result<Reply, Error> {
    let mut args = Arguments::new(&COMMAND, all);
    let name = args.required()?;
    let token = if all.len() > 2 { Some(args.token()?) } else { None };
    args.end()?;
    if !state::is_master() {
        return Err(Error::FenceOnReplica);
    }
    guarded::check_role()?;
    let at = dispatch::open(ctx, &[name], Access::Read)?.keys[0];
    let now = state::now().boot;
    let live = state::read(|engine| match token {
        Some(token) => engine.is_live(now, &at, token).then_some(1),
        None => engine.lowest_token(now, &at).map(|token| token.get() as i64),
    });
    if let Some(number) = live {
        // A script checks a token before it writes.
        if let Some(token) = token.filter(|_| ctx.flags().is_script()) {
            guarded::count_write(at, token);
        }
        return Ok(Reply::Integer(number));
    }
    dispatch::check_loss_is_sure(now)?;
    Ok(if token.is_some() { Reply::Integer(0) } else { Reply::Null })
}
