//! Finds out whether a master may have been replaced. It is *sure* for some seconds after each piece
//! of evidence, and a successor waits for longer than that.
//!
//! In a cluster, the evidence is a pong from most masters. A node corrects an old claim to slots
//! before it answers.
//!
//! Elsewhere, it is a report from each known replica, because only a replica can be promoted. While
//! one is missing, the sentinels must *vouch*. A sentinel closes its connections when it adopts a new
//! master, so a command on an old connection shows that it has adopted none.

use super::ear::Ear;
use super::look::{Address, Link, Look, Sentinel, Witnesses};
use crate::formats::peers_file::Watchers;
use crate::time::{BootTime, Millis};
use std::collections::{BTreeMap, BTreeSet};

const INTERVAL: Millis = Millis::new(500);
/// How long a master outside a cluster is sure.
pub(super) const PATIENCE: Millis = Millis::new(5_000);
/// How long the witnesses may need to hear of a promotion.
pub(super) const SPREAD: Millis = Millis::new(2_000);
/// A replica reports once a second, and the server counts whole seconds.
const MAX_SILENCE: Millis = Millis::new(3_000);
/// A sentinel that had another master would have demoted this one within this time.
const OLD_CONNECTION: Millis = Millis::new(40_000);
/// How long a replica or a sentinel can be missing before a sure master expects it no more.
const TIME_TO_FORGET: Millis = Millis::new(600_000);

/// Returns how long a master in a cluster is sure. The next ping leaves after half the timeout.
pub(super) fn patience_in_cluster(node_timeout: Millis) -> Millis {
    Millis::new(node_timeout.get() / 2 + 3_000)
}

/// Who can replace a master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Watcher {
    /// Sentinels.
    Sentinels,
    /// Sentinels whose connections the server cannot find, so that they cannot vouch.
    UnnamedSentinels,
    /// A cluster.
    Cluster,
}

impl Watcher {
    /// Returns the value of `redislock_watched_by`.
    pub fn name(self) -> &'static str {
        match self {
            Self::Sentinels => "sentinels",
            Self::UnnamedSentinels => "unnamed-sentinels",
            Self::Cluster => "cluster",
        }
    }

    /// Returns from whom a master that is not sure must hear.
    pub fn missed(self) -> &'static str {
        match self {
            Self::Sentinels => "all its replicas, or most of its sentinels",
            Self::UnnamedSentinels => {
                "all its replicas, because CLIENT LIST or CLUSTER NODES is renamed, or no sentinel \
                 may run CLIENT SETNAME"
            }
            Self::Cluster => "most masters of its cluster",
        }
    }
}

/// The largest recent value of a count.
#[derive(Clone, Copy, Debug, Default)]
struct Peak {
    count: usize,
    seen: BootTime,
}

impl Peak {
    /// Lets the peak fall if it was last seen before `horizon`.
    fn update(&mut self, now: BootTime, count: usize, horizon: BootTime) {
        if count >= self.count || self.seen < horizon {
            *self = Self { count, seen: now };
        }
    }
}

#[derive(Debug, Default)]
pub(crate) struct Watch {
    /// `None` if nothing can replace this master.
    watcher: Option<Watcher>,
    /// `None` on a master that has neither replicas nor witnesses to look at.
    next_look: Option<BootTime>,
    /// Whether some server may count as a replica of this master, and has not said goodbye.
    has_successor: bool,
    /// When each known replica has last been heard.
    replicas: BTreeMap<Address, BootTime>,
    reporting: Peak,
    subscribers: Peak,
    sentinels: Peak,
    of_replicas: Ear,
    /// Hears the sentinels on old connections, or the masters of a cluster.
    of_witnesses: Ear,
    of_all_sentinels: Ear,
    /// A sentinel that has connected by this time had this server as its master.
    trusted_until: BootTime,
    /// Enough witnesses took this server for the master at this time, or later.
    vouched_at: BootTime,
    sure_until: BootTime,
}

