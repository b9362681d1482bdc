//! The format of the peers file, which tells the next start what a server owes to its group.
//!
//! The file has a head, the content, and a CRC-32. A later release can add fields at the end.

use crate::succession::look::Address;
use crate::succession::reign::SavedReign;
use serde::{Deserialize, Serialize};

/// It ends with the format version, which CONTRIBUTING.md explains.
const HEAD: &[u8] = b"redislock peers 4\n";

/// The content of a peers file. A server whose content is the default keeps no file.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Peers {
    pub(crate) watchers: Watchers,
    /// Whether the server has said goodbye to its master, and has had no link since.
    pub(crate) has_left: bool,
    /// Only a clean exit stores this.
    pub(crate) reign: Option<SavedReign>,
}

/// The sentinels and the replicas of a master. Each count is the largest recent one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Watchers {
    pub subscribers: usize,
    pub sentinels: usize,
    pub reporting: usize,
    pub replicas: Vec<Address>,
}

impl Peers {
    /// Returns the content of the file.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = super::encode(self, HEAD.to_vec());
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }

    /// Returns `None` if the file is damaged.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (bytes, crc) = bytes.split_last_chunk()?;
        let is_whole = crc32fast::hash(bytes) == u32::from_le_bytes(*crc);
        Some(postcard::take_from_bytes(bytes.strip_prefix(HEAD).filter(|_| is_whole)?).ok()?.0)
    }

    /// Returns the substitute for a damaged file: a master must first hear from a replica.
    pub fn damaged() -> Self {
        let watchers = Watchers { subscribers: 1, ..Watchers::default() };
        Self { watchers, has_left: true, reign: None }
    }
}
