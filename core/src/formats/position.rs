//! The format of wait queue positions in RDB and AOF files and in the replication stream.

use crate::containers::bytes::Bytes;
use crate::formats::record::{MAX_OWNER, Raw};
use crate::locks::hold::{HoldSpec, Mode, Options};
use crate::locks::table::{KeyRef, Keys, distinct};
use crate::locks::token::Token;
use crate::time::Millis;
use serde::{Deserialize, Serialize};

/// A change to the wait queues: an owner starts or stops waiting for one or more keys.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Position<'a> {
    pub keys: Keys<'a>,
    pub owner: &'a [u8],
    /// The owner's request, or `None` if the owner has left the wait queues.
    pub request: Option<Request<'a>>,
}

/// A request that waits.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request<'a> {
    pub spec: HoldSpec,
    pub raise: Option<Token>,
    /// How long the owner keeps its position after a failover or a restart.
    pub keep: Millis,
    /// Whether the owner waits with QUEUE.
    pub has_queued: bool,
    pub notify: Option<&'a [u8]>,
}

/// The fields that every record has. Fields of later releases follow them, as in
/// [`Record`](crate::Record).
#[derive(Serialize, Deserialize)]
struct PositionFields<'a> {
    db: u32,
    #[serde(borrow)]
    keys: Vec<Raw<'a>>,
    owner: Raw<'a>,
    request: Option<RequestFields<'a>>,
}

#[derive(Serialize, Deserialize)]
struct RequestFields<'a> {
    ttl_ms: u64,
    cooldown_ms: u64,
    mode: u16,
    raise: Option<u64>,
    keep_ms: u64,
    has_queued: bool,
    #[serde(borrow)]
    notify: Option<Raw<'a>>,
}

impl<'a> Position<'a> {
    pub fn encode(&self) -> Bytes {
        let fields = PositionFields {
            db: self.keys.first().map_or(0, |at| at.db),
            keys: self.keys.iter().map(|at| Raw(at.key)).collect(),
            owner: Raw(self.owner),
            request: self.request.as_ref().map(|request| RequestFields {
                ttl_ms: request.spec.ttl.get(),
                cooldown_ms: request.spec.options.cooldown.get(),
                mode: request.spec.options.mode.holders(),
                raise: request.raise.map(Token::get),
                keep_ms: request.keep.get(),
                has_queued: request.has_queued,
                notify: request.notify.map(Raw),
            }),
        };
        postcard::to_vec(&fields).expect("memory is the only limit").into()
    }

    /// Returns the record that says that an owner has left the queue of a key. A waiter for several
    /// keys leaves all of its queues at once.
    pub fn departure(at: KeyRef<'a>, owner: &'a [u8]) -> Bytes {
        Self { keys: Keys::from([at]), owner, request: None }.encode()
    }

    /// Decodes a record. Returns `None` if the record is corrupt or a value is out of range.
    pub fn decode(bytes: &'a [u8]) -> Option<Self> {
        let (fields, _rest) = postcard::take_from_bytes::<PositionFields<'a>>(bytes).ok()?;
        let at = |key: &Raw<'a>| KeyRef { db: fields.db, key: key.0, lock: None };
        let keys = distinct(&fields.keys.iter().map(at).collect::<Keys<'a>>());
        if keys.is_empty() || !(1..=MAX_OWNER).contains(&fields.owner.0.len()) {
            return None;
        }
        let request = match fields.request {
            Some(request) => Some(request.checked()?),
            None => None,
        };
        Some(Self { keys, owner: fields.owner.0, request })
    }
}

/// Returns the first key in a wait queue record, or an empty name if the record is corrupt. See
/// [`crate::Effect::Queue`].
pub fn first_key(record: &[u8]) -> &[u8] {
    Position::decode(record).map_or(&[], |position| position.keys[0].key)
}

impl<'a> RequestFields<'a> {
    fn checked(self) -> Option<Request<'a>> {
        let time = |ms| Some(Millis::new(ms)).filter(|time| *time <= Millis::MAX);
        let ttl = time(self.ttl_ms)?;
        let cooldown = time(self.cooldown_ms)?;
        let options = Options { cooldown, mode: Mode::from_holders(self.mode)?, ..Options::USUAL };
        Some(Request {
            spec: HoldSpec { ttl, options },
            raise: self.raise.and_then(Token::new),
            keep: time(self.keep_ms)?,
            has_queued: self.has_queued,
            notify: self.notify.map(|channel| channel.0),
        })
    }
}
