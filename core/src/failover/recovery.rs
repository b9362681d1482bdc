//! How a master with confirmed grants learns that it knows every lease.
//!
//! Two of three servers know each lease that a client has heard of. A server never forgets a lease,
//! or knows that it may have. So a master knows all leases once it has heard from two servers that
//! have forgotten nothing; it can be one of them. A second master can confirm a grant only with one of
//! the replicas. So the knowledge stays complete until a replica comes online again.
//!
//! `docs/ARCHITECTURE.md` has the five rules. `core/tests/failover` tries all short sequences of
//! failures on this type, so run it after each change.

use super::notes::{Note, Notes};
use crate::containers::bytes::hash;
use crate::formats::talk::{Answer, Content, Memory, Message, Page, Summary};
use crate::locks::hold::Hold;
use crate::locks::token::Token;
use crate::time::{BootTime, Millis};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// The longest time for which a positive reply waits for a replica. A later report does not count.
pub const MAX_CONFIRMATION: Millis = Millis::new(1_000);

/// How long a reply may take to reach a client that has waited. After a failover, most confirmations
/// arrive late, so the time that [`MAX_CONFIRMATION`] leaves is not enough.
const MAX_DELIVERY: Millis = Millis::new(1_000);

/// The largest number of replicas with which one confirmation is enough. With three replicas, a
/// new master could confirm its grants with a replica that has missed those of the old master.
pub const MAX_REPLICAS: usize = 2;

/// The maximum number of answers to one question that a master keeps.
const MAX_ANSWERS: usize = 16;

/// Returns the longest lease that a server records. The lease of a waiter begins before the waiter
/// learns of it, so the server records a lease that is longer than the requested one.
pub fn longest_lease(max_ttl: Millis) -> Millis {
    let late = MAX_CONFIRMATION.get() + MAX_DELIVERY.get();
    Millis::new(max_ttl.get().saturating_add(late)).min(Millis::MAX)
}

/// The leases that a server may have forgotten.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
struct Gap {
    /// The time at which all of them have ended.
    until: BootTime,
    /// Whether the server has started without any files. Counts only until the gap ends.
    is_new: bool,
}

impl Gap {
    fn of(now: BootTime, summary: &Summary) -> Self {
        // Servers without a gap are equal, whenever they have answered.
        let until = (summary.gap_ms > 0).then(|| now.after(Millis::new(summary.gap_ms)));
        Self { until: until.unwrap_or_default(), is_new: summary.is_new }
    }
}

/// The answer of a replica to the latest question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Heard {
    gap: Gap,
    /// The token and the number of pages of the notes that the master has not merged.
    notes: Option<(u64, u32)>,
    /// Whether an all-clear has named the replica.
    is_cleared: bool,
}

/// The notes of one server, while a master turns them into holds.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct Merging {
    /// The nonce of the replica, or `None` for the master's own notes.
    from: Option<u64>,
    token: u64,
    pages: u32,
    /// The number of pages that have arrived, and of those that the master has asked for.
    arrived: u32,
    asked: u32,
    /// The rest of the latest page.
    notes: Vec<Note>,
    /// The token and the hash of the key of each note so far.
    noted: BTreeSet<(Token, u32)>,
}

impl Merging {
    fn add(&mut self, now: BootTime, page: &Page) -> Option<()> {
        self.notes = Note::read(page, now)?;
        self.noted.extend(self.notes.iter().map(|it| (it.hold.token, hash(&it.key))));
        self.notes.retain(|it| now < it.hold.locked_until());
        self.arrived += 1;
        Some(())
    }
}

/// The notes, the gap and the doubt of one server. Any order of calls is safe; `Pace` chooses one
/// that is fast.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Recovery {
    notes: Notes,
    gap: Gap,
    /// Changes with the notes, so that an all-clear for an earlier state does not count.
    nonce: u64,
    doubt_until: BootTime,
    /// The latest question of this doubt, and the answers by their nonces.
    question: Option<u128>,
    answers: BTreeMap<u64, Heard>,
    merging: Option<Merging>,
}

/// Rule 2: remember.
impl Recovery {
    /// Returns the state of a server that is sure that it has forgotten nothing.
    pub fn new(nonce: u64) -> Self {
        Self { nonce, ..Self::default() }
    }

    /// Returns the state after a clean shutdown, or `None` if the memory is damaged.
    pub fn after_shutdown(now: BootTime, nonce: u64, memory: &Memory) -> Option<Self> {
        let notes = Notes::recall(now, memory.summary.token, &memory.pages)?;
        Some(Self { notes, gap: Gap::of(now, &memory.summary), ..Self::new(nonce) })
    }

    /// Returns the state after any other start. `is_new` says that the server has found no file.
    pub fn after_crash(now: BootTime, nonce: u64, longest: Millis, is_new: bool) -> Self {
        Self { gap: Gap { until: now.after(longest), is_new }, ..Self::new(nonce) }
    }

