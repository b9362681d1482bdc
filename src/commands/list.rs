//! `LOCK.LIST`

use super::arguments::{Arguments, COUNT, MATCH};
use super::info::{mode, number};
use crate::error::Error;
use crate::server::api::OwnedName;
use crate::server::command::{Arg, ArgKind, Command, Keys};
use crate::server::{Context, Name, Reply};
use crate::state;
use redis_lock_core::{LockSummary, Now, matches};
use std::collections::BTreeMap;

pub const COMMAND: Command = Command {
    name: c"lock.list",
    flags: c"readonly",
    arity: -2,
    keys: Keys::None,
    categories: c"read slow keyspace",
    tips: c"nondeterministic_output request_policy:special response_policy:special",
    summary: c"Returns a cursor and some locks of all databases. Begin with cursor 0, and go on until it \
               is 0 again.",
    since: c"0.1.0",
    complexity: c"O(COUNT) for each call",
    args: &[
        Arg::new(c"cursor", ArgKind::Integer),
        MATCH,
        Arg::option(c"WAITING", c"waiting", ArgKind::Flag),
        COUNT,
    ],
};

/// The default value of COUNT, which limits how many locks one call of LOCK.LIST examines.
const DEFAULT_COUNT: u32 = 100;

/// A user may see the names of locks only if the ACL rules allow this call.
pub const LIST_FROM_START: &[&[u8]] = &[b"LOCK.LIST", b"0"];

/// The keys whose names the current user may see. The server checks a key only together with its
/// database if there is a command, so a selector's keys count in all of the user's databases.
pub struct VisibleKeys<'call> {
    ctx: Context<'call>,
    /// Whether the user may list the locks of a database.
    databases: BTreeMap<u32, bool>,
}

impl<'call> VisibleKeys<'call> {
    pub fn new(ctx: Context<'call>) -> Self {
        Self { ctx, databases: BTreeMap::new() }
    }

    pub fn contains(&mut self, db: u32, key: &[u8]) -> bool {
        *self.databases.entry(db).or_insert_with(|| self.ctx.may_run_in(db, LIST_FROM_START))
            && self.ctx.may_read(OwnedName::new(key).name())
    }
}

pub fn run(ctx: Context<'_>, args: &[Name<'_>]) -> Reply {
    list(ctx, &mut Arguments::new(&COMMAND, args)).into()
}

fn list(ctx: Context<'_>, args: &mut Arguments<'_>) -> Result<Reply, Error> {
    let cursor = args.cursor()?;
    let mut pattern = None;
    let mut is_waiting = false;
    let mut count = DEFAULT_COUNT;
    while let Some(option) = args.option()? {
        match &*option {
            b"MATCH" => pattern = Some(args.pattern()?),
            b"WAITING" => is_waiting = true,
            b"COUNT" => count = args.count()?,
            _ => return Err(args.not_an_option()),
        }
    }
    let now = state::now();
    let (next, locks) = state::read(|engine| engine.list(now.boot, cursor, count));
    let is_wanted = |lock: &&LockSummary| {
        (lock.waiters > 0 || !is_waiting) && pattern.is_none_or(|it| matches(it, &lock.key))
    };
    let mut visible = VisibleKeys::new(ctx);
    let locks = locks.iter().filter(is_wanted).filter(|lock| visible.contains(lock.db, &lock.key));
    let locks = locks.map(|lock| entry(lock, now)).collect();
    Ok(Reply::List(vec![Reply::Bytes(next.to_string().into_bytes()), Reply::List(locks)]))
}

fn entry(lock: &LockSummary, now: Now) -> Reply {
    let (mode, limit) = mode(lock.mode);
    let lowest = lock.lowest_token.map_or(Reply::Null, |token| number(token.get()));
    Reply::Map(vec![
        ("key", Reply::Bytes(lock.key.to_vec())),
        ("db", number(u64::from(lock.db))),
        ("mode", mode),
        ("limit", limit),
        ("holders", number(lock.holders as u64)),
        ("oldest-owner", Reply::Bytes(lock.oldest.owner.to_vec())),
        ("waiters", number(lock.waiters as u64)),
        ("lowest-token", lowest),
        ("held-ms", number(lock.oldest.age(now).get())),
        ("longest-wait-ms", number(lock.longest_wait.get())),
    ])
}
