//! A grant at which a campaign aims a fault. Random faults can miss every holder, but an aimed fault
//! cannot: Alice gets a lock just before the fault, and Bob asks for that lock just after it.

use crate::history::Rule;
use crate::support::grant::{Grant, deadline, lock, time};
use crate::support::links::{Links, PATIENCE, Reply};
use crate::support::{Client, Server, eventually, until};
use std::time::Duration;

/// No other client uses this key, or the keys just below it.
pub const KEY: u32 = u32::MAX;

/// A lease that outlasts a fault on any machine.
pub const LONG_TTL: Duration = Duration::from_secs(3_600);

/// The setting that allows [`LONG_TTL`].
pub const LONG_MAX_TTL: &str = "redislock.max-ttl-ms 3600000";

/// The longest lease that waits for no replica by default.
pub const USUAL_TTL: Duration = Duration::from_secs(30);

/// The setting of a control.
pub const OPT_OUT: &str = "redislock.allow-second-holder yes";

/// The error of a server that waits for leases which it may have missed.
pub const QUARANTINE: &str = "QUARANTINE";

const ALICE: u64 = 1;
const BOB: u64 = 2;

/// Lets a running server grant [`LONG_TTL`].
pub fn allow_long_ttl(server: &Server) {
    let command = Vec::from_iter(["CONFIG", "SET"].into_iter().chain(LONG_MAX_TTL.split(' ')));
    // Sentinel can close the connection.
    eventually("the server has the setting", || server.client().try_call(&command).ok());
}

/// Ends the link of a replica. Its master refuses the password, so the link stays down.
pub fn cut_off(replica: &mut Client) {
    replica.say("CONFIG SET masterauth wrong");
    replica.say("CLIENT KILL TYPE master");
}

/// A lock that Alice holds.
pub struct Target {
    key: u32,
    ttl: Duration,
    /// The grant of Alice, and then that of Bob, if he has one.
    pub grants: Vec<Grant>,
}

impl Target {
    /// Alice asks the server on `port` until she has the lock.
    pub fn acquire(key: u32, ttl: Duration, port: u16) -> Self {
        let mut target = Self { key, ttl, grants: Vec::new() };
        eventually("Alice gets the lock", || {
            matches!(target.ask(ALICE, port), Reply::Number(_)).then_some(())
        });
        target
    }

    /// Bob asks the server on `port` until he gets a token, nil, or one of `final_errors`.
    pub fn contest(&mut self, port: u16, final_errors: &[&str]) {
        eventually("the server decides on the request of Bob", || match self.ask(BOB, port) {
            Reply::Number(_) | Reply::Nil => Some(()),
            Reply::Error(code) => final_errors.contains(&code.as_str()).then_some(()),
            Reply::Lost => None,
        });
    }

    /// Alice releases the lock, and then Bob gets and releases it. Her lease is too long to explain
    /// his grant.
    pub fn hand_over(&mut self, port: u16) {
        self.release(ALICE, port);
        if self.grants.iter().all(|grant| grant.owner != BOB) {
            until("Bob gets the lock", || matches!(self.ask(BOB, port), Reply::Number(_)));
        }
        self.release(BOB, port);
    }

    fn release(&mut self, owner: u64, port: u16) {
        let grant = self.grants.iter_mut().find(|grant| grant.owner == owner).expect("a grant");
        grant.released = Some(time());
        let request = format!("LOCK.RELEASE {} {owner}", lock(self.key));
        until("the server replies to a release", || {
            matches!(call(port, &request), Reply::Number(_))
        });
    }

    /// Panics unless the server on `port` lets Alice extend her lease.
    pub fn assert_is_kept(&self, port: u16) {
        let request = format!("LOCK.EXTEND {} {ALICE} {}", lock(self.key), self.ttl.as_millis());
        let reply = eventually("the server replies to Alice", || match call(port, &request) {
            Reply::Number(number) => Some(number),
            Reply::Nil | Reply::Error(_) | Reply::Lost => None,
        });
        assert_eq!(reply, 1, "Alice has lost her lock");
    }

    pub fn assert_one_holder(&self) {
        let violations = Rule::OneHolder.violations(&self.grants);
        assert!(violations.is_empty(), "Bob has the lock of Alice: {violations:?}");
    }

    /// A control shows with this check that the fault is dangerous.
    pub fn assert_two_holders(&self) {
        assert!(!Rule::OneHolder.violations(&self.grants).is_empty(), "the fault proves nothing");
    }

    /// Sends one request, and records the grant.
    fn ask(&mut self, owner: u64, port: u16) -> Reply {
        let request = format!("LOCK.ACQUIRE {} {owner} {}", lock(self.key), self.ttl.as_millis());
        let asked = time();
        let reply = call(port, &request);
        if let Reply::Number(token) = reply {
            self.grants.push(Grant {
                key: self.key,
                owner,
                token,
                asked,
                replied: time(),
                until: deadline(asked, self.ttl),
                lost: None,
                released: None,
                server: port,
                read: None,
                written: None,
            });
        }
        reply
    }
}

/// Returns the reply of the server on `port`. After a redirection, the reply counts as lost.
fn call(port: u16, request: &str) -> Reply {
    let (reply, sender) = Links::default().call(port, request, false, PATIENCE);
    if sender == port { reply } else { Reply::Lost }
}
