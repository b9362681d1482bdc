//! Whether this server may grant locks after a start, a stall or a failover.

pub(crate) mod merge;
pub(crate) mod notes;
pub(crate) mod pace;
pub(crate) mod quarantine;
pub(crate) mod recovery;
pub(crate) mod role;
