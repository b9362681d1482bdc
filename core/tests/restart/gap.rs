//! How long all keys wait after a crash of the machine, and how many fsyncs that costs.

use super::machine::Machine;
use crate::support::request::{Action, Request};
use redis_lock_core::{Event, FileEvent, HoldSpec, Millis, Reply, Settings, Stop, Wait};

const HOUR_MS: u64 = 3_600_000;

impl Machine {
    pub fn with_defaults() -> Self {
        Self::new(Settings::default(), false)
    }

    pub fn acquire(&mut self, key: &str, owner: &str, ttl_ms: u64) -> Reply {
        let spec = HoldSpec { ttl: Millis::new(ttl_ms), ..HoldSpec::default() };
        self.server.send(self.now, &Request::new(&[key], owner, Action::acquire(spec, Wait::No))).0
    }

    /// Takes and releases one lock each `pause_ms`, and returns the number of fsyncs.
    fn work(&mut self, locks: u64, pause_ms: u64, ttl_ms: u64) -> u64 {
        let before = self.server.disk.syncs;
        for _ in 0..locks {
            assert!(matches!(self.acquire("busy", "alice", ttl_ms), Reply::Token(_)));
            self.server.send(self.now, &Request::new(&["busy"], "alice", Action::RELEASE));
            self.idle(pause_ms);
        }
        self.server.disk.syncs - before
    }

    fn idle(&mut self, ms: u64) {
        self.pass(ms);
        self.inform(Event::File(FileEvent::Review));
    }

    /// Restarts the server, and returns how long all keys wait.
    fn wait_ms_after(&mut self, stop: Stop) -> u64 {
        self.stop(stop, 0);
        self.start();
        self.server.engine.quarantine(self.now).map_or(0, |it| it.left.get())
    }
}

#[test]
fn steady_leases_of_30_seconds_need_one_fsync_and_a_wait_of_33_seconds() {
    let mut machine = Machine::with_defaults();
    assert_eq!(machine.work(6_000, 100, 30_000), 1);
    assert_eq!(machine.wait_ms_after(Stop::MachineCrash), 32_768);
}

#[test]
fn a_rare_long_lease_gets_an_fsync_and_delays_only_its_own_key() {
    let mut machine = Machine::with_defaults();
    assert_eq!(machine.work(50, 2_000, HOUR_MS), 50);
    machine.acquire("nightly", "alice", 24 * HOUR_MS);
    assert_eq!(machine.wait_ms_after(Stop::MachineCrash), 0);
    assert_eq!(machine.acquire("nightly", "bob", 1_000), Reply::Nil);
    assert!(matches!(machine.acquire("other", "bob", 1_000), Reply::Token(_)));
}

#[test]
fn frequent_long_leases_raise_the_gap_instead() {
    let mut machine = Machine::with_defaults();
    assert_eq!(machine.work(3_000, 100, HOUR_MS), 61);
    assert_eq!(machine.wait_ms_after(Stop::MachineCrash), HOUR_MS * 9 / 8);
}

#[test]
fn the_gap_falls_only_after_the_disk_has_the_leases_that_outlast_it() {
    let mut machine = Machine::with_defaults();
    machine.work(100, 100, HOUR_MS);
    machine.acquire("k", "alice", HOUR_MS);
    machine.idle(60_000);
    machine.idle(60_000);
    assert_eq!(machine.server.engine.crash_gap(), Millis::ZERO);
    // The system writes only the header back.
    let disk = &mut machine.server.disk;
    disk.synced[..1_024].copy_from_slice(&disk.cached[..1_024]);
    assert_eq!(machine.wait_ms_after(Stop::MachineCrash), 0);
    assert_eq!(machine.acquire("k", "bob", 1_000), Reply::Nil);
}

#[test]
fn the_wait_outlasts_restarts_and_only_the_opt_out_ends_it() {
    let mut machine = Machine::with_defaults();
    machine.acquire("k", "alice", 30_000);
    assert_eq!(machine.wait_ms_after(Stop::MachineCrash), 32_768);
    machine.idle(1_000);
    machine.inform(Event::TimedQuarantine(None));
    for stop in [Stop::Crash, Stop::Exit, Stop::MachineCrash] {
        assert_eq!(machine.wait_ms_after(stop), 31_768, "{stop:?}");
    }
    machine.inform(Event::SecondHolderAllowed);
    assert!(matches!(machine.acquire("k", "bob", 1_000), Reply::Token(_)));
}

#[test]
fn an_idle_server_writes_nothing() {
    let mut machine = Machine::with_defaults();
    machine.work(1, 60_000, 30_000);
    machine.idle(60_000);
    machine.server.disk.budget = Some(0);
    machine.idle(60_000);
    assert_eq!(machine.server.engine.lease_file(), redis_lock_core::FileState::On);
}
