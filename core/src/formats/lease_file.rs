//! The format of the lease file.
//!
//! The file consists of sectors of 512 bytes, because a disk writes each sector whole. Its numbers
//! are little-endian words of 64 bits.
//!
//! | sector | content |
//! |---|---|
//! | 0, 1 | two copies of the [`Header`], so that one is whole while the server writes the other |
//! | 2 | the largest token, which changes with each grant, and the mark of a failure; no CRC |
//! | 3 and later | ten [`Entry`]s each |

use crate::locks::hold::{EntryId, Mode};
use crate::locks::token::Token;
use crate::time::{BootTime, Millis};
use serde::{Deserialize, Serialize};

const SECTOR_BYTES: usize = 512;
const SECTOR_WORDS: usize = SECTOR_BYTES / 8;
/// The first word of each copy of the header.
pub(crate) const HEADER_WORDS: [usize; 2] = [0, SECTOR_WORDS];
pub(crate) const LARGEST_TOKEN_WORD: usize = 2 * SECTOR_WORDS;
const FIRST_ENTRY_SECTOR: usize = 3;
pub(crate) const ENTRY_WORDS: usize = 6;
const ENTRIES_PER_SECTOR: usize = SECTOR_WORDS / ENTRY_WORDS;
/// The file grows by this number of bytes.
const GROWTH: usize = 128 * SECTOR_BYTES;

const MAGIC: [u8; 8] = *b"rlLEASES";
/// The format version, which CONTRIBUTING.md explains.
const VERSION: u8 = 4;

/// The state of the server that writes the file. Its times use that server's boot clock.
///
/// Zeros and a CRC-32 fill the sector. So a later release can add a field at the end, which is
/// zero or empty in an older file.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Header {
    /// See [`LeaseFile::decode`].
    pub identity: Option<u64>,
    /// The size of the file.
    pub bytes: u64,
    /// A time at which the server was still running.
    pub seen: BootTime,
    /// How long all keys must wait if the file lacks its latest changes.
    pub gap_ms: u64,
    /// Whether the server has exited, after the disk had all changes.
    pub has_exited: bool,
    pub waits: Waits,
}

impl Header {
    pub fn encode(&self) -> [u64; SECTOR_WORDS] {
        let mut sector = [0; SECTOR_BYTES];
        let (content, crc) = sector.split_at_mut(SECTOR_BYTES - 4);
        postcard::to_slice(&(MAGIC, VERSION, self), content).expect("the header fits its sector");
        crc.copy_from_slice(&crc32fast::hash(content).to_le_bytes());
        words(&sector)
    }

    fn decode(sector: &[u8; SECTOR_BYTES]) -> Option<Self> {
        let (content, crc) = sector.split_last_chunk()?;
        let ((magic, version, header), _) =
            postcard::take_from_bytes::<([u8; 8], u8, Self)>(content).ok()?;
        let is_whole = crc32fast::hash(content) == u32::from_le_bytes(*crc);
        (is_whole && magic == MAGIC && version == VERSION).then_some(header)
    }
}

fn words(sector: &[u8; SECTOR_BYTES]) -> [u64; SECTOR_WORDS] {
    std::array::from_fn(|index| u64::from_le_bytes(sector.as_chunks().0[index]))
}

impl EntryId {
    pub fn first_word(self) -> usize {
        let index = self.0.get() as usize - 1;
        let sector = FIRST_ENTRY_SECTOR + index / ENTRIES_PER_SECTOR;
        sector * SECTOR_WORDS + index % ENTRIES_PER_SECTOR * ENTRY_WORDS
    }
}

/// Returns the number of entries in a file of this size.
pub(crate) fn entries_in(bytes: usize) -> usize {
    (bytes / SECTOR_BYTES - FIRST_ENTRY_SECTOR) * ENTRIES_PER_SECTOR
}

/// Returns the size of a file with room for this number of entries.
pub(crate) fn bytes_for(entries: u32) -> usize {
    let sectors = FIRST_ENTRY_SECTOR + (entries as usize).div_ceil(ENTRIES_PER_SECTOR);
    (sectors * SECTOR_BYTES).next_multiple_of(GROWTH)
}

/// A key's database and the hash of its name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct HashedKey {
    pub db: u32,
    /// The XXH3 of the name.
    pub hash: u64,
}

/// The record of one hold in the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Entry {
    pub key: HashedKey,
    pub token: Token,
    /// The XXH3 of the owner.
    pub owner: u64,
    pub mode: Mode,
    /// The end of the lease and its cooldown.
    pub until: BootTime,
    /// `None` after the owner has lost the lock.
    pub live: Option<Live>,
}

/// The fields that only the entry of a live hold has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Live {
    pub cooldown: Millis,
    /// How often the owner has written with its token.
    pub writes: u32,
}

/// The bits below the token hold the mode, so that one store changes both. `SHARED` becomes zero.
const MODE_BITS: u32 = 11;

impl Entry {
    /// The first word is zero in an unused entry. The second is the end of a live hold's lease.
    pub fn encode(&self) -> [u64; ENTRY_WORDS] {
        let holders = u64::from(self.mode.holders()) % (1 << MODE_BITS);
        [
            self.until.as_ns(),
            self.live.map_or(0, |live| self.until.before(live.cooldown).as_ns()),
            u64::from(self.key.db) << 32 | u64::from(self.live.map_or(0, |live| live.writes)),
            self.key.hash,
            self.token.get() << MODE_BITS | holders,
            self.owner,
        ]
    }

