//! Refuses a write that the next start would drop.
//!
//! Older servers load the AOF's transactions with the rights of the user `default`, and skip each
//! command that this user may not run. Even a single write becomes a transaction if its key has
//! just expired. On each version of Redis, SORT with a pattern asks for that user's rights itself.

use super::{guarded, plain};
use crate::cluster::unused_key_in;
use crate::error::{Error, Guarded};
use crate::server::acl::User;
use crate::server::api::{Access, Flags, OwnedName};
use crate::server::{Context, Name};

/// The server can store these beside any write. In such a form, `K` stands for the write's key.
const BESIDE_EACH_WRITE: &[&str] = &["SELECT 0", "DEL K", "UNLINK K"];

/// Fails unless the next start would run all writes among these commands.
#[inline]
pub fn check(ctx: Context<'_>, by: Guarded, commands: &[&[Name<'_>]]) -> Result<(), Error> {
    let version = ctx.version();
    let is_at_risk = |command: &&&[Name<'_>]| {
        version.loads_aof_as_default() || !version.is_valkey() && sorts_by_pattern(command)
    };
    let mut at_risk = commands.iter().filter(is_at_risk).peekable();
    if at_risk.peek().is_none() || !Flags::of_server().has_aof() {
        return Ok(());
    }
    let user = User::named(OwnedName::new(b"default").name());
    if user.has_all_rights() {
        return Ok(());
    }
    match at_risk.find_map(|command| dropped(ctx, &user, command)) {
        Some(command) => Err(Error::LimitedDefault { by, command }),
        None => Ok(()),
    }
}

/// Returns the name of a command that the AOF can get for this one, and that the user may not run.
#[cold]
fn dropped(ctx: Context<'_>, user: &User, command: &[Name<'_>]) -> Option<String> {
    if plain::access_of(command.iter().map(|word| word.bytes())) != Some(Access::Write) {
        return None;
    }
    // An invalid command only gets its error.
    let keys = guarded::keys_of(ctx, command).ok()?;
    let key = *keys.first()?;
    let name = command[0].bytes().to_ascii_uppercase();
    // Without STORE, SORT only reads.
    if name == b"SORT" && keys.len() == 1 {
        return None;
    }
    if !user.may_run(ctx.db(), command) {
        return Some(String::from_utf8_lossy(&name).into_owned());
    }
    if sorts_by_pattern(command) && !may_sort_all_keys(ctx, user, *keys.last()?) {
        return Some("SORT with BY or GET".into());
    }
    if !ctx.version().loads_aof_as_default() {
        return None;
    }
    let mut forms = stored_forms(&name).iter().chain(BESIDE_EACH_WRITE);
    forms.find_map(|form| {
        let fill = |word| if word == "K" { key.bytes() } else { str::as_bytes(word) };
        let words = Vec::from_iter(form.split(' ').map(fill));
        let name = form.split(' ').next()?;
        let is_dropped = !user.may_run_words(ctx.db(), &words) && ctx.has_command(name.as_bytes());
        is_dropped.then(|| name.to_owned())
    })
}

fn sorts_by_pattern(command: &[Name<'_>]) -> bool {
    let [name, _source, options @ ..] = command else { return false };
    name.bytes().eq_ignore_ascii_case(b"SORT") && guarded::SortOptions::of(options).has_pattern
}

/// Redis needs one selector with both the target and the very pattern `*`.
fn may_sort_all_keys(ctx: Context<'_>, user: &User, target: Name<'_>) -> bool {
    user.has_pattern_of_all_keys()
        && user.may_run_words(ctx.db(), &[b"SORT", &unused_key_in(0), b"STORE", target.bytes()])
}

/// Returns what a server with this fault can store in place of a command. Newer servers have no
/// such fault, so this list does not grow.
fn stored_forms(name: &[u8]) -> &'static [&'static str] {
    match name {
        b"EXPIRE" | b"EXPIREAT" | b"PEXPIRE" => &["PEXPIREAT K 0"],
        b"GETEX" => &["PEXPIREAT K 0", "PERSIST K"],
        b"GETSET" | b"INCRBYFLOAT" | b"PSETEX" | b"SETEX" => &["SET K 0"],
        b"GEOADD" => &["ZADD K 0 0"],
        b"LMPOP" => &["LPOP K", "RPOP K"],
        b"SPOP" => &["SREM K 0"],
        b"ZMPOP" => &["ZPOPMIN K", "ZPOPMAX K"],
        b"XAUTOCLAIM" | b"XCLAIM" => {
            &["XCLAIM K 0 0 0 0", "XGROUP SETID K 0 0", "XGROUP CREATECONSUMER K 0 0"]
        }
        b"HINCRBYFLOAT" => {
            &["HSET K 0 0", "HSETEX K FIELDS 1 0 0", "HPEXPIREAT K 0 FIELDS 1 0", "HDEL K 0"]
        }
        b"HGETEX" => &["HPEXPIREAT K 0 FIELDS 1 0", "HPERSIST K FIELDS 1 0", "HDEL K 0"],
        b"HEXPIRE" | b"HEXPIREAT" | b"HPEXPIRE" => &["HPEXPIREAT K 0 FIELDS 1 0", "HDEL K 0"],
        // A field can have expired.
        [b'H', ..] => &["HDEL K 0"],
        _ => &[],
    }
}
