//! The table of families. The table makes room by merging families whose names differ only in an
//! ID.

use super::figures::Figures;
use super::names::{Candidate, IdPlace, Name, most_crowded, shorten};
use super::pattern::matches;
use crate::certain::Certain;
use crate::containers::bytes::Bytes;

/// The maximum number of families.
pub const MAX_FAMILIES: usize = 250;
/// The number of families at which the table makes room. The remaining entries are reserved for the
/// family `*` of each database, which counts the keys that fit nowhere else.
const CROWDED: usize = 240;
/// The number of newest families in which the table looks for IDs. The oldest families are probably the
/// kinds of locks that the programs have.
const NEWEST: usize = 100;
/// The maximum number of ID places that the table learns for one new family, and in total. Both
/// limits bound the time that the table spends on unusual keys.
const MAX_NEW_PLACES: usize = 8;
const MAX_PLACES: usize = 250;
/// The maximum number of [`Tally`]s. A [`super::mark::Mark`] has 15 bits for the number of its
/// tally.
const MAX_TALLIES: usize = 8_192;
/// The size of the hash table.
const BUCKETS: usize = 1_024;

/// The number of a [`Tally`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct TallyId(pub(super) u16);

/// Counts the present holders and waiters of a family. Holds and queues store the number of a tally,
/// which stays the same when two families merge.
#[derive(Debug)]
pub(super) struct Tally {
    /// The index of the family, or `None` if the tally is free.
    pub family: Option<u8>,
    pub holders: u64,
    pub waiters: u64,
}

#[derive(Debug)]
pub(super) struct Family {
    pub db: u32,
    pub name: Bytes,
    pub figures: Figures,
    /// The tally for new holders and waiters.
    tally: TallyId,
}

/// The index of each family, at the hash of its name or in the next free bucket.
#[derive(Debug)]
struct Buckets([Option<u8>; BUCKETS]);

impl Default for Buckets {
    fn default() -> Self {
        Self([None; BUCKETS])
    }
}

#[derive(Debug, Default)]
pub(super) struct Families {
    /// The families, the oldest first.
    pub all: Vec<Family>,
    pub tallies: Vec<Tally>,
    /// The operator's patterns.
    pub patterns: Vec<Bytes>,
    /// The places at which every word counts as an ID, the shortest prefix first.
    places: Vec<IdPlace>,
    buckets: Buckets,
    /// Whether the table has found no room for a family. A full table stops trying to make room
    /// until it is cleared.
    is_full: bool,
    name: Name,
}

impl Families {
    /// Returns the tally of a key's family, or `None` if there is no room for the family.
    pub fn find(&mut self, db: u32, key: &[u8]) -> Option<TallyId> {
        set_family(&mut self.name, db, key, &self.patterns, &self.places);
        self.tally_of_name(db).or_else(|| self.add(db))
    }

    /// Returns the name of the family that counts a key now. Adds no family.
    pub fn name_of(&self, db: u32, key: &[u8]) -> Bytes {
        let mut name = Name::default();
        set_family(&mut name, db, key, &self.patterns, &self.places);
        let is_named = |family: &Family| family.db == db && *family.name == *name;
        if self.is_full && !self.all.iter().any(is_named) {
            name.set(b"*");
        }
        Bytes::from(&*name)
    }

    /// Returns a tally and the figures of its family.
    pub fn get(&mut self, id: TallyId) -> Option<(&mut Tally, &mut Figures)> {
        let tally = self.tallies.get_mut(usize::from(id.0)).certain()?;
        let family = self.all.get_mut(usize::from(tally.family.certain()?)).certain()?;
        Some((tally, &mut family.figures))
    }

    /// Forgets all figures, places and waiters. Only the families that have holders stay.
    pub fn clear(&mut self) {
        let mut has_holders = vec![false; self.all.len()];
        for tally in &mut self.tallies {
            tally.waiters = 0;
            if let Some(index) = tally.family {
                has_holders[usize::from(index)] |= tally.holders > 0;
            }
        }
        self.places.clear();
        self.is_full = false;
        let families = std::mem::take(&mut self.all).into_iter().zip(has_holders);
        self.rebuild(families.map(|(family, has_holders)| {
            has_holders.then(|| Family { figures: Figures::default(), ..family })
        }));
    }

    /// Finds the family with the name in `self.name`. Returns the family's index, or a free bucket
    /// if the family does not exist.
    fn look_up(&mut self, db: u32) -> Result<u8, usize> {
        let mut bucket = (self.name.hash() ^ db) as usize % BUCKETS;
        while let Some(index) = self.buckets.0[bucket] {
            let family = &self.all[usize::from(index)];
            if family.db == db && *family.name == *self.name {
                return Ok(index);
            }
            bucket = (bucket + 1) % BUCKETS;
        }
        Err(bucket)
    }

