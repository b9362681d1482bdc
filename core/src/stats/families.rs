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
/// The maximum number of [`Gauge`]s. A [`super::stopwatch::Stopwatch`] has 14 bits for the number of
/// its gauge.
const MAX_GAUGES: usize = 8_192;
/// The size of the hash table.
const BUCKETS: usize = 1_024;

/// The number of a [`Gauge`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct GaugeId(pub(super) u16);

/// Counts the present holders and waiters of a family. Holds and queues store the number of a gauge,
/// which stays the same when two families merge.
#[derive(Debug)]
pub(super) struct Gauge {
    /// The index of the family, or `None` if the gauge is free.
    pub family: Option<u8>,
    pub holders: u64,
    pub waiters: u64,
}

#[derive(Debug)]
pub(super) struct Family {
    pub db: u32,
    pub name: Bytes,
    pub figures: Figures,
    /// The gauge for new holders and waiters.
    gauge: GaugeId,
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
    pub gauges: Vec<Gauge>,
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
    /// Returns the gauge of a key's family, or `None` if there is no room for the family.
    pub fn find(&mut self, db: u32, key: &[u8]) -> Option<GaugeId> {
        set_family(&mut self.name, db, key, &self.patterns, &self.places);
        self.gauge_of_name(db).or_else(|| self.add(db))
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

    /// Returns a gauge and the figures of its family.
    pub fn get(&mut self, id: GaugeId) -> Option<(&mut Gauge, &mut Figures)> {
        let gauge = self.gauges.get_mut(usize::from(id.0)).certain()?;
        let family = self.all.get_mut(usize::from(gauge.family.certain()?)).certain()?;
        Some((gauge, &mut family.figures))
    }

    /// Forgets all figures, places and waiters. Only the families that have holders stay.
    pub fn clear(&mut self) {
        let mut has_holders = vec![false; self.all.len()];
        for gauge in &mut self.gauges {
            gauge.waiters = 0;
            if let Some(index) = gauge.family {
                has_holders[usize::from(index)] |= gauge.holders > 0;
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

    fn gauge_of_name(&mut self, db: u32) -> Option<GaugeId> {
        let index = self.look_up(db).ok()?;
        Some(self.all[usize::from(index)].gauge)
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
    fn add(&mut self, db: u32) -> Option<GaugeId> {
        if !self.is_full
            && let Some(gauge) = self.make_room_and_add(db)
        {
            return Some(gauge);
        }
        self.is_full = true;
        self.name.set(b"*");
        let has_room = self.all.len() < MAX_FAMILIES;
        self.gauge_of_name(db).or_else(|| has_room.then(|| self.push(db))?)
    }

    fn make_room_and_add(&mut self, db: u32) -> Option<GaugeId> {
        let name = Bytes::from(&*self.name);
        let last_place = MAX_PLACES.min(self.places.len() + MAX_NEW_PLACES);
        while self.all.len() >= CROWDED {
            if self.places.len() == last_place {
                return None;
            }
            self.learn_place()?;
            self.name.set(&name);
            self.mask_name(db);
            if let Some(gauge) = self.gauge_of_name(db) {
                return Some(gauge);
            }
        }
        self.push(db)
    }

    fn push(&mut self, db: u32) -> Option<GaugeId> {
        let gauge = self.free_gauge()?;
        let family = Family { db, name: (*self.name).into(), figures: Figures::default(), gauge };
        self.gauges[usize::from(gauge.0)].family = Some(self.insert(family));
        Some(gauge)
    }

    fn free_gauge(&mut self) -> Option<GaugeId> {
        let free = self.gauges.iter().position(|gauge| gauge.family.is_none());
        if free.is_none() && self.gauges.len() < MAX_GAUGES {
            self.gauges.push(Gauge { family: None, holders: 0, waiters: 0 });
            return Some(GaugeId(self.gauges.len() as u16 - 1));
        }
        free.map(|index| GaugeId(index as u16))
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

    /// Fills the empty table with the successor of each earlier family, and frees needless gauges.
    fn rebuild(&mut self, successors: impl Iterator<Item = Option<Family>>) {
        self.buckets = Buckets::default();
        let moved_to: Vec<Option<u8>> =
            successors.map(|family| family.map(|family| self.insert(family))).collect();
        for (number, gauge) in self.gauges.iter_mut().enumerate() {
            let is_in_use = gauge.holders > 0 || gauge.waiters > 0;
            let is_needed = |index: &u8| {
                is_in_use || usize::from(self.all[usize::from(*index)].gauge.0) == number
            };
            gauge.family =
                gauge.family.and_then(|old| moved_to[usize::from(old)]).filter(is_needed);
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
