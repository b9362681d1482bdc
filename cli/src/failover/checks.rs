//! Decides whether the failover can begin. Changes nothing in the group.

use super::group::Group;
use super::member::Member;
use super::sentinel::Report;
use super::sentinels::Sentinels;
use super::stop::Stop;
use super::{Place, demotion, name_of, permissions};
use crate::clock::now;
use crate::failure::{Failure, Result};
use crate::server::{beside, has_failed_login};
use redis_lock_client::redis::{ConnectionInfo, cmd};
use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

/// How long an obstacle may last. A stop hook can run just after another server has returned.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long a sentinel may need to correct a role. It asks each server every ten seconds.
const ROLE_PATIENCE: Duration = Duration::from_secs(12);
const RETRY_PERIOD: Duration = Duration::from_millis(100);
/// The name of the program's connection to the master. It shows that a failover is under way.
const CLIENT_NAME: &str = "redis-lock-failover";

pub enum Verdict {
    Ready(Box<Group>),
    /// The server of `--from` is a replica.
    IsReplica {
        name: String,
        master: String,
    },
}

struct Obstacle {
    failure: Failure,
    /// The obstacle may end by itself within this time after the first check.
    patience: Duration,
}

type Checked<T = ()> = std::result::Result<T, Obstacle>;

impl From<Failure> for Obstacle {
    fn from(failure: Failure) -> Self {
        let is_lasting = has_failed_login(&failure) || failure.message.contains("NOPERM");
        Self { failure, patience: if is_lasting { Duration::ZERO } else { PATIENCE } }
    }
}

/// Repeats the checks for a few seconds. `known` has the login for the servers.
pub fn await_verdict(
    sentinels: &mut Sentinels,
    known: &ConnectionInfo,
    from: Option<&ConnectionInfo>,
    stop: &Stop,
) -> Result<Verdict> {
    let start = now();
    let failure = loop {
        let outcome = check(sentinels, known, from);
        match (outcome, stop.check()) {
            (_, Err(failure)) => break failure,
            (Ok(verdict), _) => return Ok(verdict),
            (Err(obstacle), _) if now() - start >= obstacle.patience => break obstacle.failure,
            (Err(_), _) => thread::sleep(RETRY_PERIOD),
        }
        sentinels.refresh();
    };
    Err(failure.and("nothing has changed"))
}

fn check(
    sentinels: &Sentinels,
    known: &ConnectionInfo,
    from: Option<&ConnectionInfo>,
) -> Checked<Verdict> {
    let latest = sentinels.latest()?;
    let from = from.cloned().map(Member::visit).transpose()?;
    let is_replica = |from: &Member| Verdict::IsReplica {
        name: from.name().to_owned(),
        master: name_of(&latest.named),
    };
    // A replica's pod must be able to stop while the master is down.
    if let Some(from) = from.as_ref().filter(|it| is_known_replica(it, latest)) {
        return Ok(is_replica(from));
    }
    let (host, port) = &latest.named;
    let mut master = Member::visit(beside(known, host, *port))?;
    if !master.at_start.is_master() {
        return Err(master.failure("is a replica, although the sentinels name it").into());
    }
    match from {
        Some(from) if from.at_start.follows(&master.at_start) => return Ok(is_replica(&from)),
        Some(from) if from.id() != master.id() => {
            let problem = format!("is neither the master {} nor its replica", master.name());
            return Err(from.failure(&problem).into());
        }
        _ => {}
    }

    permissions::check_master(&mut master)?;
    claim(&mut master)?;
    for report in sentinels.reports() {
        check_sentinel(report, latest, &master)?;
        demotion::check_down_after(report)
            .map_err(|failure| Obstacle { failure, patience: Duration::ZERO })?;
    }
    check_roles(sentinels, known)?;
    let mut group = Group::gather(master, sentinels)?;
    check_servers(&mut group, sentinels)?;
    for report in sentinels.reports() {
        check_hidden_replicas(report, &group)?;
    }
    sentinels.candidate()?;
    for replica in &mut group.replicas {
        permissions::check_replica(replica)?;
    }
    permissions::check_replication_logins(&mut group, sentinels)?;
    Ok(Verdict::Ready(Box::new(group)))
}

