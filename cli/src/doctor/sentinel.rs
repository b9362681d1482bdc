//! Checks that the sentinels watch one group, can replace a failed master, and do it soon. Also
//! checks that they need a login if their master does.

use super::facts::Facts;
use super::finding::{Finding, IRRELEVANT, Level, Row, fail, pass, skip, warn};
use crate::failure::Result;
use crate::output::time;
use crate::server::{Server, needs_login};
use redis_lock_client::redis::{ConnectionInfo, cmd};
use std::collections::HashMap;

/// The report of a sentinel about a master, a replica or another sentinel.
type Entry = HashMap<String, String>;

/// The knowledge of one sentinel.
struct View {
    /// The sentinel's host in the address.
    name: String,
    master: Entry,
    /// Without backup tools, and without the hidden replicas.
    replicas: Vec<Entry>,
    /// The number of replicas with `replica-announced no`. The sentinel can promote them too.
    hidden_replicas: usize,
    others: Vec<Entry>,
    resolves_names: bool,
}

impl View {
    fn members(&self) -> impl Iterator<Item = &Entry> {
        [&self.master].into_iter().chain(&self.replicas).chain(&self.others)
    }

    /// A failover changes only the roles. So even a sentinel that has missed one knows some of the
    /// same servers or sentinels.
    fn shares_group_with(&self, other: &Self) -> bool {
        let is_same = |a: &Entry, b: &Entry| {
            let id = text(a, "runid");
            address(a) == address(b) || (!id.is_empty() && id == text(b, "runid"))
        };
        self.members().any(|own| other.members().any(|theirs| is_same(own, theirs)))
    }

    /// A sentinel lacks the ID of a master that it has not reached yet.
    fn names_another_master_than(&self, other: &Self) -> bool {
        let (own, theirs) = (text(&self.master, "runid"), text(&other.master, "runid"));
        !own.is_empty() && !theirs.is_empty() && own != theirs
    }
}

fn text<'entry>(entry: &'entry Entry, name: &str) -> &'entry str {
    entry.get(name).map_or("", String::as_str)
}

fn number(entry: &Entry, name: &str) -> usize {
    text(entry, name).parse().unwrap_or(0)
}

fn address(entry: &Entry) -> String {
    format!("{}:{}", text(entry, "ip"), text(entry, "port"))
}

/// SENTINEL CKQUORUM would count a disconnected sentinel until `down-after-milliseconds` is over.
fn is_up(entry: &Entry) -> bool {
    !text(entry, "flags").split(',').any(|flag| flag == "s_down" || flag == "disconnected")
}

/// `servers` are the master, and then the replicas that doctor has reached.
pub fn check(hosts: &[ConnectionInfo], name: &str, servers: &[&Facts]) -> Vec<Row> {
    let master = servers.first();
    let mut rows = Vec::new();
    let outcomes = Vec::from_iter(hosts.iter().map(|host| ask(host, name)));
    let views = Vec::from_iter(outcomes.iter().flatten());
    let master_needs_login = master.map_or(Ok(false), |facts| needs_login(&facts.host));
    for (position, (host, outcome)) in hosts.iter().zip(&outcomes).enumerate() {
        let findings = match outcome {
            Ok(view) => {
                let mut above = outcomes[..position].iter().flatten();
                let differs = above
                    .any(|it| view.shares_group_with(it) && view.names_another_master_than(it));
                let promotion =
                    other_group(view, &views).unwrap_or_else(|| promotion(view, servers, differs));
                vec![
                    ("quorum", quorum(view, name)),
                    ("promotion", promotion),
                    ("delays", delays(view, name)),
                    ("login", login(host, &master_needs_login)),
                ]
            }
            Err(failure) if failure.message.contains("NOPERM") => {
                let cure = "these checks need a user with +sentinel on the sentinels";
                vec![("not checked", skip("quorum, promotion, delays, login", cure))]
            }
            // The other sentinels say whether enough are left.
            Err(failure) => {
                let cure = "start the sentinel, or correct the address or the password";
                vec![("connection", warn(&failure.message, cure))]
            }
        };
        for (check, finding) in findings {
            rows.push(Row { server: host.addr().to_string(), check, finding });
        }
    }
    rows.retain(|row| row.finding.level != Level::Irrelevant);
    rows
}

fn ask(host: &ConnectionInfo, name: &str) -> Result<View> {
    let mut sentinel = Server::connect_to_sentinel(host)?;
    let command = |words: &[&str]| cmd("SENTINEL").arg(words).clone();
    let settings: Entry = sentinel.call(&command(&["CONFIG", "GET", "resolve-hostnames"]))?;
    let master: Entry = sentinel.call(&command(&["MASTER", name]))?;
    let mut replicas: Vec<Entry> = sentinel.call(&command(&["REPLICAS", name]))?;
    let hidden_replicas = number(&master, "num-slaves").saturating_sub(replicas.len());
    // A sentinel takes a backup tool for a replica with the port 0, and keeps it until a reset.
    replicas.retain(|it| number(it, "port") != 0);
    Ok(View {
        name: host.addr().to_string(),
        master,
        replicas,
        hidden_replicas,
        others: sentinel.call(&command(&["SENTINELS", name]))?,
        resolves_names: text(&settings, "resolve-hostnames") == "yes",
    })
}

