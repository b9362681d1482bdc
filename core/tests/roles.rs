//! A master that is demoted and promoted again.

use redis_lock_core::{
    Acquire, ClientId, Effect, Engine, Event, HoldSpec, KeyRef, Millis, Now, Settings, Wait,
};

#[test]
fn a_master_that_is_soon_promoted_again_uses_another_generation_than_its_successor() {
    let now = Now::default();
    let (mut old, mut new) = (Engine::default(), Engine::default());
    let _ = old.step(now, Event::Started);
    let _ = old.step(now, Event::Demoted);
    let _ = new.step(now, Event::Promoted { old_master_until: None });
    // The old master is promoted again before it receives any data from the new master.
    let _ = old.step(now, Event::Promoted { old_master_until: None });
    assert_ne!(old.tokens().generation(), new.tokens().generation());
}

#[test]
fn a_master_that_returns_reports_the_waiters_that_left_before_its_demotion() {
    let (mut engine, now) = (Engine::default(), Now::default());
    let mut step = |event: Event<'_>| engine.step(now, event).effects;
    step(Event::Configure(Settings { replicate_queue: true, ..Settings::default() }));
    step(Event::Promoted { old_master_until: None });
    let spec = HoldSpec { ttl: Millis::new(60_000), ..HoldSpec::default() };
    let client = ClientId::new(1).expect("not zero");
    let mut at = KeyRef { db: 0, key: b"k", lock: None };
    for (owner, wait) in [(b"ann", Wait::No), (b"bob", Wait::Block(client, None))] {
        let (client, keys) = (Some(client), &[at]);
        let effects =
            step(Event::Acquire(Acquire { client, keys, owner, spec, raise: None, wait }));
        at.lock = effects.iter().find_map(Effect::lock).or(at.lock);
    }
    step(Event::Closed(client));
    step(Event::Demoted);
    step(Event::Promoted { old_master_until: None });
    let effects = step(Event::Expire(1));
    assert!(matches!(effects[..], [Effect::Queue(_)]), "{effects:?}");
}
