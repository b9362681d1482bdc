//! Lets a sentinel promote a replica while the master is paused, or restores the former state.

use super::Place;
use super::group::Group;
use super::member::{Client, Member, State};
use super::pause::Pause;
use super::sentinel::Report;
use super::sentinels::Sentinels;
use super::stop::Stop;
use crate::failure::{FAILED, Failure, Result};
use std::collections::HashSet;
use std::time::Duration;

/// How long the replicas have to catch up. The packages' paused commits time out after 3 s.
const LEVEL_TIME: Duration = Duration::from_millis(2_500);
/// The sentinels' time. It lets one sentinel after another fall silent before the third succeeds.
const MAX_PAUSE: Duration = Duration::from_secs(10);

/// The sentinels name a new master, and the old one is still paused.
pub struct Promotion {
    pub successor: Place,
    pub pause: Pause,
}

/// How far the sentinels have come.
#[derive(PartialEq)]
enum Progress {
    /// None is at work: none has been asked yet, or the last one has stopped or given up.
    Idle,
    /// One may be promoting a replica, or is still the only one that names it.
    Promoting,
    /// They name a successor, and that news survives the stop of one of them.
    KnownWidely,
}

/// The states of the replicas, if the program has read them.
enum Replicas {
    /// They have not been asked yet, or a sentinel may have changed them since.
    Unread,
    /// Their states, as they were before the latest renewal of the pause.
    Read(Vec<Result<State>>),
}

impl Replicas {
    /// Asks each replica. The master knows their offsets too, but hears them only once a second.
    fn read(group: &mut Group) -> Self {
        Self::Read(group.replicas.iter_mut().map(Member::state).collect())
    }
}

pub fn promote(group: &mut Group, sentinels: &mut Sentinels, stop: &Stop) -> Result<Promotion> {
    let mut pause = Pause::prepare(group, sentinels).map_err(|it| it.and("nothing has changed"))?;
    let outcome = pause
        .stop_pings(&mut group.master)
        .and_then(|()| await_successor(group, sentinels, &mut pause, stop));
    if outcome.is_err() {
        sentinels.abort();
    }
    // The other sentinels will adopt the successor even if only one names it so far.
    match (successor(group, sentinels), outcome) {
        (Some(report), _) => Ok(Promotion { successor: report.named.clone(), pause }),
        (None, outcome) => {
            let cause = outcome.err().unwrap_or_else(no_successor);
            Err(go_back(group, sentinels, &pause, cause))
        }
    }
}

fn no_successor() -> Failure {
    Failure::new(FAILED, "the sentinels have named no new master in time")
}

/// A sentinel that has begun cannot be stopped safely, so this function waits for its outcome. That
/// also holds for a failover that the sentinels begin by themselves, because the pause holds back
/// their pings.
fn await_successor(
    group: &mut Group,
    sentinels: &mut Sentinels,
    pause: &mut Pause,
    stop: &Stop,
) -> Result {
    let mut replicas = Replicas::Unread;
    while pause.length() < MAX_PAUSE {
        let master = pause.renew(&mut group.master);
        sentinels.refresh();
        let progress = progress(group, sentinels);
        let may_be_replaced = progress == Progress::Promoting || pause.may_alarm();
        if may_be_replaced && pause.is_short() && master.is_ok() {
            // The sentinels act by themselves, so a failure of this step must not end the wait.
            let _ = pause.prolong(&mut group.master);
        }
        replicas = match (progress, replicas) {
            (Progress::KnownWidely, _) => return Ok(()),
            (Progress::Promoting, _) => Replicas::Unread,
            (Progress::Idle, Replicas::Unread) => Replicas::read(group),
            (Progress::Idle, Replicas::Read(states)) => {
                // A sentinel that has stopped can leave a promoted replica behind.
                if !states.iter().flatten().any(State::is_master) {
                    stop.check()?;
                }
                let mut level = check_level(group, &master?, &states);
                if level.is_ok() {
                    let master = pause.prolong(&mut group.master)?;
                    // Writes have passed if the short pause has ended since its renewal.
                    level = check_level(group, &master, &states);
                }
                match level {
                    Ok(()) => {
                        sentinels.ask_next()?;
                        Replicas::Unread
                    }
                    Err(failure) if pause.length() > LEVEL_TIME => return Err(failure),
                    Err(_) => Replicas::read(group),
                }
            }
        };
    }
    Err(no_successor())
}