    pub fn decode(words: [u64; ENTRY_WORDS]) -> Option<Self> {
        let [until, lease_end, db_and_writes, hash, grant, owner] = words;
        let until = (until > 0).then_some(BootTime::from_ns(until))?;
        let cooldown = BootTime::from_ns(lease_end).until(until).min(Millis::MAX);
        Some(Self {
            key: HashedKey { db: (db_and_writes >> 32) as u32, hash },
            token: Token::new(grant >> MODE_BITS)?,
            owner,
            mode: match grant % (1 << MODE_BITS) {
                0 => Mode::SHARED,
                holders => Mode::limit(holders)?,
            },
            until,
            live: (lease_end > 0).then_some(Live { cooldown, writes: db_and_writes as u32 }),
        })
    }

    /// Returns the key and the token, which identify the hold.
    pub fn name(&self) -> (HashedKey, Token) {
        (self.key, self.token)
    }
}

/// How the run that wrote a lease file has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stop {
    /// The server has exited. An operator may since have given it the data of another server.
    Exit,
    /// The process has died, but the file has its last change.
    Crash,
    /// The machine may have crashed, so the file can lack the latest changes.
    MachineCrash,
    /// The server has run on without its file. The file has all leases, but not all their ends.
    Failure,
}

impl Stop {
    /// Returns whether the file has each change of the holds.
    pub(crate) fn is_exact(self) -> bool {
        matches!(self, Self::Exit | Self::Crash)
    }
}

/// The ends of the waits that a restart must not shorten. [`BootTime::ZERO`] means no wait.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Waits {
    /// Leases without an entry have ended by this time.
    pub crash_until: BootTime,
    /// The end of the pause after a promotion, or after a start without the file.
    pub quarantine_until: BootTime,
    /// The old master may grant locks until this time.
    pub old_master_until: BootTime,
}

/// The content of a lease file at a start. Its times are those of the present boot clock.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeaseFile {
    /// How the previous run has ended.
    pub stop: Stop,
    pub(crate) waits: Waits,
    pub(crate) largest_token: u64,
    /// One entry for each hold, in the order of [`Entry::name`].
    pub(crate) entries: Vec<Entry>,
}

impl LeaseFile {
    /// A server that can no longer keep its file up to date sets this byte, if it still can.
    pub const FAILURE_BYTE: usize = (LARGEST_TOKEN_WORD + 1) * 8;

    /// Returns `None` if the file is damaged. The `identity` must change when the file may have
    /// lost its page cache, or the boot clock has another origin. `None` matches no identity.
    pub fn decode(bytes: &[u8], identity: Option<u64>, now: BootTime) -> Option<Self> {
        let (sectors, _) = bytes.as_chunks::<SECTOR_BYTES>();
        let ([first, second, tokens], sectors) = sectors.split_first_chunk()?;
        let header = Header::decode(first).or_else(|| Header::decode(second))?;
        let Header { seen, waits, .. } = header;
        let is_same_boot = identity.is_some() && identity == header.identity && seen <= now;
        let stop = match (header.has_exited, is_same_boot) {
            (false, false) => Stop::MachineCrash,
            _ if bytes[Self::FAILURE_BYTE] != 0 => Stop::Failure,
            (true, _) => Stop::Exit,
            (false, true) => Stop::Crash,
        };
        // A crash of the machine can undo the latest growth.
        let least = if stop == Stop::MachineCrash { GROWTH as u64 } else { header.bytes };
        if (bytes.len() as u64) < least {
            return None;
        }
        // Nothing proves how long a machine has been down, so that time does not count.
        let origin = if is_same_boot { now } else { seen };
        let convert = |end: BootTime| match origin.until(end) {
            Millis::ZERO => BootTime::ZERO,
            left => now.after(left.min(Millis::MAX)),
        };
        let mut waits = Waits {
            crash_until: convert(waits.crash_until),
            quarantine_until: convert(waits.quarantine_until),
            old_master_until: convert(waits.old_master_until),
        };
        if stop == Stop::MachineCrash {
            waits.crash_until = waits.crash_until.max(now.after(Millis::new(header.gap_ms)));
        }
        let mut entries = decode_entries(sectors);
        entries.iter_mut().for_each(|entry| entry.until = convert(entry.until));
        Some(Self { stop, waits, largest_token: words(tokens)[0], entries })
    }

    /// Returns the substitute for a damaged file. It has no entries, and a wait for the longest lease.
    pub fn damaged(now: BootTime, max_ttl: Millis) -> Self {
        let waits = Waits { crash_until: now.after(max_ttl), ..Waits::default() };
        Self { stop: Stop::MachineCrash, waits, largest_token: 0, entries: Vec::new() }
    }
}

fn decode_entries(sectors: &[[u8; SECTOR_BYTES]]) -> Vec<Entry> {
    let mut entries = Vec::new();
    for sector in sectors.iter().map(words) {
        entries.extend(sector.as_chunks().0.iter().copied().filter_map(Entry::decode));
    }
    // A hold that was deleted and restored can have two entries. The longer one counts.
    entries.sort_unstable_by_key(|entry| (entry.name(), std::cmp::Reverse(entry.until)));
    entries.dedup_by_key(|entry| entry.name());
    entries
}
