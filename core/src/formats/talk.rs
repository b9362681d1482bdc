//! What a master and its replicas say to each other about notes and gaps, and what a server writes
//! down at a clean shutdown. Fields of later releases follow these fields.

use crate::containers::bytes::hash;
use serde::{Deserialize, Serialize};

/// The maximum size of a page of notes in bytes. A master handles one page at a time.
pub const MAX_PAGE: usize = 128 * 1_024;
/// The maximum number of pages that a server keeps: enough for about twenty million notes.
pub const MAX_PAGES: usize = 8_192;
/// The maximum size of an encoded [`Answer`] in bytes.
pub const MAX_ANSWER: usize = MAX_PAGE + 128;
/// The maximum size of an encoded [`Memory`] in bytes.
pub const MAX_MEMORY: usize = MAX_PAGES * MAX_ANSWER;

/// The beginning of an encoded [`Memory`]. Version 1 of the file contains only a token, as text.
const HEAD: &[u8] = b"redislock 2\n";

/// What a master propagates to its replicas.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Message {
    /// A question, which is a fresh secret number. Each replica answers with its [`Summary`].
    Ask(u128),
    /// Asks one replica for a page of its notes.
    Tell {
        /// The latest question.
        question: u128,
        /// The nonce of the replica.
        nonce: u64,
        /// The number of the page.
        page: u32,
    },
    /// An all-clear for the replicas with these nonces.
    Clear(Vec<u64>),
}

/// What a replica sends to its master.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Answer {
    /// The question.
    pub question: u128,
    /// The number that the replica has drawn at its latest start or load.
    pub nonce: u64,
    /// The answer itself.
    pub content: Content,
}

/// The content of an [`Answer`].
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Content {
    /// The answer to [`Message::Ask`].
    Summary(Summary),
    /// The answer to [`Message::Tell`]: the number of the page, and the page.
    Page(u32, Page),
}

/// What a server has besides its data.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Summary {
    /// The rest of the gap.
    pub gap_ms: u64,
    /// Whether the server has started without any files.
    pub is_new: bool,
    /// The largest token of the data that the server has dropped, or zero.
    pub token: u64,
    /// The number of pages of notes.
    pub pages: u32,
}

/// Some notes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Page {
    /// The time since the notes were taken. Their records count from then.
    pub age_ms: u64,
    /// For each note: the database, the key, and the record of the hold.
    pub bytes: Vec<u8>,
}

/// The content of the file `redislock.complete` with confirmed grants.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Memory {
    /// For `redislock.quarantine`: the largest token, if the server's own files are complete.
    pub complete: Option<u64>,
    /// The gap, and the token of the notes.
    pub summary: Summary,
    /// The notes, which include the holds at the shutdown.
    pub pages: Vec<Page>,
}

fn encode(value: &impl Serialize, before: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(value, before).expect("memory is the only limit")
}

fn decode<'a, T: Deserialize<'a>>(bytes: &'a [u8], max: usize) -> Option<T> {
    (bytes.len() <= max).then(|| postcard::take_from_bytes(bytes).ok())?.map(|it| it.0)
}

impl Message {
    /// Returns the message as bytes.
    pub fn encode(&self) -> Vec<u8> {
        encode(self, Vec::new())
    }

    /// Returns `None` if the bytes are damaged, too many, or a message of a later release.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes, MAX_ANSWER)
    }
}

impl Answer {
    /// Returns the answer as bytes.
    pub fn encode(&self) -> Vec<u8> {
        encode(self, Vec::new())
    }

    /// Returns `None` if the bytes are damaged or too many.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        decode(bytes, MAX_ANSWER)
    }
}

impl Memory {
    /// Returns the content of the file, which ends with a checksum.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = encode(self, HEAD.to_vec());
        bytes.extend(hash(&bytes).to_le_bytes());
        bytes
    }

    /// Returns `None` if the bytes are damaged, too many, or have another version.
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let (bytes, sum) = bytes.split_last_chunk()?;
        let body = bytes.strip_prefix(HEAD).filter(|_| hash(bytes).to_le_bytes() == *sum)?;
        let memory: Self = decode(body, MAX_MEMORY)?;
        let fits = memory.pages.iter().all(|page| page.bytes.len() <= MAX_PAGE);
        (fits && memory.pages.len() <= MAX_PAGES).then_some(memory)
    }
}
