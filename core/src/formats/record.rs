//! The format of holds in RDB and AOF files and in the replication stream.

use crate::locks::hold::{ClientId, Hold, Mode, Options, Stage};
use crate::locks::token::Token;
use crate::time::{BootTime, Millis};
use serde::{Deserialize, Serialize, Serializer};

/// The maximum length of an owner in bytes.
pub const MAX_OWNER: usize = 512;
/// The maximum length of a record in bytes: the maximum length of an owner, plus 64 bytes for the
/// other fields.
const MAX_RECORD: usize = MAX_OWNER + 64;

/// The fields that every record has. Fields of later releases follow them.
#[derive(Serialize, Deserialize)]
struct Fields<'a> {
    #[serde(borrow, serialize_with = "as_bytes")]
    owner: &'a [u8],
    token: u64,
    /// The remaining lease or cooldown in milliseconds. A server that reads the record adds
    /// `left_ms` to its own clock.
    left_ms: u64,
    cooldown_ms: u64,
    mode: u16,
    is_cooling: bool,
    has_session: bool,
    generation: u8,
}

/// Reads a field that a later release has added at the end of its records. A missing field has its
/// default value, because the records of older releases end before it.
pub(crate) fn next_field<'a, T: Deserialize<'a> + Default>(rest: &mut &'a [u8]) -> Option<T> {
    if rest.is_empty() {
        return Some(T::default());
    }
    let (field, more) = postcard::take_from_bytes(rest).ok()?;
    *rest = more;
    Some(field)
}

/// A byte string that is deserialized without being copied.
#[derive(Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct Raw<'a>(#[serde(borrow, serialize_with = "as_bytes")] pub &'a [u8]);

fn as_bytes<S: Serializer>(bytes: &&[u8], serializer: S) -> Result<S::Ok, S::Error> {
    serializer.serialize_bytes(bytes)
}

/// A hold, as recorded by the master.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// The hold, with its deadline converted to the clock of this server.
    pub hold: Hold,
    /// The token generation of the master.
    pub generation: u8,
}

impl Record {
    /// Writes `hold` to `buffer` as a record, and returns the length of the record in bytes.
    ///
    /// # Panics
    ///
    /// Panics if `MAX_RECORD` is too small.
    pub fn encode(hold: &Hold, generation: u8, now: BootTime, buffer: &mut RecordBuffer) -> usize {
        let fields = Fields {
            owner: &hold.owner,
            token: hold.token.get(),
            left_ms: now.until(hold.until).min(Millis::MAX).get(),
            cooldown_ms: hold.options().cooldown.get(),
            mode: hold.mode().holders(),
            is_cooling: hold.stage() == Stage::Cooling,
            has_session: hold.options().session.is_some(),
            generation,
        };
        // Most records end before the later fields, which then have their default values.
        let record = match hold.writes {
            0 => postcard::to_slice(&fields, &mut buffer.0),
            writes => postcard::to_slice(&(fields, writes), &mut buffer.0),
        };
        record.expect("MAX_RECORD is too small").len()
    }

    /// Decodes a record. Returns `None` if the record is corrupt or a value is out of range.
    pub fn decode(bytes: &[u8], now: BootTime) -> Option<Self> {
        let (fields, mut rest) = postcard::take_from_bytes::<Fields<'_>>(bytes).ok()?;
        let in_range = (1..=MAX_OWNER).contains(&fields.owner.len())
            && fields.left_ms <= Millis::MAX.get()
            && fields.cooldown_ms <= Millis::MAX.get();
        if !in_range {
            return None;
        }
        let options = Options {
            session: fields.has_session.then_some(ClientId::ELSEWHERE),
            cooldown: Millis::new(fields.cooldown_ms),
            mode: Mode::from_holders(fields.mode)?,
            stage: if fields.is_cooling { Stage::Cooling } else { Stage::Live },
        };
        let until = now.after(Millis::new(fields.left_ms));
        let mut hold = Hold::new(fields.owner, Token::new(fields.token)?, until, options);
        hold.writes = next_field(&mut rest)?;
        Some(Self { hold, generation: fields.generation })
    }
}

/// A buffer for one record.
pub struct RecordBuffer([u8; MAX_RECORD]);

