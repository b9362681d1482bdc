//! A master that is demoted, and may be promoted again.

use crate::support::request::{Action, Request};
use crate::support::server::{Seen, Server};
use crate::support::{at, client_id};
use redis_lock_core::{
    Effect, Event, HoldSpec, Millis, Mode, Now, Options, Promotion, Settings, Wait,
};

const NOW: Now = at(0);
const TTL: Millis = Millis::new(60_000);

#[test]
fn a_master_that_is_soon_promoted_again_uses_another_generation_than_its_successor() {
    let mut old = Server::default();
    let mut new = Server::default();
    old.start(NOW);
    old.step(NOW, Event::Demoted);
    new.step(NOW, Event::Promoted(Promotion::default()));
    // The old master is promoted again before it receives any data from the new master.
    old.step(NOW, Event::Promoted(Promotion::default()));
    assert_ne!(old.engine.tokens().generation(), new.engine.tokens().generation());
}

#[test]
fn a_master_that_returns_reports_the_waiters_that_left_before_its_demotion() {
    let mut server = Server::default();
    server.step(NOW, Event::Configure(Settings { replicate_queue: true, ..Settings::default() }));
    server.step(NOW, Event::Promoted(Promotion::default()));
    let spec = HoldSpec { ttl: TTL, options: Options::USUAL };
    let client = client_id(1);
    for (owner, wait) in [("ann", Wait::No), ("bob", Wait::Block(client, None))] {
        server.send(NOW, &Request::new(&["k"], owner, Action::acquire(spec, wait)).on(client));
    }
    for event in [Event::Closed(client), Event::Demoted, Event::Promoted(Promotion::default())] {
        server.step(NOW, event);
    }
    let (_, effects) = server.step(NOW, Event::Expire(1));
    assert!(matches!(effects[..], [(_, Effect::Queue(_))]), "{effects:?}");
}

/// Returns the owners that must repeat their requests, according to `effects`.
fn told(effects: Vec<Seen>) -> Vec<Vec<u8>> {
    let owner = |(_, effect)| match effect {
        Effect::TellHolder { owner, .. } => Some(owner.to_vec()),
        _ => None,
    };
    effects.into_iter().filter_map(owner).collect()
}

#[test]
fn each_holder_hears_of_a_demotion_once_even_if_the_new_master_ends_its_hold_first() {
    let mut server = Server::default();
    server.start(NOW);
    let spec = HoldSpec { ttl: TTL, options: Options { mode: Mode::SHARED, ..Options::USUAL } };
    let owners: Vec<_> = (10..40).map(|number| format!("owner {number}").into_bytes()).collect();
    for (owner, key) in owners.iter().zip(["a", "b", "c"].into_iter().cycle()) {
        let request = Request::new(&[key], owner, Action::acquire(spec, Wait::No));
        server.send(NOW, &Request { notify: Some(b"news"[..].into()), ..request });
    }

    server.step(NOW, Event::Demoted);
    let mut all = told(server.step(NOW, Event::ApplyEnd(server.at(0, b"b"), None)).1);
    for _ in 0..5 {
        let some = told(server.step(NOW, Event::Farewell(4)).1);
        assert_eq!(some.len(), 4);
        all.extend(some);
    }
    all.extend(told(server.step(NOW, Event::Farewell(4)).1));
    assert!(!server.engine.has_farewells());
    all.sort();
    assert_eq!(all, owners);
}
