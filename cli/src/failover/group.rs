//! The servers that take part in the failover.

use super::Place;
use super::member::Member;
use super::sentinels::Sentinels;
use crate::failure::Result;
use crate::server::beside;
use std::collections::BTreeSet;

pub struct Group {
    pub master: Member,
    /// The address of the master, as the sentinels name it.
    pub place: Place,
    /// The epoch in which the sentinels name that master.
    pub epoch: u64,
    pub replicas: Vec<Member>,
}

impl Group {
    /// Connects to each replica that a sentinel could promote, or that the master feeds. Sentinels
    /// never forget a replica, so those that they cannot reach are left out.
    pub fn gather(master: Member, sentinels: &Sentinels) -> Result<Self> {
        let latest = sentinels.latest()?;
        let mut group = Self {
            master,
            place: latest.named.clone(),
            epoch: latest.epoch(),
            replicas: Vec::new(),
        };
        let entries = sentinels.reports().flat_map(|report| &report.replicas);
        let places: BTreeSet<_> = entries.filter(|it| it.is_up()).map(|it| it.place()).collect();
        for place in &places {
            group.add(place)?;
        }
        // The sentinels need up to ten seconds to find a new replica.
        let listed = group.master.at_start.replicas();
        if listed.len() > group.replicas.len() {
            for place in &listed {
                group.add(place)?;
            }
        }
        Ok(group)
    }

    fn add(&mut self, (host, port): &Place) -> Result {
        let replica = Member::visit(beside(self.master.link.host(), host, *port))?;
        if !self.replicas.iter().any(|it| it.id() == replica.id()) {
            self.replicas.push(replica);
        }
        Ok(())
    }

    /// Returns the old master, and then the replicas.
    pub fn members(&mut self) -> impl Iterator<Item = &mut Member> {
        [&mut self.master].into_iter().chain(&mut self.replicas)
    }
}
