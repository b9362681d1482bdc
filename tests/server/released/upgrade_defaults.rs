//! The steps of docs/UPGRADE.md on a group with default settings and three sentinels, under load.
//! `make test-upgrade` runs this test.

use super::group::{DAY_MS, Rollout};
use crate::support::config::{binary, module};
use crate::support::ledger::{Counts, Ledger};
use crate::support::sentinel::{fail_over_as_planned, wait_until_all_known};
use crate::support::{Config, Sentinel, eventually, previous_module};
use std::path::Path;
use std::time::Duration;

struct Watched {
    rollout: Rollout,
    sentinels: [Sentinel; 3],
    ledger: Ledger,
    /// The token with which alice holds `seat` throughout.
    token: i64,
}

impl Watched {
    fn start() -> Self {
        // These two lines restore the defaults of a server.
        let mut rollout = Rollout::start(&previous_module(), &["appendonly no", "io-threads 1"]);
        rollout.set_max_ttl(DAY_MS);
        let start = |()| Sentinel::start(&Config::new(&binary()), rollout.group.port(0), 2);
        let sentinels = [(); 3].map(start);
        for sentinel in &sentinels {
            // Otherwise each step waits for ten seconds, until the sentinels have seen it.
            sentinel.client().say("SENTINEL DEBUG PUBLISH-PERIOD 500 INFO-PERIOD 1000");
        }
        wait_until_all_known(&sentinels, 2);
        let ledger = Ledger::start(&rollout.group.ports(), "ledger", Duration::from_secs(30));
        let token = rollout.hold_seat(DAY_MS);
        Self { rollout, sentinels, ledger, token }
    }

    /// Checks that alice has her lock, and that commits and long leases work.
    fn assert_works(&self) {
        self.rollout.assert_seat_is_held(self.token);
        self.ledger.await_entries(&[self.rollout.group.port(self.rollout.master)]);
    }

    /// Restarts these servers with `module`, one at a time.
    fn restart(&mut self, hosts: &[usize], module: &Path) {
        for &host in hosts {
            self.rollout.restart(host, module);
            self.assert_works();
        }
    }

    /// Runs `redis-lock failover`, and returns the old master.
    fn fail_over(&mut self) -> usize {
        fail_over_as_planned(&self.sentinels);
        let rollout = &mut self.rollout;
        let is_master = |host: &usize| rollout.client(*host).info("role") == "master";
        let new = eventually("a promotion", || rollout.replicas().into_iter().find(is_master));
        std::mem::replace(&mut rollout.master, new)
    }

    /// The previous release cannot hand over, so its successor pauses. Holders go on meanwhile.
    fn check_and_end_pause(&self) {
        let token = self.token;
        let mut master = self.rollout.client(self.rollout.master);
        let extend = format!("LOCK.EXTEND seat alice 1000 TOKEN {token}");
        assert_eq!(self.rollout.repeat(&extend), Some(1));
        master.insist(&format!("LOCK.COMMIT seat {token} 3 SET winner alice"));
        assert_eq!(master.info("redislock_quarantine_cause"), "promotion");
        master.end_quarantine();
    }

    /// Waits until commits wait for both replicas, whatever their release is.
    fn await_counted(&self) {
        let mut master = self.rollout.client(self.rollout.master);
        master.wait_for("redislock_watched_by", "sentinels");
        master.wait_for("redislock_counted_replicas", "2");
        self.assert_works();
    }
}

#[test]
#[ignore = "needs the git history: make test-upgrade"]
fn there_and_back_with_default_settings_keeps_locks_and_commits() {
    let mut group = Watched::start();
    group.assert_works();

    group.restart(&group.rollout.replicas(), &module());
    let old = group.fail_over();
    group.check_and_end_pause();
    group.await_counted();
    group.restart(&[old], &module());
    group.rollout.check("the upgrade");

    group.restart(&group.rollout.replicas(), &previous_module());
    group.await_counted();
    let old = group.fail_over();
    group.assert_works();
    group.restart(&[old], &previous_module());
    group.rollout.check("the downgrade");

    let audit = group.ledger.audit(&mut group.rollout.client(group.rollout.master));
    assert_eq!(audit.lost, Counts::default(), "{audit}");
}
