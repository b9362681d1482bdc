//! When the sentinels demote a paused old master, if the program no longer can.
//!
//! A sentinel demotes a stray master when it reads its INFO, if it has known that role for 8 s, and
//! has not begun to suspect the server within the last 8 s. But the pause holds back the sentinel's
//! PUBLISH, and all that follows it on the same connection. That has two consequences:
//!
//! - The sentinel gets an INFO only when it connects anew. It does that every 15 s, or after half of
//!   `down-after-milliseconds` and a ping if that is longer. The third connection is the first that
//!   is sure to carry the demotion.
//! - The demotion runs only when the pause ends, together with the writes that have waited. It closes
//!   their connections before they get a reply. So the pause must end while a connection carries it.

use super::sentinel::Report;
use super::sentinels::Sentinels;
use std::time::Duration;

/// The shortest time for which a sentinel keeps a connection.
const MIN_CONNECTION_TIME: Duration = Duration::from_secs(15);
/// Puts the end of the pause into the third connection. That leaves some seconds before the fourth if
/// the sentinels name a successor at once, and still holds if they need ten seconds.
const MARGIN: Duration = Duration::from_secs(12);

/// Returns the length of a pause that begins with the failover, and ends with the demotion.
pub fn pause_length(sentinels: &Sentinels) -> Duration {
    let down_after = sentinels.reports().map(Report::down_after).max().unwrap_or_default();
    2 * MIN_CONNECTION_TIME.max(down_after / 2) + MARGIN
}
