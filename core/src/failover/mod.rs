//! Whether this server may grant locks after a start, a stall or a failover.

pub(crate) mod doubt;
pub(crate) mod role;
