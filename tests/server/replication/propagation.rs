//! Tests exactly which commands a master sends to its replicas and writes to its AOF file.

use crate::support::{Transcript, check};

/// The lease can end earlier on a replica than on the master. The replica must receive the hold
/// even if a renewal leaves the lease on the master unchanged. Otherwise, the lease could end too
/// early after a failover.
#[test]
fn each_renewal_is_propagated() {
    for renewal in
        ["LOCK.ACQUIRE k alice 1", "LOCK.EXTEND k alice 1", "LOCK.EXTEND k alice 1 RAISE 1"]
    {
        check(&format!(
            "
            LOCK.ACQUIRE k alice 60000      -> t1
            replica: SYNC
            {renewal}
            replica:                        -> [LOCK._GRANT k alice ...
            "
        ));
    }
}

/// The slow log must show the client's original request, although the module changes the arguments
/// for propagation.
#[test]
fn the_slow_log_shows_the_request_of_the_client() {
    let mut at = Transcript::with(&["slowlog-log-slower-than 0"]);
    for call in ["LOCK.ACQUIRE k alice 30000 BLOCK 0", "LOCK.RELEASE k alice CANCEL 5"] {
        at.call("", call);
        let log = at.call("", "SLOWLOG GET 1");
        assert!(log.contains(&call.replace(' ', ", ")), "{call}: {log}");
    }
}
