//! Keeps the lease file up to date.

use super::state::Engine;
use crate::formats::lease_file::{LeaseFile, Waits};
use crate::locks::table::KeyRef;
use crate::locks::token::Token;
use crate::restart::ledger::FileState;
use crate::restart::writer::{Disk, Occasion, Writer};
use crate::time::{BootTime, Millis, Now};
use std::io;

/// An event that concerns the lease file. It has no effects.
#[derive(Clone, Copy, Debug)]
pub enum FileEvent<'a> {
    /// The server has loaded its data, and has found the file of its previous run.
    Found {
        /// The content of the file.
        file: &'a LeaseFile,
        /// Whether the data comes from an AOF.
        has_aof: bool,
    },
    /// The server has found no file, and nothing else that tells it of its previous run.
    NotFound,
    /// The caller has an empty file. After the next [`Engine::store`], the disk has all entries, and
    /// the file can replace the old one.
    Created {
        /// See [`LeaseFile::decode`].
        identity: Option<u64>,
        /// Whether the server has just loaded its data. Otherwise, it has not counted all writes.
        is_at_start: bool,
    },
    /// The server needs a file, but has none.
    Missing,
    /// The server needs no file, because it follows a master, or its settings say so.
    Off,
    /// About a second has passed, or the settings have changed.
    Review,
    /// The server is about to exit.
    Exit,
    /// The owner of this token is about to write.
    Write(KeyRef<'a>, Token),
}

impl Engine {
    pub(super) fn on_file_event(&mut self, now: Now, event: FileEvent<'_>) {
        match event {
            FileEvent::Found { file, has_aof } => self.apply_lease_file(now, file, has_aof),
            FileEvent::NotFound if self.settings.has_timed_quarantine() => {
                self.role.succession.pause.last_until(now.boot.after(self.settings.max_ttl));
            }
            FileEvent::NotFound => {}
            FileEvent::Created { identity, is_at_start } => {
                if !is_at_start {
                    self.locks.count_unseen_writes(now.boot);
                }
                self.locks.begin_file(FileState::On);
                self.writer = Writer::new(now.boot, identity);
                self.locks.ledger.request_store();
            }
            FileEvent::Missing => self.give_up_file(FileState::Missing),
            FileEvent::Off => {
                self.give_up_file(FileState::Off);
                // A replica has the locks of its master in place of its own.
                self.role.crash_until.take_if(|_| !self.role.is_master);
            }
            FileEvent::Review => self.request_store(Occasion::Review),
            FileEvent::Exit => self.request_store(Occasion::Exit),
            FileEvent::Write(at, token) => self.locks.count_write(&at, token),
        }
    }

    pub(super) fn give_up_file(&mut self, state: FileState) {
        self.locks.begin_file(state);
        self.writer = Writer::default();
    }

    fn request_store(&mut self, occasion: Occasion) {
        self.writer.occasion = Some(occasion);
        self.locks.ledger.request_store();
    }

    /// Returns whether the caller must call [`Engine::store`].
    pub fn has_to_store(&self) -> bool {
        self.locks.ledger.is_due()
    }

    /// Writes the changes of the latest step into the lease file. The caller does this before it
    /// carries out the step's effects. After an error, it calls [`Engine::refuse_unstored`].
    #[inline]
    pub fn store(&mut self, now: BootTime, disk: &mut impl Disk) -> io::Result<()> {
        let role = &self.role;
        let running = |end: BootTime| if now < end { end } else { BootTime::ZERO };
        let waits = || Waits {
            crash_until: running(role.crash_until.unwrap_or_default()),
            quarantine_until: running(role.succession.pause.until()),
            old_master_until: running(role.succession.pause.old_master_until()),
        };
        self.writer.store(now, &mut self.locks.ledger, self.tokens.stored().largest, waits, disk)
    }

    /// Returns how long all keys would wait after a crash of the machine.
    pub fn crash_gap(&self) -> Millis {
        self.writer.gap()
    }
}
