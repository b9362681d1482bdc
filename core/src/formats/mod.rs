//! Defines the formats of the files and of the replication stream. Each later release must read
//! the files. Only the next release must read the stream.

pub(crate) mod lease_file;
pub(crate) mod messages;
pub(crate) mod position;
pub(crate) mod record;
