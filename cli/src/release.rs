//! `redis-lock release`

use crate::address::Address;
use crate::args::Release;
use crate::failure::{FAILED, Failure, Result};
use crate::forgotten;
use crate::locks::{self, Fields, MAX_LISTED};
use crate::output::{Output, printable, spelling};
use crate::server::{Server, explain, masters};
use glob::Pattern;
use redis_lock_client::redis::cmd;
use serde_json::json;
use std::time::Duration;

/// How often a release is sent if no replica confirms it. Each try takes a second.
const RELEASE_TRIES: usize = 2;

/// A hold or a wait. Waits sort first, so that no released lock goes to a waiter that is removed next.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Claim {
    is_hold: bool,
    db: i64,
    key: Vec<u8>,
    owner: Vec<u8>,
}

pub fn release(address: &Address, which: &Release, out: Output) -> Result {
    let mut result = Err(Failure::new(FAILED, "no holder or waiter matches"));
    for mut server in masters(address)? {
        let mut claims = find(&mut server, which, out)?;
        claims.sort();
        claims.dedup();
        for claim in claims {
            end(&mut server, &claim, out)?;
            let key = printable(&claim.key);
            let owner = printable(&claim.owner);
            let ended = if claim.is_hold { "hold" } else { "wait" };
            let json = json!({
                "server": server.name, "db": claim.db, "ended": ended,
                "key": spelling(&claim.key), "owner": spelling(&claim.owner),
            });
            // Go on even if nobody reads the output.
            result = out.print(&format!("{key}: ended the {ended} of {owner}"), &json);
        }
        if let Some(text) = unexamined(&mut server, which)? {
            out.warn(&text);
        }
    }
    result
}

/// Returns the one owner that the arguments name, or `None` if several can match.
fn exact_owner(which: &Release) -> Option<&[u8]> {
    let glob = which.glob.as_ref().map(Pattern::as_str);
    let name = glob.filter(|it| !it.is_empty() && Pattern::escape(it) == *it).map(str::as_bytes);
    which.owner.as_ref().map(|it| it.as_encoded_bytes()).or(name)
}

/// Returns a warning if forgotten holds remain whose owners could match `--owner`.
fn unexamined(server: &mut Server, which: &Release) -> Result<Option<String>> {
    if which.glob.is_none() {
        return Ok(None);
    }
    let (place, count) = match &which.key {
        Some(_) if exact_owner(which).is_some() => return Ok(None),
        Some(key) => {
            let key = key.as_encoded_bytes();
            let count = locks::read(server, key, None)?.map_or(0, |it| forgotten::in_lock(&it));
            (spelling(key), Some(count as u64))
        }
        None => (server.name.clone(), forgotten::on_server(server)),
    };
    Ok(match count {
        None => Some(format!("{place}: cannot check for forgotten holds without INFO")),
        Some(0) => None,
        Some(count) => Some(format!(
            "{place} still has {}, which --owner can miss: use `redis-lock release KEY OWNER`",
            forgotten::amount(count)
        )),
    })
}

fn find(server: &mut Server, which: &Release, out: Output) -> Result<Vec<Claim>> {
    let _progress = out.progress("reading the locks");
    // People copy an owner from the text of `info`, and scripts from its JSON.
    let matches = |fields: &Fields, name| {
        let forms = [fields.text(name), spelling(&fields.bytes(name))];
        which.glob.as_ref().is_none_or(|glob| forms.iter().any(|form| glob.matches(form)))
    };
    let mut keys = Vec::new();
    match &which.key {
        Some(key) => keys.push((server.db(), key.as_encoded_bytes().to_vec())),
        None => locks::scan(server, "*", false, |lock| {
            let hides_owners = lock.number("holders") + lock.number("waiters") > 1
                || forgotten::is_owner(&lock.bytes("oldest-owner"));
            if hides_owners || matches(&lock, "oldest-owner") {
                keys.push((lock.number("db"), lock.bytes("key")));
            }
            Ok(())
        })?,
    }
    let mut claims = Vec::new();
    for (db, key) in keys {
        server.select(db)?;
        let owner = which.owner.as_ref().map(|it| it.as_encoded_bytes());
        let Some(lock) = locks::read(server, &key, owner)? else { continue };
        if which.glob.is_some() && lock.number("waiters") > MAX_LISTED {
            out.warn(&format!(
                "{}: only the first {MAX_LISTED} waiters are examined",
                spelling(&key)
            ));
        }
        for (list, is_hold) in [("held-by", true), ("queue", false)] {
            for entry in lock.list(list) {
                if matches(&entry, "owner") && (is_hold || !which.all) {
                    // The entry of a forgotten hold lacks the name that the operator has given.
                    let owner = owner.map_or_else(|| entry.bytes("owner"), Vec::from);
                    claims.push(Claim { is_hold, db, key: key.clone(), owner });
                }
            }
        }
        // Only the server can tell whether a forgotten hold is that of a given name.
        if let Some(owner) = exact_owner(which).filter(|_| which.glob.is_some())
            && forgotten::in_lock(&lock) > 0
            && locks::read(server, &key, Some(owner))?.is_some_and(|it| forgotten::in_lock(&it) > 0)
        {
            claims.push(Claim { is_hold: true, db, key, owner: owner.to_vec() });
        }
    }
    Ok(claims)
}

fn end(server: &mut Server, claim: &Claim, out: Output) -> Result {
    server.select(claim.db)?;
    let names = (&claim.key, &claim.owner);
    // NOTIFY tells a holder about an expired lease, but not about LOCK.RELEASE. So shorten the
    // lease, and let it expire first. If the server refuses LOCK.EXTEND, LOCK.RELEASE still ends
    // the hold.
    if claim.is_hold && server.call::<()>(cmd("LOCK.EXTEND").arg(names).arg(1).arg("EXACT")).is_ok()
    {
        std::thread::sleep(Duration::from_millis(2));
    }
    for _ in 0..RELEASE_TRIES {
        match cmd("LOCK.RELEASE").arg(names).exec(&mut server.connection) {
            Err(error) if error.code() == Some("UNBLOCKED") => {}
            result => return result.map_err(|error| explain(&server.name, &error)),
        }
    }
    let key = spelling(&claim.key);
    out.warn(&format!("{key}: no replica has confirmed the release, so a failover can undo it"));
    Ok(())
}
