//! `redis-lock failover`
//!
//! A plain `SENTINEL FAILOVER` leaves the old master writable for about ten seconds, and those
//! writes are lost. So the program takes three steps around that command:
//!
//! 1. [`checks`] looks for all that could stop the failover halfway. It changes nothing.
//! 2. [`switch`] pauses the master's writes, waits until the replicas have them all, and lets a
//!    sentinel promote one. If none does, the group goes back to its former state.
//! 3. [`finish`] makes the other servers follow the new master, and checks the outcome.

mod checks;
mod demotion;
mod finish;
mod group;
mod link;
mod member;
mod pause;
mod permissions;
mod sentinel;
mod sentinels;
mod stop;
mod switch;

pub use pause::NO_PINGS_S;

use crate::address::{Address, Kind};
use crate::failure::{Failure, Result};
use crate::output::{Output, printable};
use crate::server::beside;
use checks::Verdict;
use redis_lock_client::redis::ConnectionInfo;
use sentinels::Sentinels;
use serde_json::json;
use std::time::Duration;
use stop::Stop;

/// The host and the port of a server, as the sentinels spell them.
type Place = (String, u16);

pub fn failover(address: &Address, from: Option<&Place>, out: Output) -> Result {
    let advice = match &address.kind {
        Kind::Sentinel { name, login } => {
            let stop = Stop::watch()?;
            // The steps need no database, and SELECT would need a permission.
            let known = &address.hosts[0];
            let known = known.clone().set_redis_settings(known.redis_settings().clone().set_db(0));
            let mut sentinels = Sentinels::watch(&address.hosts, name, login)?;
            let result = replace_master(&mut sentinels, &known, from, &stop, out);
            return stop.end(result, out);
        }
        Kind::Cluster => "in a cluster, run CLUSTER FAILOVER on the replica to promote",
        Kind::Single | Kind::Majority => {
            "without Sentinel, run FAILOVER on the master, and in a cluster, CLUSTER FAILOVER on a replica"
        }
    };
    Err(Failure::usage(format!("failover needs an address with redis+sentinel://; {advice}")))
}

/// `known` has the login and the certificates for the servers.
fn replace_master(
    sentinels: &mut Sentinels,
    known: &ConnectionInfo,
    from: Option<&Place>,
    stop: &Stop,
    out: Output,
) -> Result {
    let from = from.map(|(host, port)| beside(known, host, *port));
    let mut group = match checks::await_verdict(sentinels, known, from.as_ref(), stop)? {
        Verdict::Ready(group) => group,
        Verdict::IsReplica { name, master } => {
            let text = format!("{name} is a replica of {master}, so nothing has changed");
            let json = json!({ "old": master, "new": master, "paused-ms": 0 });
            return out.print(&printable(text.as_bytes()), &json);
        }
    };
    let promotion = switch::promote(&mut group, sentinels, stop)?;
    let new = name_of(&promotion.successor);
    let paused = finish::finish(&mut group, sentinels, promotion, out)?;
    report(group.master.name(), &new, paused, out)
}

fn report(old: &str, new: &str, paused: Duration, out: Output) -> Result {
    let ms = paused.as_millis();
    let text = format!("{new} is the master, and {old} follows it. Writes waited for {ms} ms.");
    out.print(&printable(text.as_bytes()), &json!({ "old": old, "new": new, "paused-ms": ms }))
}

fn name_of((host, port): &Place) -> String {
    format!("{host}:{port}")
}
