//! What files and the replication stream contain. Later releases must read all of it.

pub(crate) mod messages;
pub(crate) mod position;
pub(crate) mod record;
