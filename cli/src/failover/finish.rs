//! Makes the other servers follow the new master, and checks that the group works.

use super::group::Group;
use super::member::{Member, State};
use super::pause::Pause;
use super::sentinels::Sentinels;
use super::switch::Promotion;
use super::{Place, name_of};
use crate::clock::now;
use crate::failure::Result;
use crate::output::Output;
use crate::server::beside;
use redis_lock_client::redis::cmd;
use std::thread;
use std::time::Duration;

/// How long paused LOCK commands have to read their refusal, before their connections close.
const REFUSAL_TIME: Duration = Duration::from_millis(50);
/// How long the group has to recover. That is enough for a full synchronization of some gigabytes.
const RECOVERY_TIME: Duration = Duration::from_secs(60);
/// How long the new master has to hear from the old one, and from its witnesses.
const HAND_OVER_TIME: Duration = Duration::from_secs(5);
const RETRY_PERIOD: Duration = Duration::from_millis(20);

/// Returns the length of the pause. A step that fails does not stop the later ones, because each of
/// them brings the group closer to one master.
pub fn finish(
    group: &mut Group,
    sentinels: &mut Sentinels,
    promotion: Promotion,
    out: Output,
) -> Result<Duration> {
    let Promotion { successor, pause } = promotion;
    let last_state = pause.renew(&mut group.master);
    let demoted = demote(&mut group.master, &successor, &pause);
    let paused = pause.length();
    let (host, port) = &successor;
    let new = Member::visit(beside(group.master.link.host(), host, *port));
    let mut steps = vec![demoted];
    let is_other = |it: &&mut Member| new.as_ref().is_ok_and(|new| new.id() != it.id());
    // The sentinel would do this too, but it may have stopped.
    for replica in group.replicas.iter_mut().filter(is_other) {
        steps.push(replica.follow(&successor));
    }
    thread::sleep(REFUSAL_TIME);
    steps.push(disconnect_clients(&mut group.master));
    steps.push(pause.resume_pings(&mut group.master));
    let others = [&mut group.master].into_iter().chain(group.replicas.iter_mut().filter(is_other));
    for failure in others.filter_map(|member| member.save().err()) {
        out.warn(&failure.message);
    }

    let outcome = new.and_then(|mut new| {
        steps.into_iter().collect::<Result>()?;
        check_writes(&group.master, &last_state?, &new)?;
        await_recovery(group, sentinels, &mut new, &successor)?;
        await_hand_over(&mut new, out)
    });
    outcome.map_err(|it| {
        it.and(&format!("the sentinels name {}, so run doctor", name_of(&successor)))
    })?;
    Ok(paused)
}

fn demote(old: &mut Member, successor: &Place, pause: &Pause) -> Result {
    // Paused LOCK commands get READONLY, which shows that they have not run, so the packages repeat
    // them. Many other clients report that error, but repeat a write after a closed connection.
    let killed = old.disconnect_waiting(|client| !client.field("cmd").starts_with("lock."));
    pause.demote(old, successor)?;
    pause.end(old).and(killed)
}

/// Makes idle clients and subscribers ask the sentinels again, as a sentinel's own demotion does.
fn disconnect_clients(old: &mut Member) -> Result {
    for kind in ["normal", "pubsub"] {
        old.link.call::<()>(cmd("CLIENT").arg(&["KILL", "TYPE", kind]))?;
    }
    Ok(())
}

/// The pause has a hole if somebody ends it, or if this program stalls for its whole length.
fn check_writes(old: &Member, last_state: &State, new: &Member) -> Result {
    match new.at_start.continues_after(last_state) {
        true => Ok(()),
        false => Err(new.failure(&format!("lacks the last writes of {}", old.name()))),
    }
}

fn await_recovery(
    group: &mut Group,
    sentinels: &mut Sentinels,
    new: &mut Member,
    place: &Place,
) -> Result {
    let end = now() + RECOVERY_TIME;
    loop {
        sentinels.refresh();
        match check_recovery(group, sentinels, new, place) {
            Err(_) if now() < end => thread::sleep(RETRY_PERIOD),
            outcome => return outcome,
        }
    }
}

/// A stop hook ends the old master next, which must first end the pause of the new one. A pause that
/// it cannot end is no failure: it may be of an older version, or have had a wait of its own.
fn await_hand_over(new: &mut Member, out: Output) -> Result {
    let end = now() + HAND_OVER_TIME;
    while let Some(standstill) = new.state()?.standstill() {
        if now() >= end {
            out.warn(&format!("{}: {standstill}", new.name()));
            break;
        }
        thread::sleep(RETRY_PERIOD);
    }
    Ok(())
}

fn check_recovery(
    group: &mut Group,
    sentinels: &Sentinels,
    new: &mut Member,
    place: &Place,
) -> Result {
    let master = new.state()?;
    for member in group.members() {
        let state = member.state()?;
        if state.id() != master.id() && !state.follows(&master) {
            return Err(member.failure(&format!("does not follow {}", new.name())));
        }
        if let Some(problem) = state.unrecovered() {
            return Err(member.failure(&problem));
        }
    }
    // It could not end its doubt if the old master stopped now.
    if master.text("redislock_quarantine_cause") == "doubt" {
        return Err(new.failure("grants no locks, because it is in doubt"));
    }
    if master.text("redislock_lease_file") == "missing" {
        return Err(new.failure("grants no locks, because it cannot use its lease file"));
    }
    new.try_write()?;
    sentinels.latest()?;
    for report in sentinels.reports() {
        if !report.names(place, &new.id()) {
            return Err(report.failure(&format!("names {}", name_of(&report.named))));
        }
        // Until then, SENTINEL MASTERS names the old master, and some client libraries ask that.
        if report.is_failing_over() {
            return Err(report.failure("has not ended its failover"));
        }
    }
    Ok(())
}
