//! Tests the examples of `make demo`: clients compete for coupons and accounts, with and without
//! locks.

#[allow(dead_code, reason = "the test does not call its `main`")]
#[path = "../../examples/coupons.rs"]
mod coupons;

#[allow(dead_code, reason = "the test does not call its `main`")]
#[path = "../../examples/transfers.rs"]
mod transfers;

use crate::support::Server;
use coupons::{Coupons, Demo, Mode};
use std::time::Duration;

#[test]
fn with_the_lock_no_coupon_is_handed_out_twice() {
    const COUPONS: u64 = 500;
    let mut server = Server::start();
    let demo = Demo { port: server.port(), coupons: COUPONS, clients: 16 };
    let with_lock = demo.hand_out(Mode::WithLock).expect("every call works");
    assert_eq!(with_lock, COUPONS);
    let without_lock = demo.hand_out(Mode::WithoutLock).expect("every call works");
    assert!(without_lock > COUPONS, "the test proves nothing");
    assert_eq!(server.client().number("DBSIZE"), 0, "the demo leaves nothing behind");
    server.assert_healthy();
}

/// A connection that never sends a release, as if a failover had lost it.
struct WithoutRelease(crate::support::Client);

impl coupons::Link for WithoutRelease {
    fn send(&mut self, words: &[&str]) -> redis::RedisResult<redis::Value> {
        if words[0] == "LOCK.RELEASE" { Ok(redis::Value::Int(1)) } else { self.0.try_call(words) }
    }
}

#[test]
fn the_next_coupon_of_a_user_is_no_repeat_of_the_last_one() {
    let server = Server::start();
    let mut link = WithoutRelease(server.client());
    let keys = Coupons { lease_ms: 3_000, ..Coupons::new("sale") };
    link.0.say("SET sale:stock 5");
    let taken = [(); 2].map(|()| keys.take(&mut link, "alice").expect("every call works"));
    assert_eq!(taken, [Some(5), Some(4)]);
    assert_eq!(link.0.texts("LRANGE sale:winners 0 -1"), ["alice", "alice"]);
}

#[test]
fn clients_that_acquire_two_locks_in_one_step_do_not_deadlock() {
    let mut server = Server::start();
    // A run is long enough that a pause of the server does not decide the comparison.
    let demo = transfers::Demo { port: server.port(), time: Duration::from_secs(4), clients: 16 };
    let transfer = |mode| demo.transfer(mode).expect("every call works");
    // On a busy machine, clients rarely run at the same time, so a round can lose no money.
    let mut rounds = (0..10).map(|_| transfer(transfers::Mode::WithoutLocks));
    let loses_money = rounds.any(|it| it.money != transfers::MONEY);
    assert!(loses_money, "the test proves nothing");
    let one_by_one = transfer(transfers::Mode::OneByOne);
    let in_one_step = transfer(transfers::Mode::InOneStep);
    assert_eq!([one_by_one.money, in_one_step.money], [transfers::MONEY; 2]);
    assert!(in_one_step.transfers > one_by_one.transfers, "{}", in_one_step.transfers);
    let commands = server.client().text("INFO commandstats");
    assert!(commands.contains("cmdstat_lock.commit:"), "a failover could lose a guarded transfer");
    assert_eq!(server.client().number("DBSIZE"), 0, "the demo leaves nothing behind");
    server.assert_healthy();
}