    fn tally_of_name(&mut self, db: u32) -> Option<TallyId> {
        let index = self.look_up(db).ok()?;
        Some(self.all[usize::from(index)].tally)
    }

    pub fn is_pattern(&self, name: &[u8]) -> bool {
        self.patterns.iter().any(|pattern| **pattern == *name)
    }

    fn mask_name(&mut self, db: u32) {
        if !self.is_pattern(&self.name) {
            self.name.mask_places(db, &self.places);
        }
    }

    /// Adds a family with the name in `self.name`, or merges it into another family.
    #[cold]
    fn add(&mut self, db: u32) -> Option<TallyId> {
        if !self.is_full
            && let Some(tally) = self.make_room_and_add(db)
        {
            return Some(tally);
        }
        self.is_full = true;
        self.name.set(b"*");
        let has_room = self.all.len() < MAX_FAMILIES;
        self.tally_of_name(db).or_else(|| has_room.then(|| self.push(db))?)
    }

    fn make_room_and_add(&mut self, db: u32) -> Option<TallyId> {
        let name = Bytes::from(&*self.name);
        let last_place = MAX_PLACES.min(self.places.len() + MAX_NEW_PLACES);
        while self.all.len() >= CROWDED {
            if self.places.len() == last_place {
                return None;
            }
            self.learn_place()?;
            self.name.set(&name);
            self.mask_name(db);
            if let Some(tally) = self.tally_of_name(db) {
                return Some(tally);
            }
        }
        self.push(db)
    }

    fn push(&mut self, db: u32) -> Option<TallyId> {
        let tally = self.free_tally()?;
        let family = Family { db, name: (*self.name).into(), figures: Figures::default(), tally };
        self.tallies[usize::from(tally.0)].family = Some(self.insert(family));
        Some(tally)
    }

    fn free_tally(&mut self) -> Option<TallyId> {
        let free = self.tallies.iter().position(|tally| tally.family.is_none());
        if free.is_none() && self.tallies.len() < MAX_TALLIES {
            self.tallies.push(Tally { family: None, holders: 0, waiters: 0 });
            return Some(TallyId(self.tallies.len() as u16 - 1));
        }
        free.map(|index| TallyId(index as u16))
    }

    /// Treats the words at the most crowded place as IDs, and merges the families that differ only
    /// in those words.
    fn learn_place(&mut self) -> Option<()> {
        let learned = self.all.iter().rev().filter(|family| !self.is_pattern(&family.name));
        let candidates = learned.enumerate().map(|(age, family)| Candidate {
            db: family.db,
            name: &family.name,
            is_recent: age < NEWEST,
        });
        let place = most_crowded(candidates)?;
        self.places.push(place);
        self.places.sort_by_key(|place| place.prefix.len());
        let mut families = std::mem::take(&mut self.all);
        for family in &mut families {
            self.name.set(&family.name);
            self.mask_name(family.db);
            family.name = (*self.name).into();
        }
        self.rebuild(families.into_iter().map(Some));
        Some(())
    }

    /// Fills the empty table with the successor of each earlier family, and frees needless tallies.
    fn rebuild(&mut self, successors: impl Iterator<Item = Option<Family>>) {
        self.buckets = Buckets::default();
        let moved_to: Vec<Option<u8>> =
            successors.map(|family| family.map(|family| self.insert(family))).collect();
        for (number, tally) in self.tallies.iter_mut().enumerate() {
            let is_in_use = tally.holders > 0 || tally.waiters > 0;
            let is_needed = |index: &u8| {
                is_in_use || usize::from(self.all[usize::from(*index)].tally.0) == number
            };
            tally.family =
                tally.family.and_then(|old| moved_to[usize::from(old)]).filter(is_needed);
        }
    }

    /// Stores a family, or adds its figures to the family with the same name. Returns the index.
    fn insert(&mut self, family: Family) -> u8 {
        self.name.set(&family.name);
        match self.look_up(family.db) {
            Ok(index) => {
                self.all[usize::from(index)].figures.absorb(family.figures);
                index
            }
            Err(bucket) => {
                let index = self.all.len() as u8;
                self.buckets.0[bucket] = Some(index);
                self.all.push(family);
                index
            }
        }
    }
}

/// Sets `name` to the name of a key's family.
#[inline]
fn set_family(name: &mut Name, db: u32, key: &[u8], patterns: &[Bytes], places: &[IdPlace]) {
    if let Some(pattern) = patterns.iter().find(|pattern| matches(pattern, shorten(key))) {
        name.set(pattern);
    } else {
        name.set(key);
        name.mask_ids();
        name.mask_places(db, places);
    }
}