    /// The server's own files contain a token, so it is not new.
    pub fn find_token(&mut self) {
        self.gap.is_new = false;
    }

    /// The server is about to drop its data, or to exit. `holds` has the database and the key of
    /// each hold, and `token` is the largest one that the server knows.
    pub fn keep<'a>(
        &mut self,
        now: BootTime,
        (nonce, token): (u64, u64),
        holds: impl Iterator<Item = (u32, &'a [u8], &'a Hold)>,
    ) {
        let lost_until = self.notes.add(now, holds);
        if now < lost_until {
            self.gap = Gap { until: self.gap.until.max(lost_until), is_new: false };
        }
        (self.nonce, self.notes.token, self.merging) = (nonce, self.notes.token.max(token), None);
    }

    /// Returns what the server writes at a clean shutdown, after [`Recovery::keep`].
    pub fn memory(&self, now: BootTime) -> Memory {
        let pages = (0..).map_while(|number| self.notes.page(now, number)).collect();
        Memory { complete: None, summary: self.summary(now), pages }
    }

    /// Returns the gap and the size of the notes.
    pub fn summary(&self, now: BootTime) -> Summary {
        let gap_ms = now.until(self.gap.until).get();
        let is_new = self.gap.is_new && gap_ms > 0;
        Summary { gap_ms, is_new, token: self.notes.token, pages: self.notes.pages() }
    }

    /// On a replica: handles a message of the master, and returns the answer.
    pub fn receive(&mut self, now: BootTime, message: &Message) -> Option<Answer> {
        let (question, content) = match *message {
            Message::Ask(question) => (question, Content::Summary(self.summary(now))),
            Message::Tell { question, nonce, page } if nonce == self.nonce => {
                (question, Content::Page(page, self.notes.page(now, page)?))
            }
            Message::Clear(ref nonces) if nonces.contains(&self.nonce) => {
                (self.notes, self.gap) = Default::default();
                return None;
            }
            Message::Tell { .. } | Message::Clear(_) => return None,
        };
        Some(Answer { question, nonce: self.nonce, content })
    }
}

/// Rules 3 and 5: doubt, and the all-clear.
impl Recovery {
    /// The master has started or has been promoted, or a replica has come online.
    pub fn doubt(&mut self, now: BootTime, longest: Millis) {
        self.doubt_until = self.doubt_until.max(now.after(longest));
        self.void_question();
    }

    /// The server has become a replica. Its next promotion begins a new doubt.
    pub fn demote(&mut self) {
        self.void_question();
        (self.doubt_until, self.merging) = Default::default();
    }

    fn void_question(&mut self) {
        (self.question, self.answers) = Default::default();
        self.merging.take_if(|it| it.from.is_some());
    }

    /// Returns the time at which the doubt ends, unless answers end it earlier.
    pub fn doubt_until(&self) -> BootTime {
        self.doubt_until
    }

    /// Returns whether the master has notes that are not holds yet.
    pub fn has_notes(&self, now: BootTime) -> bool {
        !self.notes.is_empty() || self.merging.is_some() && now < self.doubt_until
    }

    /// Rule 1: returns whether the master may send a positive reply that a replica has confirmed.
    pub fn knows_all(&self, now: BootTime) -> bool {
        self.doubt_until <= now && self.notes.is_empty()
    }

    /// Returns whether the master is in doubt, has notes, or owes an all-clear.
    pub fn is_busy(&self, now: BootTime) -> bool {
        let owes_all_clear = self.answers.values().any(|it| !it.is_cleared);
        !self.knows_all(now) || self.merging.is_some() || owes_all_clear
    }

    /// Returns a question for the replicas, after which earlier answers no longer count. `question`
    /// must be a fresh secret number. A master first merges its own notes.
    pub fn ask(&mut self, question: u128) -> Option<Message> {
        self.notes.is_empty().then(|| {
            self.void_question();
            Message::Ask(*self.question.insert(question))
        })
    }

    /// Returns the number of replicas that have answered the latest question.
    pub fn answers(&self) -> usize {
        self.answers.len()
    }

    /// On a master: handles the answer of a replica. An answer can arrive twice.
    pub fn hear(&mut self, now: BootTime, answer: &Answer) {
        match &answer.content {
            _ if Some(answer.question) != self.question => {}
            Content::Summary(it) if self.answers.len() < MAX_ANSWERS => {
                let notes = Some((it.token, it.pages)).filter(|notes| *notes != (0, 0));
                let heard = Heard { gap: Gap::of(now, it), notes, is_cleared: false };
                self.answers.entry(answer.nonce).or_insert(heard);
                self.count_gaps(now);
            }
            Content::Summary(_) => {}
            Content::Page(number, page) => {
                let is_next = |it: &&mut Merging| {
                    it.from == Some(answer.nonce) && it.arrived == *number && it.arrived < it.asked
                };
                self.merging.as_mut().filter(is_next).and_then(|it| it.add(now, page));
            }
        }
    }

