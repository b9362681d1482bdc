//! The clients, their requests, and rule 1: confirm.

use super::hold::SmallHold;
use super::replication::Change;
use super::{Bound, Id, Part, SERVERS, Setup, TTL, World, need};

/// Each owner makes one new request. Its token is its number plus one.
pub const OWNERS: u8 = 3;
pub const MAX_REQUESTS: u8 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Kind {
    New,
    Repeat,
    Extend,
    /// EXTEND with EXACT, for one tick.
    Exact,
}

/// A request whose positive reply waits for a replica.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Withheld {
    pub server: Id,
    pub owner: u8,
    offset: u8,
    /// The last tick in which the reply can be sent.
    deadline: u8,
    /// The end of the lease on which the owner counts after the reply.
    promise: u8,
    is_extend: bool,
    /// The end of the lease to which a refusal takes the hold back, if it does.
    before: Option<u8>,
    /// Whether a later owner had been told before this request was made.
    is_overtaken: bool,
}

impl Withheld {
    pub fn stick(&mut self) {
        (self.offset, self.deadline) = (u8::MAX, u8::MAX);
    }

    pub fn is_stuck(&self) -> bool {
        self.offset == u8::MAX
    }
}

#[derive(Clone, Default, Hash)]
pub struct Clients {
    /// The number of owners that have made a request.
    pub seen: u8,
    pub withheld: Vec<Withheld>,
    /// The tick until which each owner counts on the lock.
    sure_until: [u8; OWNERS as usize],
    /// Only with tokens: the largest one that an owner was told, and whether a smaller one followed.
    told: u8,
    has_old_token: bool,
}

impl World {
    pub(super) fn has_failed(&self) -> bool {
        let holders = self.clients.sure_until.iter().filter(|until| self.tick < **until);
        holders.count() > 1 || self.clients.has_old_token
    }

    /// Returns false if too few requests are left for two holders, or none can be confirmed.
    pub(super) fn can_still_fail(&self, setup: &Setup) -> bool {
        let doubt_stops_all =
            setup.has(Part::ExtendWaits) && setup.has(Part::DoubtAtPartialJoinAndPromotion);
        if doubt_stops_all && !self.can_end_doubt() {
            return false;
        }
        let Clients { sure_until, withheld, told, .. } = &self.clients;
        let has_hope = |owner: &u8| {
            self.tick < sure_until[usize::from(*owner)]
                || withheld.iter().any(|it| it.owner == *owner)
        };
        let requests = self.left(Bound::Grants) + self.left(Bound::Renewals);
        *told > 0 || (0..OWNERS).filter(has_hope).count() + usize::from(requests) > 1
    }

    pub(super) fn pass_tick(&mut self, setup: &Setup) {
        self.tick += 1;
        let tick = self.tick;
        self.refuse_all(setup, |it| it.deadline < tick);
    }

    pub(super) fn request(&mut self, setup: &Setup, server: Id, kind: Kind) -> Option<()> {
        need(self.clients.withheld.len() < MAX_REQUESTS.into())?;
        let is_merging = self.at(server).recovery.has_notes(self.now());
        need(!is_merging || !setup.has(Part::NoRequestDuringMerge))?;
        let old = match (kind, self.hold(server)) {
            (Kind::New, None) if self.clients.seen < OWNERS => {
                let owner = self.clients.seen;
                self.clients.seen += 1;
                SmallHold { owner, token: owner + 1, until: 0, is_cooling: false }
            }
            (Kind::New, _) => return None,
            (_, hold) => hold.filter(|it| !it.is_cooling)?,
        };
        let (owner, is_extend) = (old.owner, kind >= Kind::Extend);
        let promise = self.tick + if kind == Kind::Exact { 1 } else { TTL };
        if kind == Kind::Exact {
            // Without time, it is like any EXTEND.
            need(setup.bounds.iter().any(|it| it.0 == Bound::Ticks))?;
            self.count_on_at_most(owner, promise);
        }
        if is_extend {
            self.keep_hold(server);
        }
        // Requests that wait together share the lease from before the first one.
        let waiting = self.clients.withheld.iter().filter(|it| it.server == server);
        let first = waiting.filter(|it| it.owner == owner).find_map(|it| it.before);
        let before = (!is_extend).then(|| first.unwrap_or(old.until));
        self.apply(setup, server, Some(Change::Hold(Some(SmallHold { until: promise, ..old }))));
        self.clients.withheld.push(Withheld {
            server,
            owner,
            offset: self.at(server).offset,
            deadline: self.tick + 1,
            promise,
            is_extend,
            before,
            is_overtaken: old.token < self.clients.told,
        });
        self.clients.withheld.sort_unstable();
        Some(())
    }

