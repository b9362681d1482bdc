//! The load of one trial, and the proof that it finds harm.

use crate::campaign::Campaign;
use crate::history::Rule;
use crate::support::grant::lock;
use crate::support::load::{Harm, Load, Plan};
use crate::support::{Server, until};
use std::time::Duration;

const HOLDERS: usize = 4;

/// A replica receives a write of this size in several pieces.
const WRITE_BYTES: usize = 80_000;

/// Each trial has its own keys, so that the harm of one trial does not count again in the next
/// trial.
const KEYS_PER_TRIAL: u32 = 100;

pub fn plan(ports: &[u16], ttl: Duration, campaign: &Campaign) -> Plan {
    let first_key = campaign.trial() as u32 * KEYS_PER_TRIAL;
    Plan { ports: ports.to_vec(), ttl, first_key, holders: HOLDERS, write_bytes: Some(WRITE_BYTES) }
}

/// Shows that the load finds each kind of harm that an ordinary event must not do.
#[test]
fn the_load_finds_a_blocked_key_a_lost_holder_and_a_second_holder() {
    let server = Server::start();
    let mut campaign = Campaign::start(1);
    campaign.next_trial();
    let plan = plan(&[server.port()], Duration::from_secs(3_600), &campaign);
    let busy = lock(plan.busy_key(0));
    let held = lock(plan.held_key(0));
    let load = Load::start(plan, &mut campaign.random);
    let mut client = server.client();
    client.number(&format!("LOCK.ACQUIRE {busy} stranger 3600000 BLOCK 60000"));
    client.say(&format!("DEL {held}"));
    until("the holder notices", || load.harm().dismissed_holders > 0);
    until("the key has a holder", || load.has_lock(0));
    let mut grants = Vec::new();
    let harm = load.finish(&mut grants);
    assert_eq!(harm, Harm { blocked_keys: 1, dismissed_holders: 1, expired_holders: 0 });
    assert!(!Rule::OneHolder.violations(&grants).is_empty());
}
