//! Writes the changes of the ledger into the lease file, in an order that is safe at every point.

use super::gap::Gap;
use super::ledger::Ledger;
use crate::formats::lease_file::{
    HEADER_WORDS, Header, LARGEST_TOKEN_WORD, Waits, bytes_for, entries_in,
};
use crate::time::{BootTime, Millis};
use std::io;

/// The lease file, which the caller provides.
pub trait Disk {
    /// Appends zeros until the file has this number of bytes.
    fn grow(&mut self, bytes: usize) -> io::Result<()>;

    /// Stores words from the index `first` on. Stores the first word last, because it makes an
    /// entry valid. When this returns, the words outlast the process.
    fn write(&mut self, first: usize, words: &[u64]) -> io::Result<()>;

    /// Makes all words outlast a crash of the machine.
    fn sync(&mut self) -> io::Result<()>;
}

/// Why the next store concerns the whole file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Occasion {
    /// The file is new, and gets all entries.
    Creation,
    /// A second has passed, or the settings have changed.
    Review,
    /// The server is about to exit.
    Exit,
}

#[derive(Debug, Default)]
pub(crate) struct Writer {
    /// The header in the file.
    header: Header,
    /// The number of entries for which the file has room.
    room: usize,
    /// The largest token in the file.
    largest_token: u64,
    gap: Gap,
    pub occasion: Option<Occasion>,
}

impl Writer {
    /// Returns the writer of an empty file.
    pub fn new(now: BootTime, identity: Option<u64>) -> Self {
        let header = Header { identity, ..Header::default() };
        Self {
            header,
            room: 0,
            largest_token: 0,
            gap: Gap::new(now),
            occasion: Some(Occasion::Creation),
        }
    }

    pub fn gap(&self) -> Millis {
        self.gap.length()
    }

    /// Stores the changes of one step.
    #[inline]
    pub fn store(
        &mut self,
        now: BootTime,
        ledger: &mut Ledger,
        largest_token: u64,
        waits: impl Fn() -> Waits,
        disk: &mut impl Disk,
    ) -> io::Result<()> {
        if ledger.size() as usize >= self.room {
            self.grow(now, ledger.size() + 1, waits(), disk)?;
        }
        // This comes first, so that no entry has a larger token.
        if std::mem::replace(&mut self.largest_token, largest_token) != largest_token {
            disk.write(LARGEST_TOKEN_WORD, &[largest_token])?;
        }
        for (id, words) in &ledger.written {
            disk.write(id.first_word(), words)?;
        }
        if let Some(occasion) = self.occasion.take() {
            clear(ledger, disk)?;
            return self.store_rest(now, occasion, ledger.used() > 0, waits(), disk);
        }
        if now < ledger.promised && self.gap.add(now, ledger.promised) {
            self.write_header(now, waits(), disk)?;
            disk.sync()?;
        }
        // This comes last, because a new entry can stand for an old one.
        clear(ledger, disk)
    }

    #[cold]
    fn grow(
        &mut self,
        now: BootTime,
        entries: u32,
        waits: Waits,
        disk: &mut impl Disk,
    ) -> io::Result<()> {
        let bytes = bytes_for(entries);
        disk.grow(bytes)?;
        self.room = entries_in(bytes);
        self.header.bytes = bytes as u64;
        self.write_header(now, waits, disk)
    }

    #[cold]
    fn store_rest(
        &mut self,
        now: BootTime,
        occasion: Occasion,
        has_entries: bool,
        waits: Waits,
        disk: &mut impl Disk,
    ) -> io::Result<()> {
        match occasion {
            Occasion::Creation => disk.sync(),
            Occasion::Review => {
                if self.gap.review(now) {
                    disk.sync()?;
                }
                // An idle server does not write to its disk.
                let has_waits = [waits, self.header.waits] != [Waits::default(); 2];
                if !has_entries && !has_waits && self.header.gap_ms == 0 {
                    return Ok(());
                }
                self.write_header(now, waits, disk)
            }
            Occasion::Exit => {
                disk.sync()?;
                self.header.has_exited = true;
                self.write_header(now, waits, disk)?;
                disk.sync()
            }
        }
    }

    #[cold]
    fn write_header(
        &mut self,
        now: BootTime,
        waits: Waits,
        disk: &mut impl Disk,
    ) -> io::Result<()> {
        self.header = Header { seen: now, gap_ms: self.gap.length().get(), waits, ..self.header };
        let words = self.header.encode();
        HEADER_WORDS.iter().try_for_each(|first| disk.write(*first, &words))
    }
}

#[inline]
fn clear(ledger: &mut Ledger, disk: &mut impl Disk) -> io::Result<()> {
    while let Some(id) = ledger.take_cleared() {
        disk.write(id.first_word(), &[0])?;
    }
    ledger.on_stored();
    Ok(())
}
