//! What files and the replication stream contain. Each later release must read the files,
//! and the next one also the stream.

pub(crate) mod messages;
pub(crate) mod position;
pub(crate) mod record;
