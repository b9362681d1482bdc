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
use crate::failure::Result;
use std::time::Duration;

/// The shortest time for which a sentinel keeps a connection.
const MIN_CONNECTION_TIME: Duration = Duration::from_secs(15);
/// Puts the end of the pause into the third connection. That leaves some seconds before the fourth if
/// the sentinels name a successor at once, and still holds if they need ten seconds.
const MARGIN: Duration = Duration::from_secs(12);
/// With a `down-after-milliseconds` between these two, the sentinel begins to suspect the paused
/// server less than 8 s before each new connection. Each limit has a second to spare.
const MAX_SHORT_DOWN_AFTER: Duration = Duration::from_secs(5);
const MIN_LONG_DOWN_AFTER: Duration = MIN_CONNECTION_TIME;

/// Fails if this sentinel would not demote the old master, however long the pause is.
pub fn check_down_after(report: &Report) -> Result {
    let down_after = report.down_after();
    if down_after <= MAX_SHORT_DOWN_AFTER || down_after >= MIN_LONG_DOWN_AFTER {
        return Ok(());
    }
    Err(report.failure(&format!(
        "has down-after-milliseconds {}, so a kill of this program would lose writes: \
         run SENTINEL SET {} down-after-milliseconds 3000 on each sentinel",
        down_after.as_millis(),
        report.master.name(),
    )))
}

/// Returns the length of a pause that begins with the failover, and ends with the demotion.
pub fn pause_length(sentinels: &Sentinels) -> Duration {
    let down_after = sentinels.reports().map(Report::down_after).max().unwrap_or_default();
    2 * MIN_CONNECTION_TIME.max(down_after / 2) + MARGIN
}