    /// Returns the end of the doubt if these answers count: when the second smallest gap ends, or
    /// at once if all three servers are new.
    fn end_with<'a>(&self, now: BootTime, answers: impl Iterator<Item = &'a Heard>) -> BootTime {
        let mut gaps: Vec<Gap> = answers.map(|it| it.gap).chain([self.gap]).collect();
        gaps.sort_by_key(|gap| gap.until);
        if gaps.iter().filter(|gap| gap.is_new && now < gap.until).count() > MAX_REPLICAS {
            return BootTime::default();
        }
        gaps.get(1).map_or(self.doubt_until, |gap| gap.until.min(self.doubt_until))
    }

    /// An answer counts only after its notes have become holds.
    fn count_gaps(&mut self, now: BootTime) {
        self.doubt_until =
            self.end_with(now, self.answers.values().filter(|it| it.notes.is_none()));
        self.gap.until = self.gap.until.min(self.doubt_until);
    }

    /// Returns an all-clear for the replicas that have answered, if the master knows every lease.
    pub fn clear(&mut self, now: BootTime) -> Option<Message> {
        if !self.knows_all(now) {
            return None;
        }
        self.merging = None;
        let nonces =
            Vec::from_iter(self.answers.iter().filter(|it| !it.1.is_cleared).map(|it| *it.0));
        self.answers.values_mut().for_each(|it| it.is_cleared = true);
        (!nonces.is_empty()).then_some(Message::Clear(nonces))
    }
}

/// Rule 4: merge. After `begin_merge`, the caller applies each note of `take_note` with
/// [`crate::Merge`]. When `has_all_notes`, it cools the holds that the notes lack, and calls
/// `end_merge`. Meanwhile it accepts no request.
impl Recovery {
    /// Begins to merge the master's own notes, or with `may_fetch` those of a replica that shorten
    /// the doubt. Returns their token. The caller must then refuse all withheld replies, and make
    /// the next tokens larger.
    pub fn begin_merge(&mut self, now: BootTime, may_fetch: bool) -> Option<u64> {
        if self.merging.is_some() {
            return None;
        }
        let (from, (token, pages)) = if !self.notes.is_empty() {
            (None, (self.notes.token, self.notes.pages()))
        } else if may_fetch && self.end_with(now, self.answers.values()).max(now) < self.doubt_until
        {
            let unmerged = self.answers.iter().filter(|it| it.1.notes.is_some());
            // The notes with the larger token are newer, so fewer of their locks are released.
            let (nonce, heard) = unmerged.min_by_key(|it| (it.1.gap.until, Reverse(it.1.notes)))?;
            (Some(*nonce), heard.notes?)
        } else {
            return None;
        };
        self.merging = Some(Merging { from, token, pages, ..Merging::default() });
        Some(token)
    }

    /// Opens the next page if the last one is merged. Returns the message that asks a replica for it.
    pub fn turn_page(&mut self, now: BootTime) -> Option<Message> {
        let it = self.merging.as_mut()?;
        if !it.notes.is_empty() || it.arrived < it.asked || it.asked == it.pages {
            return None;
        }
        it.asked += 1;
        let Some(nonce) = it.from else {
            it.add(now, &self.notes.page(now, it.arrived)?);
            return None;
        };
        Some(Message::Tell { question: self.question?, nonce, page: it.arrived })
    }

    /// Returns whether the master can go on merging without another answer.
    pub fn can_merge(&self) -> bool {
        self.merging.as_ref().is_some_and(|it| it.arrived == it.asked)
    }

    /// Returns the note that [`Recovery::take_note`] returns next.
    pub fn next_note(&self) -> Option<&Note> {
        self.merging.as_ref()?.notes.last()
    }

    /// Returns the next note of the open page.
    pub fn take_note(&mut self) -> Option<Note> {
        self.merging.as_mut()?.notes.pop()
    }

    /// Returns whether the caller has taken the last note of the last page.
    pub fn has_all_notes(&self) -> bool {
        self.merging.as_ref().is_some_and(|it| it.arrived == it.pages && it.notes.is_empty())
    }

    /// Returns whether a hold is older than the notes but missing from them. Its lock may have had
    /// another holder since, so its owner must not get its token again.
    pub fn lacks(&self, key: &[u8], hold: &Hold) -> bool {
        self.merging.as_ref().is_some_and(|it| {
            // Tokens of different keys can be equal after a start.
            hold.token.get() < it.token && !it.noted.contains(&(hold.token, hash(key)))
        })
    }

    /// Ends a merge that has all notes.
    pub fn end_merge(&mut self, now: BootTime) {
        let has_all = self.has_all_notes();
        match self.merging.take_if(|_| has_all).map(|it| it.from) {
            Some(None) => self.notes = Notes::default(),
            Some(Some(nonce)) => {
                self.answers.entry(nonce).and_modify(|it| it.notes = None);
                self.count_gaps(now);
            }
            None => {}
        }
    }
}