impl Watch {
    /// Returns the watch of a server that has started. It may have been replaced while it was down.
    pub fn at_start(now: BootTime, saved: &Watchers, is_cluster: bool) -> Self {
        let watcher = match is_cluster {
            true => Some(Watcher::Cluster),
            false => (saved.subscribers.max(saved.sentinels) > 0).then_some(Watcher::Sentinels),
        };
        let peak = |count| Peak { count, seen: now };
        Self {
            watcher,
            next_look: watcher.and(Some(now)),
            has_successor: watcher.is_some(),
            replicas: saved.replicas.iter().map(|it| (*it, now.before(PATIENCE))).collect(),
            reporting: peak(saved.reporting),
            subscribers: peak(saved.subscribers),
            sentinels: peak(saved.sentinels),
            ..Self::default()
        }
    }

    /// Returns the watch of a new master. The other servers of its group can be promoted too.
    pub fn at_promotion(now: BootTime, subscribers: usize, node_timeout: Option<Millis>) -> Self {
        let saved = Watchers { subscribers, ..Watchers::default() };
        let mut watch = Self::at_start(now, &saved, node_timeout.is_some());
        watch.trust(now, node_timeout.map_or(PATIENCE, patience_in_cluster));
        watch.on_arrival();
        watch
    }

    /// Returns the watch of a master for which an operator has vouched.
    pub fn anew() -> Self {
        Self { next_look: Some(BootTime::ZERO), ..Self::default() }
    }

    pub fn watcher(&self) -> Option<Watcher> {
        self.watcher
    }

    /// Returns the time until which this master may grant locks.
    #[inline]
    pub fn sure_until(&self) -> BootTime {
        if self.watcher.is_some() { self.sure_until } else { BootTime::MAX }
    }

    /// Returns whether the witnesses would know of a promotion that has happened by this time.
    pub fn rules_out_promotion_by(&self, time: BootTime) -> bool {
        self.watcher.is_none() || time.after(SPREAD) <= self.vouched_at
    }

    /// Returns whether it is time for a look. If clients wait for one, it always is.
    pub fn is_due(&self, now: BootTime, is_replica_late: bool) -> bool {
        self.next_look.is_some_and(|next| next <= now || is_replica_late || !self.is_sure(now))
    }

    fn is_sure(&self, now: BootTime) -> bool {
        now < self.sure_until()
    }

    /// Returns what the next start must know.
    pub fn watchers(&self) -> Watchers {
        if matches!(self.watcher, None | Some(Watcher::Cluster)) {
            return Watchers::default();
        }
        Watchers {
            subscribers: self.subscribers.count,
            sentinels: self.sentinels.count,
            reporting: self.reporting.count,
            replicas: self.replicas.keys().copied().collect(),
        }
    }

    pub fn on_arrival(&mut self) {
        self.has_successor = true;
        self.next_look = Some(BootTime::ZERO);
    }

    /// Forgets a replica that has promised to grant nothing if it is promoted behind our back.
    pub fn on_goodbye(&mut self, address: Address) {
        // `reporting` stays, so that this replica cannot return in place of a promoted one.
        self.replicas.remove(&address);
        if self.replicas.is_empty() {
            *self = Self::anew();
        }
    }

    pub fn look(&mut self, now: BootTime, look: &Look<'_>, is_replica_late: bool) {
        self.next_look = Some(now.after(INTERVAL));
        match look.witnesses {
            Witnesses::Cluster { node_timeout, silences, has_replica } => {
                self.hear_cluster(now, silences, patience_in_cluster(node_timeout));
                self.watcher = (has_replica && !silences.is_empty()).then_some(Watcher::Cluster);
            }
            Witnesses::Sentinels { subscribers, connections } => {
                let is_calm = self.is_sure(now) && !is_replica_late;
                self.count(now, look.replicas, subscribers, connections.len());
                self.hear_replicas(now);
                self.hear_sentinels(now, look.replicas, connections, is_calm);
                self.watcher = self.kind_of_sentinels(now);
                if self.watcher.is_none() && look.replicas.is_empty() {
                    *self = Self::default();
                }
            }
        }
    }

    /// Makes the master sure, because nobody can have replaced it so far.
    fn trust(&mut self, now: BootTime, patience: Millis) {
        self.sure_until = now.after(patience);
        self.trusted_until = self.sure_until;
        self.of_replicas = Ear::open_at(now);
        self.of_witnesses = Ear::open_at(now);
        self.of_all_sentinels = Ear::open_at(now);
    }

    fn be_sure(&mut self, evidence: Option<BootTime>, patience: Millis) {
        self.sure_until = self.sure_until.max(evidence.map_or_default(|at| at.after(patience)));
    }

