//! Defines the formats of the files and of the replication stream. Each later release must read
//! the files. Only the next release must read the stream.

pub(crate) mod greetings;
pub(crate) mod lease_file;
pub(crate) mod messages;
pub(crate) mod peers_file;
pub(crate) mod position;
pub(crate) mod record;

/// Appends a value to `bytes`.
fn encode(value: &impl serde::Serialize, mut bytes: Vec<u8>) -> Vec<u8> {
    postcard::to_extend(value, &mut bytes).expect("memory is the only limit");
    bytes
}