impl RecordBuffer {
    /// Returns an empty buffer.
    pub const fn new() -> Self {
        Self([0; MAX_RECORD])
    }
}

impl Default for RecordBuffer {
    fn default() -> Self {
        Self::new()
    }
}

impl std::ops::Deref for RecordBuffer {
    type Target = [u8];
    fn deref(&self) -> &[u8] {
        &self.0
    }
}

/// Records come from files and other servers, so they can be corrupt. Decoding a record never
/// panics, and returns only holds that a server could have granted.
#[cfg(test)]
mod tests {
    use super::*;

    const NOW: BootTime = BootTime::from_ns(1_000_000_000);

    fn random_hold(random: &mut fastrand::Rng) -> Hold {
        let modes = [Mode::EXCLUSIVE, Mode::SHARED, Mode::limit(7).expect("in range")];
        let length = (random.usize(1..=MAX_OWNER) >> random.u32(..9)).max(1);
        let mut ms = || Millis::new(random.u64(..=Millis::MAX.get()) >> random.u32(..40));
        let left = ms();
        let cooldown = ms();
        let owner: Vec<u8> = std::iter::repeat_with(|| random.u8(..)).take(length).collect();
        let options = Options {
            session: random.bool().then_some(ClientId::ELSEWHERE),
            cooldown,
            mode: modes[random.usize(..modes.len())],
            stage: if random.bool() { Stage::Live } else { Stage::Cooling },
        };
        let token = Token::new(random.u64(1..=Token::MAX)).expect("in range");
        let mut hold = Hold::new(&owner, token, NOW.after(left), options);
        hold.writes = random.u32(..) >> random.u32(..32);
        hold
    }

    fn encode(record: &Record) -> Vec<u8> {
        let mut buffer = RecordBuffer::default();
        let length = Record::encode(&record.hold, record.generation, NOW, &mut buffer);
        buffer[..length].to_vec()
    }

    #[test]
    fn a_record_is_read_as_it_was_written() {
        let mut random = fastrand::Rng::with_seed(1);
        for _ in 0..10_000 {
            let record = Record { hold: random_hold(&mut random), generation: random.u8(..8) };
            let mut bytes = encode(&record);
            let decoded = Record::decode(&bytes, NOW).expect("a record");
            assert_eq!((&decoded, decoded.hold.writes), (&record, record.hold.writes));
            // A newer build may add fields at the end of a record.
            bytes.extend([7, 7]);
            assert_eq!(Record::decode(&bytes, NOW), Some(record));
        }
    }

    #[test]
    fn a_field_that_an_old_record_lacks_has_its_default_value() {
        let rest = &mut &[7, 1][..];
        assert_eq!(next_field(rest), Some(7_u64));
        assert_eq!(next_field(rest), Some(true));
        assert_eq!(next_field(rest), Some(0_u64));
        assert_eq!(next_field::<Option<&[u8]>>(rest), Some(None));
        assert_eq!(next_field::<u64>(&mut &[0x80][..]), None, "a damaged field");
    }

    #[test]
    fn damaged_records_are_refused_or_hold_valid_values() {
        let mut random = fastrand::Rng::with_seed(2);
        let mut accepted = 0;
        let mut refused = 0;
        for _ in 0..20_000 {
            let record = Record { hold: random_hold(&mut random), generation: random.u8(..8) };
            let mut bytes = encode(&record);
            match random.u8(..3) {
                0 => bytes.truncate(random.usize(..bytes.len())),
                1 => bytes = std::iter::repeat_with(|| random.u8(..)).take(20).collect(),
                _ => {
                    let at = random.usize(..bytes.len());
                    bytes[at] = random.u8(..);
                }
            }
            let Some(record) = Record::decode(&bytes, NOW) else {
                refused += 1;
                continue;
            };
            accepted += 1;
            assert!((1..=MAX_OWNER).contains(&record.hold.owner.len()));
            assert!(NOW.until(record.hold.until) <= Millis::MAX);
            assert_eq!(Record::decode(&encode(&record), NOW), Some(record));
        }
        assert!(accepted > 500 && refused > 500, "{accepted} accepted, {refused} refused");
    }
}