    fn vouch(&mut self, evidence: Option<BootTime>, patience: Millis) {
        self.vouched_at = self.vouched_at.max(evidence.unwrap_or_default());
        self.be_sure(evidence, patience);
    }

    fn hear_cluster(&mut self, now: BootTime, silences: &[Millis], patience: Millis) {
        if self.watcher.is_none() {
            self.trust(now, patience);
        }
        let most = silences.len() / 2 + 1;
        let evidence = self.of_witnesses.hear(now, silences.iter().copied(), most, patience);
        self.vouch(evidence, patience);
    }

    /// Learns which replicas and how many sentinels there are.
    fn count(&mut self, now: BootTime, links: &[Link], subscribers: usize, sentinels: usize) {
        let horizon = match self.watcher {
            None => now,
            Some(_) if self.is_sure(now) => now.before(TIME_TO_FORGET),
            // Whoever is missing may be in the new group.
            Some(_) => BootTime::ZERO,
        };
        if self.watcher.is_none() {
            self.trust(now, PATIENCE);
        }
        self.subscribers.update(now, subscribers, horizon);
        self.sentinels.update(now, sentinels, horizon);
        self.reporting.update(now, links.iter().filter(|it| is_reporting(it)).count(), horizon);
        self.replicas.retain(|_, heard| horizon <= *heard);
        for link in links {
            let Some(silence) = link.silence else { continue };
            let heard = self.replicas.entry(link.address).or_default();
            *heard = now.before(silence).max(*heard);
            self.has_successor = true;
        }
    }

    fn hear_replicas(&mut self, now: BootTime) {
        let silences = self.replicas.values().map(|heard| heard.until(now));
        let evidence = self.of_replicas.hear(now, silences, self.replicas.len(), PATIENCE);
        self.be_sure(evidence, PATIENCE);
        self.trusted_until = self.trusted_until.max(evidence.unwrap_or_default());
    }

    fn hear_sentinels(&mut self, now: BootTime, links: &[Link], all: &[Sentinel], is_calm: bool) {
        // An election needs most sentinels. Half of them would not rule it out, because the count
        // lacks one that has been down for long.
        let most = self.sentinels.count / 2 + 1;
        // A failover takes a replica away. While none is missing, new connections and new addresses
        // will do, as after SENTINEL RESET. They do not vouch, so no replica is dropped for them.
        let expected = self.reporting.count.min(self.replicas.len()).max(1);
        if is_calm || self.count_present(links) >= expected {
            let silences = all.iter().map(|it| it.silence);
            let evidence = self.of_all_sentinels.hear(now, silences, most, PATIENCE);
            self.be_sure(evidence, PATIENCE);
        }
        self.trusted_until = self.trusted_until.max(self.vouched_at.before(SPREAD));
        let is_old =
            |it: &&Sentinel| it.age >= OLD_CONNECTION || now.before(it.age) <= self.trusted_until;
        let silences = all.iter().filter(is_old).map(|it| it.silence);
        // The sentinel that leads a failover switches last, after it has moved the other replicas.
        let is_deserted = self.replicas.len() > 1 && !links.iter().any(is_reporting);
        let needed = if is_deserted { most.max(2) } else { most };
        let evidence = self.of_witnesses.hear(now, silences, needed, PATIENCE);
        self.vouch(evidence, PATIENCE);
    }

    /// Counts the replicas that report, and the known ones that synchronize, as after a restart.
    fn count_present(&self, links: &[Link]) -> usize {
        let is_present = |link: &&Link| {
            is_reporting(link)
                || link.silence.is_none() && self.replicas.contains_key(&link.address)
        };
        let present = links.iter().filter(is_present).map(|link| link.address);
        BTreeSet::from_iter(present).len()
    }

    fn kind_of_sentinels(&self, now: BootTime) -> Option<Watcher> {
        match (self.sentinels.count, self.subscribers.count) {
            _ if !self.has_successor => None,
            (0, 0) => None,
            // Sentinels that have just connected get some time to be found.
            (0, _) if self.trusted_until <= now => Some(Watcher::UnnamedSentinels),
            _ => Some(Watcher::Sentinels),
        }
    }
}

fn is_reporting(link: &Link) -> bool {
    link.silence.is_some_and(|silence| silence <= MAX_SILENCE)
}
