//! Rule 6: which notes a master takes over, and whether they replace its copy.
//!
//! If one copy lacks a hold of another, it has either missed the grant or seen the release. Stamps
//! tell which. The newer copy then wins whole, so holders keep their locks and released locks stay
//! free. Without an order, the master must assume a missed grant, and merges the copies.
//!
//! A takeover has four steps:
//!
//! 1. [`Recovery::begin_takeover`] chooses the notes.
//! 2. [`Recovery::turn_page`] gets a page, and the caller applies each [`Takeover::take_note`].
//! 3. After [`Takeover::has_all_notes`], the caller deals with each hold that [`Takeover::lacks`].
//! 4. [`Recovery::end_takeover`] gives the copy its new stamp, and lets the answer count.
//!
//! Meanwhile the master grants and extends nothing, because the next note could contradict it.

use super::Recovery;
use crate::failover::confirm::MAX_REPLICAS;
use crate::failover::group::Group;
use crate::failover::notes::{Header, Notes};
use crate::failover::stamp::Stamp;
use crate::failover::takeover::{Source, Takeover};
use crate::formats::messages::{Answer, Content, Message};
use crate::time::BootTime;
use std::cmp::Reverse;

impl Recovery {
    /// Begins to take over the next set of notes, and returns their largest token. If a replica's
    /// notes need a merge, they are taken over only if `may_merge` is true.
    ///
    /// The caller must then issue only larger tokens, because a client may have seen that one. It
    /// must also refuse all withheld replies except those of RELEASE, because it has decided them
    /// without the notes.
    pub fn begin_takeover(&mut self, now: BootTime, may_merge: bool) -> Option<u64> {
        if self.takeover.is_some() {
            return None;
        }
        let (source, header) = match self.notes.is_empty() {
            true => self.choose_notes(now, may_merge)?,
            false => (Source::Master, self.notes.header()),
        };
        let token = header.token;
        if self.stamp.covers(&header.stamp) {
            self.drop_notes(source);
        } else {
            let is_replacing = self.gives_way(now, source, &header.stamp);
            self.takeover = Some(Takeover::new(source, header, is_replacing));
        }
        Some(token)
    }

    /// Returns whether notes with this stamp replace the master's copy.
    ///
    /// A newer stamp is enough, unless the master's copy comes from its files. Every stamp covers
    /// such a copy, but the files can still have a lease that the notes lack. For example:
    ///
    /// 1. The master M grants Bob the lock. The replica R1 confirms that, and R2 lags behind.
    /// 2. M crashes, and loads an RDB file with Bob's hold.
    /// 3. R1 continues the stream, so it takes no notes. R2 loads a snapshot, and its notes lack
    ///    Bob's hold.
    ///
    /// If those notes replaced the files, M would end Bob's hold, and R1 would apply that end. No
    /// server would know his lease, although R1 and R2 have no gap. So M merges instead. Only if
    /// both replicas have loaded a snapshot is everything that they knew in their notes.
    fn gives_way(&self, now: BootTime, source: Source, stamp: &Stamp) -> bool {
        let are_files_spare = match source {
            // The notes of a member without a gap have all that it knew. A new server, or one with
            // a gap, makes no such promise.
            Source::Master => self.own.group != Group::New && self.own.gap_until <= now,
            Source::Replica(_) => {
                self.doubt.answers().values().filter(|it| it.has_loaded).count() >= MAX_REPLICAS
            }
        };
        stamp.replaces(&self.stamp) && (self.stamp != Stamp::Files || are_files_spare)
    }

    /// Returns the notes of a replica that can end the doubt.
    fn choose_notes(&self, now: BootTime, may_merge: bool) -> Option<(Source, Header)> {
        // After the doubt, the master has every lease in use. More notes could only block keys.
        if self.doubt.until() <= now {
            return None;
        }
        // A merge can block keys and cost holders their locks. The master therefore merges only
        // when the merge would end the doubt. Before then, the other replica may answer, and show
        // which copy is newer.
        let is_merge_due =
            may_merge && self.doubt.end_with_notes(self.own).is_some_and(|end| end <= now);
        let mut choices = Vec::new();
        for (nonce, heard) in self.doubt.answers() {
            let Some(header) = &heard.notes else { continue };
            let source = Source::Replica(*nonce);
            let has_order =
                self.stamp.covers(&header.stamp) || self.gives_way(now, source, &header.stamp);
            if self.own.group.accepts(heard.voter.group) && (has_order || is_merge_due) {
                // Notes with an order come first, because they cost no holder its lock. Next is the
                // replica whose gap ends first, because it ends the doubt soonest. Last, the notes
                // with the larger token are newer, so fewer of their locks have been released since.
                let rank = (!has_order, heard.voter.gap_until, Reverse(header.token));
                choices.push((rank, source, header));
            }
        }
        let (_, source, header) = choices.into_iter().min_by_key(|(rank, ..)| *rank)?;
        Some((source, header.clone()))
    }

    /// Returns the takeover that has begun and has not ended.
    pub fn takeover(&self) -> Option<&Takeover> {
        self.takeover.as_ref()
    }

    /// Returns the takeover, so that the caller can take its notes.
    pub fn takeover_mut(&mut self) -> Option<&mut Takeover> {
        self.takeover.as_mut()
    }

    /// Opens the next page after the last note of a page. If a replica has that page, returns the
    /// message that requests the page.
    pub fn turn_page(&mut self, now: BootTime) -> Option<Message> {
        let takeover = self.takeover.as_mut()?;
        let page = takeover.turn_page()?;
        match takeover.source {
            Source::Master => {
                takeover.open(now, page, &self.notes.page(now, page)?);
                None
            }
            Source::Replica(nonce) => {
                Some(Message::Tell { question: self.doubt.question()?, nonce, page })
            }
        }
    }

    /// Returns the request for the page that has not arrived.
    pub(crate) fn missing_page(&self) -> Option<Message> {
        let takeover = self.takeover.as_ref()?;
        let Source::Replica(nonce) = takeover.source else { return None };
        Some(Message::Tell { question: self.doubt.question()?, nonce, page: takeover.missing()? })
    }

    /// Returns whether an answer is a page that the current takeover has already got.
    pub(crate) fn is_duplicate(&self, answer: &Answer) -> bool {
        let Content::Page(number, _) = answer.content else { return false };
        self.takeover.as_ref().is_some_and(|it| it.has_arrived(number))
    }

    /// Ends a takeover that has all notes. The copy gets its new stamp only now, because half a
    /// takeover covers nothing new.
    pub fn end_takeover(&mut self) {
        let is_complete = self.takeover().is_some_and(Takeover::has_all_notes);
        debug_assert!(is_complete, "the takeover is not complete");
        if let Some(takeover) = self.takeover.take_if(|it| it.has_all_notes()) {
            self.stamp = takeover.stamp;
            self.drop_notes(takeover.source);
        }
    }

    fn drop_notes(&mut self, source: Source) {
        match source {
            Source::Master => self.notes = Notes::default(),
            Source::Replica(nonce) => {
                self.doubt.drop_notes(nonce);
                self.count_answers();
            }
        }
    }
}
