//! Finds the commands and logins that a server would refuse halfway through the failover.

use super::group::Group;
use super::link::refusal;
use super::member::{Member, write_probe};
use super::sentinels::Sentinels;
use crate::failure::Result;
use crate::replica_login::{Login, forbids};
use crate::server::explain;
use redis_lock_client::redis::{Cmd, cmd};
use std::collections::BTreeSet;

/// The commands that the program sends to each server.
const OF_ALL: [&str; 2] = ["REPLICAOF host 1", "CONFIG REWRITE"];
/// The further commands that it sends to the master.
const OF_MASTER: [&str; 5] = [
    "CLIENT PAUSE 1 WRITE",
    "CLIENT UNPAUSE",
    "CLIENT KILL ID 0",
    "CONFIG GET repl-ping-replica-period",
    "CONFIG SET repl-ping-replica-period 1",
];
/// A sentinel promotes a replica with these commands, and SLAVEOF or REPLICAOF. They are one
/// transaction, so each refusal stops all.
const OF_SENTINEL: [&str; 4] = ["MULTI", "CONFIG REWRITE", "CLIENT KILL TYPE normal", "EXEC"];

pub fn check_master(master: &mut Member) -> Result {
    rehearse(master, OF_ALL.into_iter().chain(OF_MASTER).map(command).collect())
}

pub fn check_replica(replica: &mut Member) -> Result {
    rehearse(replica, OF_ALL.into_iter().map(command).chain([write_probe()]).collect())?;
    check_sentinel_users(replica)
}

fn command(line: &str) -> Cmd {
    Cmd::new().arg(Vec::from_iter(line.split(' '))).clone()
}

/// A transaction checks the name and the permission of each command, and DISCARD runs none of them.
fn rehearse(server: &mut Member, commands: Vec<Cmd>) -> Result {
    let errors = server.link.exchange(|connection| {
        // The commands would run if they followed a refused MULTI, so they are no pipeline.
        cmd("MULTI").exec(connection)?;
        let mut errors = Vec::new();
        for command in &commands {
            errors.extend(refusal(command, connection)?);
        }
        cmd("DISCARD").exec(connection)?;
        Ok(errors)
    })?;
    // Other errors, such as OOM and READONLY, come after the checks that matter here.
    match errors.iter().find(|error| matches!(error.code(), Some("NOPERM" | "ERR"))) {
        Some(error) => Err(explain(server.name(), error)),
        None => Ok(()),
    }
}

/// A sentinel ignores the replies to its commands. It would wait for the promotion in vain.
fn check_sentinel_users(replica: &mut Member) -> Result {
    let clients = replica.clients()?;
    let of_sentinels = clients.iter().filter(|it| it.is_sentinel());
    for user in BTreeSet::from_iter(of_sentinels.map(|it| it.field("user"))) {
        let mut is_denied = |line| forbids(|it| replica.link.call(it), user.as_bytes(), line);
        let denied = match is_denied("SLAVEOF NO ONE") && is_denied("REPLICAOF NO ONE") {
            true => Some("SLAVEOF"),
            false => OF_SENTINEL.into_iter().find(|line| is_denied(line)),
        };
        if let Some(line) = denied {
            return Err(replica.failure(&format!("forbids {line} to the sentinels' user '{user}'")));
        }
    }
    Ok(())
}

/// Tries each server's `masteruser` and `masterauth` on each replica that may become its master.
/// A master that has never been a replica often lacks them.
pub fn check_replication_logins(group: &mut Group, sentinels: &Sentinels) -> Result {
    let mut logins = Vec::new();
    for member in group.members() {
        logins.push((member.name().to_owned(), Login::of(member.link.host())?));
    }
    for candidate in group.replicas.iter_mut().filter(|it| sentinels.could_choose(it)) {
        for (owner, login) in &logins {
            if owner != candidate.name() && !login.works_on(candidate.link.host())? {
                return Err(candidate.failure(&format!(
                    "would refuse {owner} as its replica: correct that server's masteruser and \
                     masterauth, and allow PSYNC and REPLCONF"
                )));
            }
        }
    }
    Ok(())
}
