//! Takes the steps of everyday events on a site. As in the testkit, a step that fails panics, and the
//! servers then print their logs.

use crate::site::Site;
use redis_lock_bench::wait;
use redis_lock_testkit::everyday::{End, Operator, replicas_of};
use redis_lock_testkit::sentinel::fail_over_as_planned;

impl Operator for Site {
    fn port(&self, server: usize) -> u16 {
        self.group.port(server)
    }

    fn settle(&mut self) -> usize {
        let master = self.master().expect("a master");
        for replica in replicas_of(master) {
            self.await_link(replica, master).expect("a link");
            self.await_no_notes(replica).expect("an all-clear");
        }
        master
    }

    fn end(&mut self, server: usize, end: End) {
        match end {
            End::Stops => self.stop(server).expect("a clean stop"),
            End::Dies => self.server(server).kill(),
            End::LosesItsDisk => {
                self.server(server).kill();
                self.server(server).lose_data();
            }
        }
    }

    fn start_again(&mut self, server: usize) {
        let server = self.server(server);
        assert_eq!(server.start_on_file_or_end(), None, "the server does not start");
    }

    /// Also waits until the other replica follows the successor, which grants nothing before that.
    fn await_successor(&mut self, old: usize) {
        let is_replaced = || self.master().is_ok_and(|master| master != old);
        wait("Sentinel names a new master", is_replaced).expect("a failover");
        let new = self.master().expect("a master");
        let [first, second] = replicas_of(old);
        let other = if new == first { second } else { first };
        self.await_link(other, new).expect("a link");
    }

    fn fail_over(&mut self, master: usize) {
        await_sentinels(self, master);
        self.order_failover();
        self.await_successor(master);
    }

    fn pause_and_fail_over(&mut self, master: usize) {
        await_sentinels(self, master);
        fail_over_as_planned(&self.sentinels);
        self.await_successor(master);
    }

    fn cause_false_alarm(&mut self, master: usize) {
        self.server(master).signal("STOP");
        let is_master = |server| self.shows(server, "replication", "role:master");
        wait("a promotion", || replicas_of(master).into_iter().any(is_master)).expect("an alarm");
        self.server(master).signal("CONT");
        self.await_successor(master);
    }

    fn switch_in_spare(&mut self, replica: usize, master: usize) {
        self.end(replica, End::LosesItsDisk);
        let role = format!("replicaof 127.0.0.1 {}", self.port(master));
        self.server(replica).start_once_with(&[&role, "redislock.confirm-grants no"]);
        self.call(replica, "CONFIG SET redislock.confirm-grants yes").expect("the setting");
    }
}

/// Waits until the sentinels have connected to both replicas, so that they can promote one. Each
/// sentinel has two connections to each server.
fn await_sentinels(site: &Site, master: usize) {
    let is_connected = |replica| {
        let clients = site.call(replica, "CLIENT LIST").unwrap_or_default();
        clients.matches("name=sentinel-").count() == 2 * site.sentinels.len()
    };
    let are_connected = || replicas_of(master).into_iter().all(is_connected);
    wait("the sentinels see the replicas", are_connected).expect("connections");
}