fn is_known_replica(server: &Member, report: &Report) -> bool {
    let is_listed = report.replicas.iter().any(|entry| entry.id() == server.id());
    server.at_start.master().is_some_and(|master| is_listed || master == report.named)
}

/// Keeps two runs of the program apart, because one would end the pause of the other. The claim
/// ends with the connection, so also after `kill -9`.
fn claim(master: &mut Member) -> Result {
    master.link.call::<()>(cmd("CLIENT").arg("SETNAME").arg(CLIENT_NAME))?;
    let claims = master.clients()?.iter().filter(|it| it.field("name") == CLIENT_NAME).count();
    if claims > 1 {
        return Err(master.failure("is in another run of redis-lock failover"));
    }
    // Another run may have replaced the master since this run read its role.
    let state = master.state()?;
    if !state.is_master() || state.text("master_failover_state") != "no-failover" {
        return Err(master.failure("is in another failover"));
    }
    Ok(())
}

fn check_sentinel(report: &Report, latest: &Report, master: &Member) -> Result {
    if report.is_failing_over() {
        return Err(report.failure("is in another failover"));
    }
    if !report.names(&latest.named, &master.id()) {
        let problem = format!("names {}, and not {}", name_of(&report.named), master.name());
        return Err(report.failure(&problem));
    }
    Ok(())
}

/// Fails while a sentinel takes a server for a second master, as it can after another failover:
///
/// - It may have missed the old master's demotion. If that server were promoted now, the sentinel
///   would demote it at once.
/// - A killed run may have left the old master paused, so that it looks down. After a new failover,
///   the sentinels would demote it too late.
fn check_roles(sentinels: &Sentinels, known: &ConnectionInfo) -> Checked {
    let mut visited = BTreeSet::new();
    let mut answers_as_master = |place: Place| {
        let host = beside(known, &place.0, place.1);
        visited.insert(place) && Member::visit(host).is_ok_and(|it| it.at_start.is_master())
    };
    for report in sentinels.reports() {
        for entry in report.replicas.iter().filter(|it| it.was_master()) {
            if entry.is_up() || answers_as_master(entry.place()) {
                let problem = format!("takes {} for a second master", name_of(&entry.place()));
                return Err(Obstacle {
                    failure: report.failure(&problem),
                    patience: ROLE_PATIENCE,
                });
            }
        }
    }
    Ok(())
}

/// The sentinel does not tell their addresses, so the program finds them only through the master.
fn check_hidden_replicas(report: &Report, group: &Group) -> Result {
    let is_listed = |replica: &&Member| report.replicas.iter().any(|it| it.id() == replica.id());
    let found = group.replicas.iter().filter(|it| !is_listed(it)).count();
    match report.hidden_replicas() > found {
        true => Err(report.failure(
            "knows a replica with replica-announced no that is not connected to the master: \
             start it, or run SENTINEL RESET on each sentinel if it is gone",
        )),
        false => Ok(()),
    }
}

fn check_servers(group: &mut Group, sentinels: &Sentinels) -> Result {
    let master = &group.master;
    if group.replicas.is_empty() {
        return Err(master.failure("has no replica"));
    }
    if let Some(replica) = group.replicas.iter().find(|it| !it.at_start.follows(&master.at_start)) {
        return Err(replica.failure(&format!("is no connected replica of {}", master.name())));
    }
    let is_worse = |it: &&Member| it.at_start.is_full() && !master.at_start.is_full();
    let mut candidates = group.replicas.iter().filter(|it| sentinels.could_choose(it));
    if let Some(replica) = candidates.find(is_worse) {
        return Err(replica.failure("is above its maxmemory, so it would refuse writes"));
    }
    for member in group.members() {
        if let Some(problem) = member.at_start.unrecovered() {
            return Err(member.failure(&problem));
        }
    }
    Ok(())
}