fn quorum(view: &View, name: &str) -> Finding {
    let known = view.others.len() + 1;
    let up = view.others.iter().filter(|it| is_up(it)).count() + 1;
    let majority = known / 2 + 1;
    let needed = number(&view.master, "quorum").max(majority);
    let count = format!("reaches {up} of {known} sentinels, and a failover needs {needed}");
    let cure = match up == known && known >= 3 {
        true => format!("SENTINEL SET {name} quorum {majority}"),
        false => format!("run three sentinels; after you remove one, run SENTINEL RESET {name}"),
    };
    if up < needed {
        fail(format!("no quorum: {count}"), cure)
    } else if up == needed {
        warn(format!("no sentinel may fail: {count}"), cure)
    } else {
        pass(count)
    }
}

/// Reports a sentinel unless its group has more sentinels in the address than any other group. Only
/// the operator knows which group is the right one.
fn other_group(view: &View, all: &[&View]) -> Option<Finding> {
    let size = |of: &View| all.iter().filter(|it| it.shares_group_with(of)).count();
    let other = all.iter().find(|it| !it.shares_group_with(view) && size(it) >= size(view))?;
    let (sentinel, own, theirs) = (&view.name, address(&view.master), address(&other.master));
    let outage = if is_up(&view.master) { "" } else { ", and does not reach it" };
    let text = format!(
        "{sentinel} watches another group than {}, so a lock can get two holders: it names \
         another master, {own}{outage}",
        other.name
    );
    let cure = format!(
        "if {own} is not your master, remove {sentinel} from this address and from the list of \
         each client; else remove the sentinels that name {theirs}"
    );
    Some(fail(text, cure))
}

/// `differs` says that an earlier sentinel of the same group has named another master.
fn promotion(view: &View, servers: &[&Facts], differs: bool) -> Finding {
    let is_fit = |it: &&Entry| is_up(it) && number(it, "slave-priority") > 0;
    let fit_hidden = fit_hidden_replicas(view, servers);
    let fit = view.replicas.iter().filter(is_fit).count() + fit_hidden.unwrap_or(0);
    let watched = view.replicas.len() + view.hidden_replicas;
    let known = watched.max(servers.first().map_or(0, |master| master.replicas.len()));
    let count = format!("can promote {fit} of {known} replicas");
    let cure = match watched < known {
        true if !view.resolves_names => {
            "if replicas announce names: SENTINEL CONFIG SET resolve-hostnames yes; else wait 10 s"
        }
        true => "wait 10 s, and check replica-announce-ip",
        false => {
            "start the replicas, check replica-priority, and forget old ones with SENTINEL RESET"
        }
    };
    if !is_up(&view.master) {
        fail("does not reach the master", "start the master, or correct sentinel auth-pass")
    } else if differs {
        let cure = "wait for the end of the failover; if this lasts, look for a sentinel that is \
                    cut off, or that watches another group";
        fail("names another master than a sentinel above", cure)
    } else if known == 0 {
        warn("knows no replica that could replace the master", "add two replicas")
    } else if view.hidden_replicas > 0 && fit_hidden.is_none() {
        skip("knows replicas with replica-announced no", "this check needs INFO from the master")
    } else if fit == 0 {
        fail(count, cure)
    } else if fit < known {
        warn(count, cure)
    } else {
        pass(count)
    }
}

/// A sentinel tells only the number of its hidden replicas. So this counts the master's connected
/// replicas that the sentinel does not list. Returns `None` if the master does not show them.
fn fit_hidden_replicas(view: &View, servers: &[&Facts]) -> Option<usize> {
    let (master, replicas) = servers.split_first().filter(|(master, _)| master.is_master())?;
    let listed = view.replicas.iter().filter(|it| is_up(it)).count();
    let connected = master.replicas.len().saturating_sub(listed).min(view.hidden_replicas);
    let hidden = replicas.iter().filter(|it| it.number("replica_announced") == Some(0));
    Some(connected.saturating_sub(hidden.filter(|it| !it.can_be_promoted()).count()))
}

fn delays(view: &View, name: &str) -> Finding {
    let ms = |setting| number(&view.master, setting) as i64;
    for (setting, advised_ms, max_ms, effect) in [
        ("down-after-milliseconds", 3_000, 5_000, "a crash of the master stops locks for at least"),
        ("failover-timeout", 10_000, 50_000, "a failed failover is repeated only after twice"),
    ] {
        if ms(setting) > max_ms {
            let cure = format!("SENTINEL SET {name} {setting} {advised_ms}");
            return warn(format!("{effect} {}", time(ms(setting))), cure);
        }
    }
    pass(format!("suspects a silent master after {}", time(ms("down-after-milliseconds"))))
}

fn login(sentinel: &ConnectionInfo, master_needs_login: &Result<bool>) -> Finding {
    match (&needs_login(sentinel), master_needs_login) {
        (Ok(true), _) => pass("needs a login"),
        (_, Ok(false)) => IRRELEVANT,
        (Ok(false), Ok(true)) => warn(
            "needs no login although its master does, so anybody who can connect can reconfigure it",
            "adding requirepass is not enough; see docs/FAILOVER.md#passwords-of-sentinels",
        ),
        (Err(failure), _) | (_, Err(failure)) => {
            skip(&failure.message, "check that redis-cli gets NOAUTH from the sentinel")
        }
    }
}