    /// An owner that gives up a part of its lease also ignores the replies to earlier requests.
    fn count_on_at_most(&mut self, owner: u8, until: u8) {
        let requests = self.clients.withheld.iter_mut().filter(|it| it.owner == owner);
        let sure = &mut self.clients.sure_until[usize::from(owner)];
        requests.map(|it| &mut it.promise).chain([sure]).for_each(|it| *it = until.min(*it));
    }

    /// From now on, no refusal takes back the hold that the server has.
    pub(super) fn keep_hold(&mut self, server: Id) {
        let owner = self.hold(server).map(|it| it.owner);
        let requests = self.clients.withheld.iter_mut().filter(|it| it.server == server);
        requests.filter(|it| Some(it.owner) == owner).for_each(|it| it.before = None);
    }

    pub(super) fn is_confirmed(&self, index: u8, replica: Id) -> bool {
        let request = self.clients.withheld.get(usize::from(index));
        request.is_some_and(|it| self.reported(it.server, replica) >= Some(it.offset))
    }

    pub(super) fn confirm(&mut self, setup: &Setup, index: u8) -> Option<()> {
        let it = self.clients.withheld.remove(index.into());
        let is_exempt = it.is_extend && !setup.has(Part::ExtendWaits);
        need(is_exempt || self.at(it.server).recovery.knows_all(self.now()))?;
        let is_held = self.hold(it.server).is_some_and(|hold| hold.owner == it.owner);
        if is_held && it.before.is_some() && setup.has(Part::ToldHoldStays) {
            self.keep_hold(it.server);
        }
        let sure = &mut self.clients.sure_until[usize::from(it.owner)];
        *sure = it.promise.max(*sure);
        if setup.has_tokens {
            self.clients.told = self.clients.told.max(it.owner + 1);
            self.clients.has_old_token |= it.is_overtaken;
        }
        Some(())
    }

    pub(super) fn refuse(&mut self, setup: &Setup, index: usize) {
        let Withheld { server, owner, before, .. } = self.clients.withheld.remove(index);
        let can_tell = |it: &Withheld| (it.server, it.owner, it.before) == (server, owner, before);
        let hold = self.hold(server).filter(|it| it.owner == owner);
        if let Some((hold, before)) = hold.zip(before)
            && !self.clients.withheld.iter().any(can_tell)
        {
            let stays = self.tick < before && setup.has(Part::EarlierLeaseStays);
            let rest = stays.then_some(SmallHold { until: hold.until.min(before), ..hold });
            self.apply(setup, server, Some(Change::Hold(rest)));
        }
    }

    pub(super) fn refuse_all(&mut self, setup: &Setup, is_meant: impl Fn(&Withheld) -> bool) {
        while let Some(index) = self.clients.withheld.iter().position(&is_meant) {
            self.refuse(setup, index);
        }
    }

    pub(super) fn release(&mut self, setup: &Setup, server: Id, owner: u8) -> Option<()> {
        need(self.hold(server)?.owner == owner)?;
        self.count_on_at_most(owner, 0);
        self.apply(setup, server, Some(Change::Hold(None)));
        Some(())
    }

    /// Drops what cannot matter any more, so that more states are equal.
    pub(super) fn forget_details(&mut self) {
        let tick = self.tick;
        self.clients.sure_until.iter_mut().filter(|it| **it <= tick).for_each(|it| *it = 0);
        for id in SERVERS {
            let requests = self.clients.withheld.iter().filter(|it| it.server == id);
            self.forget_reports(id, requests.map(|it| it.offset).min());
            if self.at(id).hold != self.hold(id) {
                self.edit(id).hold = None;
            }
        }
        self.forget_history();
    }
}
