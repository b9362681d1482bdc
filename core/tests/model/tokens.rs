//! Tokens differ and rise across restarts, failovers and split brains.

use super::KEY;
use crate::support::at;
use crate::support::request::{Action, Request};
use crate::support::server::Server;
use redis_lock_core::{
    Event, HoldSpec, Millis, Now, Options, Promotion, Reply, StoredTokens, Token, Wait,
};
use stateright::{Checker, HasDiscoveries, Model, Property};

/// Acquires and releases the lock, and returns the token.
fn lock_once(server: &mut Server, now: Now) -> Token {
    let spec = HoldSpec { ttl: Millis::new(1_000), options: Options::USUAL };
    let acquire = Request::new(&[KEY], "ann", Action::acquire(spec, Wait::No));
    let (Reply::Token(token), _) = server.send(now, &acquire) else { panic!("the lock is free") };
    server.send(now, &Request { action: Action::RELEASE, ..acquire });
    token
}

/// One of the rules that make fencing tokens increase.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TokenRule {
    /// A promoted server changes the lowest three bits of its tokens, so it never issues the same
    /// token as its old master.
    Generation,
    /// A server skips some tokens when it starts, because it may have lost its latest grants.
    JumpAtStart,
    /// A promoted server skips some tokens, because it may not know the latest grants of its old
    /// master.
    JumpAtPromotion,
    /// After a stall, an old master issues smaller tokens than a new master, because its tokens
    /// contain the time when the stall began.
    OldClock,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Step {
    /// The original master grants the lock to an owner, and the owner releases it.
    GrantOld,
    /// The promoted replica grants the lock to an owner, and the owner releases it.
    GrantNew,
    /// The replica loses its connection to the master.
    Cut,
    /// The replica becomes a master. The original master is not informed.
    Promote,
    /// The original master restarts without its data, and its clock goes back by one second.
    Restart,
    /// The original master is paused for 20 seconds.
    Pause,
    /// Five seconds pass.
    Pass,
}

struct TokenModel {
    without: Option<TokenRule>,
    steps: usize,
}

#[derive(Clone, Copy)]
struct Issued {
    token: u64,
    by_new: bool,
    /// Whether the token was issued before a promotion or in the first 15 seconds after a
    /// promotion. Clients may use the old master for up to 15 seconds after a promotion.
    is_in_time: bool,
}

impl TokenModel {
    /// Returns all tokens in the order in which they were issued.
    fn play(&self, history: &[Step]) -> Vec<Issued> {
        let mut old = Server::default();
        let mut new = Server::default();
        let mut ms = 60_000;
        let mut issued = Vec::new();
        let mut since_promotion = None;
        old.start(at(0));
        (1..=60).for_each(|second| old.turn(at(second * 1_000)));
        let mut is_connected = true;
        for step in history {
            match step {
                Step::GrantOld | Step::GrantNew => {
                    let by_new = *step == Step::GrantNew;
                    let server = if by_new { &mut new } else { &mut old };
                    let token = lock_once(server, at(ms));
                    let is_in_time = since_promotion.is_none_or(|since| since < 15_000);
                    issued.push(Issued { token: token.get(), by_new, is_in_time });
                }
                Step::Cut => is_connected = false,
                Step::Promote => {
                    is_connected = false;
                    since_promotion = Some(0);
                    self.promote(&mut new, at(ms));
                }
                Step::Restart => {
                    ms -= 1_000;
                    old = Server::default();
                    match self.without {
                        Some(TokenRule::JumpAtStart) => old.turn(at(ms)),
                        _ => old.start(at(ms)),
                    }
                }
                Step::Pause => {
                    for _ in 0..20 {
                        ms += 1_000;
                        new.turn(at(ms));
                        if self.without == Some(TokenRule::OldClock) {
                            old.turn(at(ms));
                        }
                    }
                }
                Step::Pass => {
                    for _ in 0..5 {
                        ms += 1_000;
                        old.turn(at(ms));
                        new.turn(at(ms));
                    }
                    since_promotion = since_promotion.map(|since| since + 5_000);
                }
            }
            for command in std::mem::take(&mut old.sent) {
                if is_connected {
                    new.execute(at(ms), command);
                }
            }
        }
        issued
    }

