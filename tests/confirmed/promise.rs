//! A server that cannot keep the promise of one holder says why.

use super::SETTINGS;
use crate::support::{Server, eventually};

#[test]
fn info_and_the_server_log_name_each_setting_that_breaks_the_promise() {
    let eviction = ["maxmemory 1gb", "maxmemory-policy allkeys-lru", "rename-command CONFIG \"\""];
    for (settings, reason) in [
        (&["appendonly no"][..], "appendonly is no"),
        (&eviction, "maxmemory-policy can evict locks"),
        (&["cluster-enabled yes"], "cluster-allow-replica-migration is yes"),
        (&["redislock.max-ttl-ms 3600001"], "redislock.max-ttl-ms is more than an hour"),
    ] {
        let server = Server::with(&[&SETTINGS[..], settings].concat());
        let mut client = server.client();
        eventually(reason, || (client.info("redislock_one_holder") == reason).then_some(()));
        assert!(server.log().contains(reason), "{reason}");
    }
}
