//! `LOCK.CHANGE` on one server. `tests/server/confirmed/change.rs` tests it with confirmed grants.

pub mod copies;

use crate::support::Transcript;
use crate::support::info::{integer, list};

#[test]
fn lease_session_cooldown_and_channel_stay_with_the_hold() {
    let mut at = Transcript::start();
    at.check(
        "
        listener: SUBSCRIBE losses          -> [subscribe, losses, 1]
        alice: LOCK.ACQUIRE k alice 600000 SESSION COOLDOWN 70000 NOTIFY losses -> t1
        other: LOCK.CHANGE k alice t1 SHARED    -> t2
        ",
    );
    let info = at.client.lock_info("k");
    let hold = &list(&info, "held-by")[0];
    assert!((500_000..=600_000).contains(&integer(hold, "ttl-ms")));
    assert_eq!(integer(hold, "cooldown-ms"), 70_000);
    assert_eq!(at.pushes("listener"), [""; 0]);
    at.check(
        "
        alice: CLOSE
        listener:                           -> [message, losses, alice]
        LOCK.FENCE k                        -> nil
        LOCK.ACQUIRE k bob 60000            -> nil
        ",
    );
}

#[test]
fn a_change_is_an_event_and_is_counted() {
    let mut at = Transcript::with(&["notify-keyspace-events Kd"]);
    at.check(
        "
        LOCK.ACQUIRE k alice 60000          -> t1
        listener: SUBSCRIBE __keyspace@0__:k
        LOCK.CHANGE k alice t1 SHARED       -> t2
        listener:                           -> [message, __keyspace@0__:k, lock.change]
        LOCK.CHANGE k alice t1 SHARED       -> t2
        listener:                           -> [message, __keyspace@0__:k, lock.extend]
        LOCK.CHANGE k alice t1              -> STALE ...
        ",
    );
    let fields = ["mode_changes", "extends", "grants_at_once", "releases", "stale_guards"];
    let counts = fields.map(|field| at.client.info(&format!("redislock_{field}")));
    assert_eq!(counts, ["1", "1", "1", "0", "0"]);
}
