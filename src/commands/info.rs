//! `LOCK.INFO`

use super::arguments::{Arguments, COUNT, KEY};
use super::dispatch;
use crate::error::Error;
use crate::server::api::Access;
use crate::server::command::{Arg, ArgKind, Command, KeyUse, Keys};
use crate::server::{Context, Name, Reply};
use crate::state;
use redis_lock_core::{ClientId, Hold, Mode, Now, WaiterInfo};

pub const COMMAND: Command = Command {
    name: c"lock.info",
    flags: c"readonly",
    arity: -2,
    keys: Keys::First(KeyUse::Reads),
    categories: c"read slow",
    tips: c"nondeterministic_output",
    summary: c"Returns who holds a lock and who waits for it.",
    since: c"0.1.0",
    complexity: c"O(N) where N is the number of holders, with OWNER also of waiters",
    args: &[KEY, Arg::option(c"OWNER", c"owner", ArgKind::String), COUNT],
};

/// The default value of COUNT, which limits the number of holders and the number of waiters in a
/// reply.
const DEFAULT_COUNT: u32 = 100;

pub fn run(ctx: Context<'_>, args: &[Name<'_>]) -> Reply {
    info(ctx, &mut Arguments::new(&COMMAND, args)).into()
}

fn info(ctx: Context<'_>, args: &mut Arguments<'_>) -> Result<Reply, Error> {
    let name = args.required()?;
    let mut owner = None;
    let mut count = DEFAULT_COUNT;
    while let Some(option) = args.option()? {
        match &*option {
            b"OWNER" => owner = Some(args.owner()?),
            b"COUNT" => count = args.count()?,
            _ => return Err(args.not_an_option()),
        }
    }
    let at = dispatch::open(ctx, &[name], Access::Read)?.keys[0];
    let now = state::now();
    let info = state::read(|engine| engine.info(now.boot, &at, owner, count as usize));
    let role = if state::is_master() { "master" } else { "replica" };
    let (mode, limit) = info.mode.map_or((Reply::Null, Reply::Null), mode);
    let lowest = info.lowest_token.map_or(Reply::Null, |token| number(token.get()));
    let holders = info.held_by.iter().map(|hold| holder(hold, now)).collect();
    Ok(Reply::Map(vec![
        ("role", text(role)),
        ("mode", mode),
        ("limit", limit),
        ("holders", number(info.holders as u64)),
        ("waiters", number(info.waiters as u64)),
        ("lowest-token", lowest),
        ("held-by", Reply::List(holders)),
        ("queue", Reply::List(info.queue.iter().map(waiter).collect())),
    ]))
}

fn holder(hold: &Hold, now: Now) -> Reply {
    let is_live = hold.is_live(now.boot);
    // A lease can expire some time before the engine ends the hold.
    let until = if is_live { hold.until } else { hold.locked_until() };
    let stage = if is_live { "live" } else { "cooling" };
    let session = hold.options().session.filter(|client| *client != ClientId::ELSEWHERE);
    Reply::Map(vec![
        ("owner", Reply::Bytes(hold.owner.to_vec())),
        ("token", number(hold.token.get())),
        ("ttl-ms", number(now.boot.until(until).get())),
        ("held-ms", number(hold.age(now).get())),
        ("stage", text(stage)),
        ("session", session.map_or(Reply::Null, |client| number(client.get()))),
        ("cooldown-ms", number(hold.options().cooldown.get())),
    ])
}

fn waiter(waiter: &WaiterInfo) -> Reply {
    let (mode, limit) = mode(waiter.mode);
    Reply::Map(vec![
        ("position", number(waiter.position as u64)),
        ("owner", Reply::Bytes(waiter.owner.to_vec())),
        ("mode", mode),
        ("limit", limit),
        ("waited-ms", number(waiter.waited.get())),
        ("keep-ms", waiter.keep.map_or(Reply::Null, |keep| number(keep.get()))),
    ])
}

/// Returns the name of a lock's mode and its LIMIT, which is nil for exclusive and shared locks.
pub fn mode(mode: Mode) -> (Reply, Reply) {
    match mode {
        Mode::EXCLUSIVE => (text("exclusive"), Reply::Null),
        Mode::SHARED => (text("shared"), Reply::Null),
        limit => (text("limit"), number(u64::from(limit.holders()))),
    }
}

fn text(text: &str) -> Reply {
    Reply::Bytes(text.into())
}

pub fn number(number: u64) -> Reply {
    Reply::Integer(i64::try_from(number).unwrap_or(i64::MAX))
}