    fn promote(&self, server: &mut Server, now: Now) {
        let generation = server.engine.tokens().generation();
        let tokens = |generation| StoredTokens { largest: 0, generation };
        if self.without == Some(TokenRule::JumpAtPromotion) {
            let _ = server.step(now, Event::LoadTokens(tokens(generation + 1)));
            return;
        }
        let _ = server.step(now, Event::Promoted(Promotion::default()));
        if self.without == Some(TokenRule::Generation) {
            let _ = server.step(now, Event::LoadTokens(tokens(generation)));
        }
    }
}

impl Model for TokenModel {
    type State = Vec<Step>;
    type Action = Step;

    fn init_states(&self) -> Vec<Vec<Step>> {
        vec![Vec::new()]
    }

    fn actions(&self, history: &Vec<Step>, actions: &mut Vec<Step>) {
        let has = |step| history.contains(&step);
        if history.len() == self.steps {
            return;
        }
        actions.extend([Step::GrantOld, Step::Pass]);
        if has(Step::Promote) {
            actions.push(Step::GrantNew);
        } else {
            actions.push(Step::Promote);
        }
        if !has(Step::Cut) && !has(Step::Promote) {
            actions.push(Step::Cut);
        }
        if !has(Step::Pause) {
            actions.push(Step::Pause);
        }
        // The model does not restart a master during a split brain, because a restarted master
        // would learn that it has been replaced.
        if !has(Step::Restart) && !has(Step::Promote) && !has(Step::Cut) {
            actions.push(Step::Restart);
        }
    }

    fn next_state(&self, history: &Vec<Step>, step: Step) -> Option<Vec<Step>> {
        Some(history.iter().copied().chain([step]).collect())
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("no two tokens are equal", |model: &Self, history: &Vec<Step>| {
                let issued = model.play(history);
                let Some((last, earlier)) = issued.split_last() else { return true };
                earlier.iter().all(|it| it.token != last.token)
            }),
            Property::always("tokens rise", |model: &Self, history: &Vec<Step>| {
                let issued = model.play(history);
                let Some((last, earlier)) = issued.split_last() else { return true };
                earlier.iter().filter(|it| it.is_in_time && last.is_in_time).all(|other| {
                    let is_before = other.by_new <= last.by_new;
                    if is_before { other.token < last.token } else { other.token > last.token }
                })
            }),
        ]
    }
}

const RISE: &str = "tokens rise";
const DIFFER: &str = "no two tokens are equal";

#[test]
fn tokens_rise_across_restart_failover_and_split_brain() {
    TokenModel { without: None, steps: 6 }.checker().spawn_bfs().join().assert_properties();
}

#[test]
fn each_rule_of_tokens_is_needed() {
    use Step::{GrantNew, GrantOld, Pass, Pause, Promote, Restart};
    let needed = |rule, property, history: Vec<Step>| {
        let model = TokenModel { without: Some(rule), steps: 6 }.checker();
        let model = model.finish_when(HasDiscoveries::AnyOf([property].into()));
        model.spawn_bfs().join().assert_discovery(property, history);
    };
    // The first token of the new master contains a time that is 15 seconds ahead of the clock.
    // Without the generation number in each token, the old master would later issue the same token
    // as the new master.
    let history = vec![Promote, GrantNew, Pass, Pass, Pass, GrantOld];
    needed(TokenRule::Generation, DIFFER, history);
    needed(TokenRule::JumpAtStart, RISE, vec![GrantOld, Restart, GrantOld]);
    needed(TokenRule::JumpAtPromotion, RISE, vec![Promote, GrantNew, Pass, GrantOld]);
    needed(TokenRule::OldClock, RISE, vec![Promote, GrantNew, Pause, GrantOld]);
}
