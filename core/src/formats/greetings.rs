//! A master's messages to its replicas when one of them comes online, and their replies. Each
//! text begins with a tag, so that a reader of the other messages ignores it. Fields and variants of
//! later releases come last.

use super::encode;
use super::lease_file::ENTRY_WORDS;
use crate::succession::look::Address;
use crate::time::Millis;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use xxhash_rust::xxh3::xxh3_64;

const TAG: &[u8] = b"succession:";

/// A place in a replication stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stream {
    pub(crate) id: u64,
    pub(crate) offset: u64,
}

impl Stream {
    /// Returns the place after `offset` bytes of the stream with this replication ID.
    pub fn new(id: &[u8], offset: u64) -> Self {
        Self { id: xxh3_64(id), offset }
    }
}

/// A message from a master to its replicas. One transaction has the greeting and all pages.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Notice {
    /// Replaces the replica's forgotten holds with those of the pages that follow.
    Greeting {
        /// In a pause, asks for the master of this stream.
        question: Option<Stream>,
        /// The rest of the master's wait after a crash.
        crash_wait: Millis,
        /// The master's `redislock.confirm-grants`.
        confirms_grants: bool,
    },
    /// A page of forgotten holds, as entries of the lease file. Their times count from now.
    Forgotten(Vec<[u64; ENTRY_WORDS]>),
}

/// A message from a replica to its master.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Remark {
    /// The replica has been a master.
    Testimony(Testimony),
    /// The replica is not a usual one. This holds until it connects again.
    Standing(Address, Standing),
    /// The replica exits. Until its next link, it grants nothing if Sentinel promotes it.
    Goodbye(Address),
}

/// The answer of a former master to a question.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Testimony {
    /// The question.
    pub question: Stream,
    /// How long the leases that the new master lacks last at least, and at most. `None` if the
    /// server does not know that it was the master of that stream.
    pub lacking: Option<(Millis, Millis)>,
    /// How long the forgotten holds last that the new master may lack.
    pub forgotten: Millis,
}

/// A replica's report on whether its master should count it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// False with `replica-priority 0`.
    pub can_be_promoted: bool,
    /// False if the replica has a [`crate::Threat`].
    pub can_confirm: bool,
}

impl Standing {
    /// The standing of a replica that has said nothing.
    pub const USUAL: Self = Self { can_be_promoted: true, can_confirm: true };
}

fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Option<T> {
    Some(postcard::take_from_bytes(bytes.strip_prefix(TAG)?).ok()?.0)
}

impl Notice {
    /// Returns the notice as bytes.
    pub fn encode(&self) -> Vec<u8> {
        encode(self, TAG.to_vec())
    }

    /// Returns whether a message from a master begins like a notice.
    pub fn is_in(message: &[u8]) -> bool {
        message.starts_with(TAG)
    }

    /// Returns `None` for another kind of message, or one from a later release.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes)
    }
}

impl Remark {
    /// Returns the remark as bytes.
    pub fn encode(&self) -> Vec<u8> {
        encode(self, TAG.to_vec())
    }

    /// Returns `None` for another kind of answer, or one from a later release.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes)
    }
}
