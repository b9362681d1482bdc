//! A master in doubt tells no owner that it has lost its lock, because notes may bring the lock back.

use super::{AHEAD, BEHIND, Scene, USUAL, Way, cause_of, unconfirmed};
use redis_lock_core::{Cause, ClientId, Mode, Reason, Refusal, Reply, Token, Unconfirmed};

/// Sends EXTEND, EXTEND with RAISE, and CHANGE.
fn ask_about_hold(scene: &mut Scene, token: Token) -> [ClientId; 3] {
    [
        scene.extend("k", "ann", None),
        scene.extend("k", "ann", Some(token)),
        scene.change("k", "ann", token, Mode::SHARED),
    ]
}

fn denials(token: Token) -> [Reply; 3] {
    [Reply::No, Reply::Nil, Reply::Refused(Refusal::Stale(token))]
}

#[test]
fn an_owner_keeps_a_lock_that_the_new_master_learns_of_later() {
    let mut scene = Scene::new();
    scene.cut_off(Way::Replace);
    let token = scene.hold("k", "ann", USUAL);
    scene.fail_over();

    let clients = ask_about_hold(&mut scene, token);
    let expected = [Unconfirmed::Lease, Unconfirmed::Lease, Unconfirmed::Mode].map(unconfirmed);
    assert_eq!(clients.map(|it| scene.await_reply(it)), expected);
    scene.recover();
    let repeat = scene.extend("k", "ann", None);
    assert_eq!(scene.await_reply(repeat), Reply::Yes);
}

#[test]
fn a_token_that_the_new_master_learns_of_later_is_not_stale() {
    let mut scene = Scene::new();
    let first = scene.hold("k", "ann", USUAL);
    scene.cut_off(Way::Replace);
    let client = scene.change("k", "ann", first, Mode::SHARED);
    let second = scene.await_token(client);
    scene.fail_over();

    let client = scene.change("k", "ann", second, Mode::EXCLUSIVE);
    assert_eq!(scene.await_reply(client), unconfirmed(Unconfirmed::Mode));
    scene.recover();
    let repeat = scene.change("k", "ann", second, Mode::EXCLUSIVE);
    assert!(scene.await_token(repeat) > second);
}

#[test]
fn a_denial_comes_at_once_without_a_doubt_and_otherwise_after_it() {
    let mut scene = Scene::new();
    let token = scene.hold("k", "ann", USUAL);
    scene.give_back("k", "ann");
    let clients = ask_about_hold(&mut scene, token);
    assert_eq!(clients.map(|it| scene.reply(it)), denials(token).map(Some));

    scene.fail_over();
    let clients = ask_about_hold(&mut scene, token);
    assert_eq!(clients.map(|it| scene.reply(it)), [None, None, None]);
    assert_eq!(clients.map(|it| scene.await_reply(it)), denials(token));
}

#[test]
fn a_long_doubt_and_a_takeover_refuse_instead_of_denying() {
    let mut scene = Scene::new();
    scene.cut_off(Way::Replace);
    let token = scene.hold("k", "ann", USUAL);
    scene.promote();
    scene.run_for(1_000);
    let clients = ask_about_hold(&mut scene, token);
    let causes = clients.map(|it| cause_of(scene.reply(it)));
    assert_eq!(causes, [Some(Cause::Doubt(Reason::Silence)); 3]);

    scene.group.follow(AHEAD, BEHIND);
    scene.run_until(|scene| {
        scene.engine(BEHIND).recovery().takeover().is_some_and(|it| it.is_replacing())
    });
    let clients = ask_about_hold(&mut scene, token);
    assert_eq!(clients.map(|it| cause_of(scene.reply(it))), [Some(Cause::Notes); 3]);
}

/// FENCE and GUARD cannot wait, so they call `doubt_of_loss` before they say that a token is not
/// live.
#[test]
fn a_loss_is_in_doubt_from_the_promotion_until_the_last_note() {
    let doubt = |scene: &Scene| {
        let now = scene.group.now(scene.master).boot;
        scene.engine(scene.master).doubt_of_loss(now).map(|it| it.cause)
    };
    let mut scene = Scene::new();
    scene.cut_off(Way::Replace);
    scene.hold("k", "ann", USUAL);
    assert_eq!(doubt(&scene), None);

    scene.fail_over();
    assert_eq!(doubt(&scene), Some(Cause::Doubt(Reason::Silence)));
    scene.run_until(|scene| doubt(scene) == Some(Cause::Notes));
    scene.run_until(|scene| doubt(scene).is_none());
    assert_eq!(scene.holders("k"), "ann");
}
