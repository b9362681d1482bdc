//! Carries out the rules of `crate::succession`: looks, greetings, and what outlasts an exit.

use super::state::Engine;
use crate::formats::greetings::{Notice, Remark, Stream};
use crate::formats::lease_file::Entry;
use crate::formats::peers_file::Peers;
use crate::output::Effect;
use crate::succession::look::Look;
use crate::succession::pause::MARGIN;
use crate::succession::reign::{Ends, Reign};
use crate::succession::watch::{Watch, Watcher};
use crate::time::{BootTime, Now};

/// The number of forgotten holds in one notice.
const PAGE: usize = 1_024;

/// An event of the default rules for failovers.
#[derive(Clone, Copy, Debug)]
pub enum SuccessionEvent<'a> {
    /// The server has loaded its data.
    Start {
        /// The content of its peers file.
        peers: &'a Peers,
        /// Whether it has found the lease file of a master.
        was_master: bool,
    },
    /// A replica has come online at this master.
    Arrival,
    /// A replica that was online has left.
    Departure,
    /// The caller has looked, because [`Engine::needs_look`]. A report must follow.
    Look(Look<'a>),
    /// Greets the replicas. The server must accept writes.
    Greet,
    /// Says whether the server accepts writes, while [`Engine::awaits_replicas`].
    CanWrite(bool),
    /// This master has received a remark.
    Remark(Remark),
    /// This master is about to become a replica or to exit, and its stream is at this place.
    StepDown(Stream),
    /// The link to a master has come up.
    Linked,
    /// This replica has received a notice.
    Notice(&'a Notice),
    /// This replica is about to say goodbye. The caller must store [`Engine::peers`] first.
    Leave,
}

impl Engine {
    pub(super) fn on_succession_event(&mut self, now: Now, event: SuccessionEvent<'_>) {
        let is_master = self.role.is_master;
        let succession = &mut self.role.succession;
        match event {
            SuccessionEvent::Start { peers, was_master } => {
                self.recall_peers(now, peers, was_master)
            }
            SuccessionEvent::Arrival if is_master => {
                succession.watch.on_arrival();
                succession.counted.on_arrival(now.boot);
                succession.sent.on_arrival();
            }
            SuccessionEvent::Departure if is_master => succession.counted.on_departure(),
            SuccessionEvent::Look(look) => {
                succession.watch.look(now.boot, &look, succession.counted.late() > 0);
            }
            SuccessionEvent::Greet => self.greet(now.boot),
            SuccessionEvent::CanWrite(can_write) => {
                succession.pause.restart(now.boot, can_write, &self.settings);
            }
            SuccessionEvent::Remark(remark) if is_master => self.hear(now.boot, remark),
            SuccessionEvent::StepDown(stream) if is_master => self.end_reign(now.boot, stream),
            SuccessionEvent::Linked => {
                succession.has_left = false;
                succession.told_reign = None;
            }
            SuccessionEvent::Notice(notice) if !is_master => self.take_notice(now.boot, notice),
            SuccessionEvent::Leave => succession.has_left = true,
            _ => {}
        }
    }

    fn recall_peers(&mut self, now: Now, peers: &Peers, was_master: bool) {
        if self.settings.allow_second_holder {
            return;
        }
        let succession = &mut self.role.succession;
        succession.watch = Watch::at_start(now.boot, &peers.watchers, self.settings.is_cluster);
        succession.has_left = peers.has_left && !self.role.is_master;
        succession.reign =
            peers.reign.map(|it| it.restore(now)).or(was_master.then(Reign::default));
    }

    /// No snapshot has the forgotten holds or the wait after a crash, so the greeting brings them.
    fn greet(&mut self, now: BootTime) {
        let succession = &mut self.role.succession;
        succession.sent.on_greeting();
        let greeting = Notice::Greeting {
            question: succession.pause.question(now),
            crash_wait: now.until(self.role.crash_until.unwrap_or_default()),
            confirms_grants: self.settings.confirm_grants,
        };
        let relative = |entry: &Entry| {
            Entry { until: BootTime::ZERO.after(now.until(entry.until)), ..*entry }.encode()
        };
        let entries = Vec::from_iter(self.locks.forgotten.keyless().map(relative));
        let pages = entries.chunks(PAGE).map(|page| Notice::Forgotten(page.to_vec()));
        let notices = [greeting].into_iter().chain(pages);
        self.out.effects.extend(notices.map(|notice| Effect::Message(notice.encode().into())));
    }

    fn take_notice(&mut self, now: BootTime, notice: &Notice) {
        match *notice {
            Notice::Greeting { question, crash_wait, .. } => {
                let succession = &mut self.role.succession;
                succession.master_crash_until = Some(now.after(crash_wait));
                self.locks.drop_keyless(|_| true);
                self.answer(now, question);
            }
            Notice::Forgotten(_) if self.settings.allow_second_holder => {}
            Notice::Forgotten(ref page) => {
                let absolute = |entry: Entry| Entry {
                    until: now.after(BootTime::ZERO.until(entry.until)),
                    ..entry
                };
                self.locks
                    .copy_forgotten(page.iter().copied().filter_map(Entry::decode).map(absolute));
            }
        }
    }

    fn answer(&mut self, now: BootTime, question: Option<Stream>) {
        let succession = &mut self.role.succession;
        let Some((reign, question)) = succession.told_reign.or(succession.reign).zip(question)
        else {
            // A master that asks no more may grant locks that the reign does not know.
            (succession.reign, succession.told_reign) = (None, None);
            return;
        };
        // So may one that has the answer. But a greeting from the backlog can be too old for an
        // answer, so this link may need another one.
        succession.told_reign = Some(reign);
        succession.reign = Some(Reign::default());
        let remark = Remark::Testimony(reign.testify(now, question));
        self.out.effects.push(Effect::Answer(remark.encode().into()));
    }

    fn hear(&mut self, now: BootTime, remark: Remark) {
        let succession = &mut self.role.succession;
        match remark {
            Remark::Testimony(testimony) => {
                if succession.pause.hear(now, &testimony, &self.settings) {
                    let until = now.after(testimony.forgotten);
                    self.role.crash_until = self.role.crash_until.max(Some(until));
                    succession.sent.repeat_greeting();
                }
            }
            Remark::Standing(address, standing) => {
                succession.counted.on_standing(address, standing)
            }
            Remark::Goodbye(address) => {
                succession.watch.on_goodbye(address);
                succession.counted.forget(|it| it == address);
            }
        }
    }

    fn end_reign(&mut self, now: BootTime, stream: Stream) {
        let succession = &mut self.role.succession;
        let last_grant = succession.watch.sure_until().min(now);
        // A server that has not been sure since its start has added nothing to its saved reign.
        if last_grant == BootTime::ZERO && succession.reign.is_some() {
            return;
        }
        // A restarted cluster replica seems to be a master for a moment, of its real master's stream.
        if !succession.sent.has_had_replica() {
            succession.reign = succession.reign.and(Some(Reign::default()));
            return;
        }
        if !self.settings.has_pause() {
            succession.reign = Some(Reign::default());
            return;
        }
        succession.sent.on_report(stream.offset, self.out.has_changed_key);
        let usual_end = last_grant.after(self.settings.longest_unconfirmed());
        let ends = Ends {
            leases: self.locks.last_end().min(usual_end),
            pause: succession.pause.until(),
            forgotten: self
                .locks
                .forgotten
                .last_end()
                .max(self.role.crash_until)
                .unwrap_or_default(),
        };
        succession.reign =
            Some(Reign::new(stream, &succession.sent, ends, usual_end.after(MARGIN)));
    }

    /// Returns whether the caller must send [`SuccessionEvent::Look`] at its next opportunity.
    pub fn needs_look(&self, now: BootTime) -> bool {
        let succession = &self.role.succession;
        self.role.is_master
            && !self.settings.allow_second_holder
            && succession.watch.is_due(now, succession.counted.late() > 0)
    }

    /// Returns whether the caller must send [`SuccessionEvent::Greet`]. The replicas of a retired
    /// server may run without the module.
    pub fn owes_greeting(&self) -> bool {
        self.role.succession.sent.owes_greeting() && !self.has_retired()
    }

    /// Returns whether the caller must send [`SuccessionEvent::CanWrite`] again and again.
    pub fn awaits_replicas(&self) -> bool {
        self.role.succession.pause.awaits_replicas()
    }

    /// Returns whether holds may have changed since the latest report.
    pub fn has_unreported_holds(&self) -> bool {
        self.out.has_changed_key && self.role.succession.sent.has_had_replica()
    }

    /// Returns who can replace this master.
    pub fn watcher(&self) -> Option<Watcher> {
        self.role.succession.watch.watcher().filter(|_| self.role.is_master)
    }

    /// Returns the number of replicas that a commit or a long lease waits for.
    pub fn counted_replicas(&self) -> usize {
        self.role.succession.counted.count()
    }

    /// Returns the number of counted replicas that are missing or behind.
    pub fn late_replicas(&self) -> usize {
        self.role.succession.counted.late()
    }

    /// Returns the number of replicas that have a [`crate::Threat`].
    pub fn unfit_replicas(&self) -> usize {
        self.role.succession.counted.unfit()
    }

    /// Returns what the peers file must contain. Pass the time if the server is about to exit.
    pub fn peers(&self, exit: Option<Now>) -> Peers {
        if self.settings.allow_second_holder || self.has_retired() {
            return Peers::default();
        }
        let succession = &self.role.succession;
        let reign = succession.reign.filter(|reign| *reign != Reign::default());
        Peers {
            // A former master keeps its watchers, because its next start can be as a master again.
            watchers: succession.watch.watchers(),
            has_left: succession.has_left,
            reign: reign.zip(exit).map(|(reign, now)| reign.save(now)),
        }
    }
}
