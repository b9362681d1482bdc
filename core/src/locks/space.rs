//! The locks of each database.
//!
//! All locks of a database store the same ID, the *space* of the database. FLUSHDB gives the
//! database a new ID, and SWAPDB swaps the IDs of two databases, so neither command has to change
//! or free the locks.

use std::collections::BTreeMap;

#[derive(Debug, Default)]
pub(crate) struct Spaces {
    /// The ID of each database, or zero if the database has no ID yet.
    of_db: Vec<u32>,
    dbs: BTreeMap<u32, u32>,
    last: u32,
    /// The ID of each database in the new data set that a replica is loading. The replica still
    /// serves the old data set.
    loading: Option<BTreeMap<u32, u32>>,
}

impl Spaces {
    /// Returns the ID of a database, or `None` if the database has no ID yet.
    pub fn get(&self, db: u32) -> Option<u32> {
        self.of_db.get(db as usize).copied().filter(|space| *space != 0)
    }

    /// Returns the ID of a database, and creates the ID if the database has none.
    pub fn get_or_add(&mut self, db: u32) -> u32 {
        match self.get(db) {
            Some(space) => space,
            None => {
                self.last += 1;
                self.set(db, self.last);
                self.last
            }
        }
    }

    fn set(&mut self, db: u32, space: u32) {
        if self.of_db.len() <= db as usize {
            self.of_db.resize(db as usize + 1, 0);
        }
        self.of_db[db as usize] = space;
        if space != 0 {
            self.dbs.insert(space, db);
        }
    }

    /// Returns the database with the ID `space`, or `None` if no database has this ID.
    pub fn db_of(&self, space: u32) -> Option<u32> {
        self.dbs.get(&space).copied()
    }

    /// Returns whether a database has the ID `space`. Also checks the databases of a data set that
    /// is being loaded.
    pub fn is_in_use(&self, space: u32) -> bool {
        let is_loading = |loading: &BTreeMap<u32, u32>| loading.values().any(|it| *it == space);
        self.dbs.contains_key(&space) || self.loading.as_ref().is_some_and(is_loading)
    }

    /// Removes all locks from one database, or from all databases, without iterating over the
    /// locks.
    pub fn flush(&mut self, db: Option<u32>) {
        let dbs = match db {
            Some(db) => db..db + 1,
            None => 0..self.of_db.len() as u32,
        };
        for db in dbs {
            if let Some(space) = self.get(db) {
                self.dbs.remove(&space);
                self.of_db[db as usize] = 0;
            }
        }
    }

    pub fn swap(&mut self, a: u32, b: u32) {
        let of_a = self.get(a).unwrap_or_default();
        let of_b = self.get(b).unwrap_or_default();
        self.set(a, of_b);
        self.set(b, of_a);
    }

    pub fn start_loading(&mut self) {
        self.loading = Some(BTreeMap::new());
    }

    /// Returns the ID of a database. While a replica loads a new data set, returns the ID from the
    /// new data set.
    pub fn for_loading(&mut self, db: u32) -> u32 {
        match &mut self.loading {
            Some(loading) => *loading.entry(db).or_insert_with(|| {
                self.last += 1;
                self.last
            }),
            None => self.get_or_add(db),
        }
    }

    /// Finishes loading a data set. The new data set replaces the old one if `is_complete` is true,
    /// and is discarded otherwise.
    pub fn end_loading(&mut self, is_complete: bool) {
        let Some(loading) = self.loading.take() else { return };
        if is_complete {
            self.flush(None);
            loading.into_iter().for_each(|(db, space)| self.set(db, space));
        }
    }
}