fn progress(group: &Group, sentinels: &Sentinels) -> Progress {
    match successor(group, sentinels) {
        Some(report) if is_known_widely(report, sentinels) => Progress::KnownWidely,
        Some(_) => Progress::Promoting,
        None if sentinels.are_failing_over() => Progress::Promoting,
        None => Progress::Idle,
    }
}

/// Returns the report that names the latest master, if that is a new one.
fn successor<'a>(group: &Group, sentinels: &'a Sentinels) -> Option<&'a Report> {
    let latest = sentinels.latest().ok()?;
    let is_new = latest.epoch() > group.epoch && !latest.names(&group.place, &group.master.id());
    is_new.then_some(latest)
}

/// Returns whether the news survives the stop of one sentinel. If only a stopped sentinel knew the
/// successor, the others would go on naming a server that has become a replica.
fn is_known_widely(latest: &Report, sentinels: &Sentinels) -> bool {
    let knows = |report: &Report| report.epoch() == latest.epoch();
    let knowing: HashSet<_> = sentinels.reports().filter(|it| knows(it)).map(|it| &it.id).collect();
    knowing.len() >= 2 || sentinels.reports().all(knows)
}

fn check_level(group: &Group, master: &State, replicas: &[Result<State>]) -> Result {
    for (replica, state) in group.replicas.iter().zip(replicas) {
        if !state.as_ref().map_err(Failure::clone)?.has_all_of(master) {
            return Err(replica.failure("has not caught up with the paused master in time"));
        }
    }
    Ok(())
}

/// Returns `cause`, with the state in which the group is left.
fn go_back(group: &mut Group, sentinels: &Sentinels, pause: &Pause, cause: Failure) -> Failure {
    let master = &mut group.master;
    // The replicas must not be led back to a master that may have lost its data.
    if let Err(failure) = pause.renew(master) {
        let _ = pause.end(master).and_then(|()| pause.resume_pings(master));
        let advice = "the sentinels decide now, so run doctor";
        return match failure.message == cause.message {
            true => cause.and(advice),
            false => cause.and(&failure.message).and(advice),
        };
    }
    // The pause can hold back the news of a stopped sentinel. The others would adopt its successor
    // just as that server becomes a replica again.
    let silenced = master.disconnect_waiting(Client::is_sentinel);
    let mut steps = vec![silenced, pause.end(master), pause.resume_pings(master)];
    if sentinels.have_orders() {
        steps.extend(group.replicas.iter_mut().map(lead_back));
    }
    let mut failure = cause.and(&format!("{} is still the master", group.master.name()));
    for problem in steps.into_iter().filter_map(Result::err) {
        failure = failure.and(&problem.message);
    }
    for sentinel in sentinels.lost() {
        failure = failure.and(&format!("{sentinel} may still fail over if it is only frozen"));
    }
    failure
}

fn lead_back(replica: &mut Member) -> Result {
    let Some(former) = replica.at_start.master() else { return Ok(()) };
    let outcome = match replica.state() {
        Ok(state) if state.master().as_ref() == Some(&former) => return Ok(()),
        Ok(_) => replica.follow(&former),
        Err(failure) => Err(failure),
    };
    // After its RESET, a sentinel may no longer know this server, and would never demote it.
    let (host, port) = &former;
    outcome.map_err(|it| {
        it.and(&format!("it may be a master, so run REPLICAOF {host} {port} there"))
    })?;
    replica.save()
}
