//! Forgotten holds: a restart or an eviction has taken them, but their keys stay closed.
//!
//! The server knows only the hashes of such a hold's key and owner. So LOCK.LIST can miss the hold,
//! and no pattern matches its real owner. LOCK.INFO always shows it.

use crate::locks::Fields;
use crate::server::Server;
use redis_lock_client::redis::InfoDict;

/// The server shows this text and a hash in place of the real owner.
const OWNER_PREFIX: &[u8] = b"redislock:forgotten:";

pub const EXPLANATION: &str = "a restart or an eviction has taken a hold, and the key stays closed \
                               until its owner releases it, or its lease ends";

pub fn is_owner(owner: &[u8]) -> bool {
    owner.starts_with(OWNER_PREFIX)
}

/// Counts the forgotten holds in a reply of LOCK.INFO.
pub fn in_lock(lock: &Fields) -> usize {
    lock.list("held-by").iter().filter(|hold| is_owner(&hold.bytes("owner"))).count()
}

/// Counts the forgotten holds of a server, from its `INFO redislock`.
pub fn in_info(info: &InfoDict) -> u64 {
    info.get("redislock_forgotten").unwrap_or_default()
}

/// Returns `None` if this user may not send INFO.
pub fn on_server(server: &mut Server) -> Option<u64> {
    server.info("redislock").ok().map(|info| in_info(&info))
}

/// Returns words such as `2 forgotten holds`.
pub fn amount(count: u64) -> String {
    format!("{count} forgotten hold{}", if count == 1 { "" } else { "s" })
}
