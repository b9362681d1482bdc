//! Tests the quorum protocol without real servers. A model checker also runs the protocol with
//! three simulated servers and many different orders of events.

use super::protocol::{Attempt, Event, Operation, Phase, Reply, Timing};
use crate::clock::BootTime;
use crate::token::Token;
use crate::validity::{Loss, drift};
use stateright::{Checker, Model, Property, UniformChooser};
use std::time::Duration;

const TTL: Duration = Duration::from_secs(3);
const TIMEOUT: Duration = Duration::from_millis(200);

fn held(number: i64) -> Reply {
    Reply::Held(Token(number))
}

fn at(ms: u64) -> BootTime {
    BootTime(Duration::from_millis(ms), crate::clock::Clock::System)
}

/// A simulated attempt to acquire a lock on three servers with the proposed token 7.
struct Dialogue(Attempt);

/// The phase after an event, and the requests that the event has caused.
type Outcome = (Phase, Vec<(usize, Operation)>);

const WAITS: Outcome = (Phase::Acquiring, Vec::new());

fn holds(token: i64) -> Outcome {
    (Phase::Held(Token(token)), Vec::new())
}

fn raises(server: usize, token: i64) -> Outcome {
    (Phase::Acquiring, vec![(server, Operation::Extend(Token(token)))])
}

fn to_all(operation: Operation) -> Vec<(usize, Operation)> {
    (0..3).map(|server| (server, operation)).collect()
}

fn ends(phase: Phase) -> Outcome {
    (phase, to_all(Operation::Release))
}

fn loses(loss: Loss) -> Outcome {
    (Phase::Lost(loss), Vec::new())
}

impl Dialogue {
    fn start() -> Self {
        let timing = Timing { ttl: TTL, timeout: TIMEOUT };
        let mut attempt = Attempt::new(3, timing, Token(7), at(0));
        assert_eq!(attempt.take_requests(), to_all(Operation::Acquire(Token(7))));
        Self(attempt)
    }

    /// Returns an attempt that holds the lock, because two of three servers have granted token 7.
    fn held() -> Self {
        let mut dialogue = Self::start();
        assert_eq!(dialogue.reply(1, 0, held(7)), WAITS);
        assert_eq!(dialogue.reply(2, 1, held(7)), holds(7));
        dialogue
    }

    fn timer(&mut self, ms: u64) -> Outcome {
        self.0.step(at(ms), Event::Timer);
        (self.0.phase(), self.0.take_requests())
    }

    fn reply(&mut self, ms: u64, server: usize, reply: Reply) -> Outcome {
        self.0.step(at(ms), Event::Reply(server, reply));
        (self.0.phase(), self.0.take_requests())
    }

    fn release(&mut self, ms: u64) -> Outcome {
        self.0.step(at(ms), Event::Release);
        (self.0.phase(), self.0.take_requests())
    }

    fn valid_until_ms(&self) -> u128 {
        (self.0.valid_until() + drift(TTL)).0.as_millis()
    }
}

#[test]
fn smaller_tokens_are_raised_after_all_replies() {
    let mut dialogue = Dialogue::start();
    assert_eq!(dialogue.reply(1, 0, held(8)), WAITS);
    assert_eq!(dialogue.reply(1, 2, held(12)), WAITS);
    // Server 0 must raise its token from 8 to 9, so that two of the three servers have the same
    // token.
    assert_eq!(dialogue.reply(2, 1, held(9)), raises(0, 9));
    assert_eq!(dialogue.reply(100, 0, held(9)), holds(9));
    assert_eq!(dialogue.valid_until_ms(), 3_000);
}

#[test]
fn a_server_with_a_clock_far_ahead_is_left_out() {
    let mut dialogue = Dialogue::start();
    assert_eq!(dialogue.reply(1, 0, held(1_000_000)), WAITS);
    assert_eq!(dialogue.reply(2, 1, held(7)), WAITS);
    assert_eq!(dialogue.reply(3, 2, held(7)), holds(7));
}

#[test]
fn a_silent_server_costs_one_timeout_at_most() {
    let mut dialogue = Dialogue::start();
    assert_eq!(dialogue.reply(1, 0, held(7)), WAITS);
    assert_eq!(dialogue.reply(1, 1, held(8)), WAITS);
    assert_eq!(dialogue.timer(199), WAITS);
    assert_eq!(dialogue.timer(200), raises(0, 8));
    assert_eq!(dialogue.reply(201, 0, held(8)), holds(8));

    let mut dialogue = Dialogue::start();
    assert_eq!(dialogue.reply(1, 0, held(7)), WAITS);
    assert_eq!(dialogue.timer(200), ends(Phase::Failed { is_held: false }));
}

#[test]
fn a_majority_of_replies_extends_the_lease() {
    let mut dialogue = Dialogue::held();
    for ms in [1_000, 2_000] {
        assert_eq!(dialogue.timer(ms).1, to_all(Operation::Extend(Token(7))));
        assert_eq!(dialogue.reply(ms + 1, 0, held(7)), holds(7));
        assert_eq!(dialogue.valid_until_ms(), 3_000);
    }
    // Server 2 replies with token 99 instead of 7. A larger token also confirms that the client
    // holds the lock.
    assert_eq!(dialogue.reply(2_003, 2, held(99)), holds(7));
    assert_eq!(dialogue.valid_until_ms(), 5_000);
}

#[test]
fn a_server_that_lost_the_hold_counts_again_from_the_next_round() {
    let mut dialogue = Dialogue::held();
    dialogue.timer(1_000);
    assert_eq!(dialogue.reply(1_001, 1, Reply::NotHeld).1, [(1, Operation::Acquire(Token(7)))]);
    assert_eq!(dialogue.reply(1_003, 1, held(7)), holds(7));
    assert_eq!(dialogue.reply(1_004, 0, held(7)), holds(7));
    assert_eq!(dialogue.valid_until_ms(), 3_000);
    dialogue.timer(2_000);
    dialogue.reply(2_001, 0, held(7));
    dialogue.reply(2_002, 1, held(7));
    assert_eq!(dialogue.valid_until_ms(), 5_000);
}

#[test]
fn a_lock_ends_when_a_majority_loses_it_or_its_validity_ends() {
    let mut dialogue = Dialogue::held();
    dialogue.timer(1_000);
    dialogue.reply(1_001, 0, Reply::NotHeld);
    assert_eq!(dialogue.reply(1_002, 1, Reply::NotHeld), loses(Loss::Ended));
    assert_eq!(dialogue.release(1_003), ends(Phase::Lost(Loss::Released)));

    let end = (TTL - drift(TTL)).as_millis() as u64;
    assert_eq!(Dialogue::held().reply(end, 2, held(7)), loses(Loss::Expired));
}

#[test]
fn an_attempt_fails_as_soon_as_no_majority_is_possible() {
    for (replies, is_held) in [
        ([Reply::NotHeld, Reply::NotHeld], true),
        ([Reply::NotHeld, Reply::Unknown], true),
        ([Reply::Unknown, Reply::Unknown], false),
    ] {
        let mut dialogue = Dialogue::start();
        assert_eq!(dialogue.reply(1, 0, replies[0]), WAITS);
        assert_eq!(dialogue.reply(2, 2, replies[1]), ends(Phase::Failed { is_held }));
    }
}

/// A model of two clients that try to acquire the same lock on three servers. To cover wrong
/// clocks, any lease in the model can expire at any moment. Messages between a client and a server
/// stay in order, but can be delayed for any length of time.
struct Deployment {
    /// The latest token that each server granted before the test.
    last: [i64; 3],
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct State {
    servers: [Server; 3],
    attempts: [Option<Attempt>; 2],
    /// The requests in transit from each client to each server.
    requests: [[Vec<Operation>; 3]; 2],
    /// The reply in transit to the latest of these requests. A client ignores earlier replies.
    replies: [[Option<Reply>; 3]; 2],
    /// The tokens of all acquired locks, in the order of their acquisition.
    acquired: Vec<Token>,
    /// For each attempt, the largest token that any client acquired before the attempt started.
    floors: [Option<Token>; 2],
    is_correct: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Server {
    last: i64,
    hold: Option<(usize, i64)>,
}

#[derive(Clone, Copy, Debug, PartialEq)]
enum Action {
    Start(usize),
    /// A server executes the next request from a client.
    Execute(usize, usize),
    /// A client receives the next reply from a server.
    Deliver(usize, usize),
    /// A client stops waiting for the servers that have not replied.
    TimeOut(usize),
    /// The hold on a server ends.
    Expire(usize),
}

/// How far a token can be ahead of the latest token of a simulated server. Real servers accept
/// tokens up to one hour ahead of their clock.
const MAX_RAISE: i64 = 10;

impl Server {
    fn execute(&mut self, owner: usize, operation: Operation) -> Reply {
        match (&mut self.hold, operation) {
            (None, Operation::Acquire(proposal)) => {
                self.last = (self.last + 1).max(proposal.get());
                self.hold = Some((owner, self.last));
            }
            (Some((holder, _)), Operation::Release) if *holder == owner => self.hold = None,
            (Some((holder, held)), Operation::Extend(token)) if *holder == owner => {
                if token.get() > self.last + MAX_RAISE {
                    return Reply::Unknown;
                }
                *held = token.get().max(*held);
                self.last = self.last.max(*held);
            }
            _ => {}
        }
        match self.hold {
            Some((holder, held)) if holder == owner => Reply::Held(Token(held)),
            _ => Reply::NotHeld,
        }
    }
}

impl State {
    fn send(&mut self, attempt: usize, requests: Vec<(usize, Operation)>) {
        // The model ignores LOCK.RELEASE, because `Action::Expire` can end a hold at any time.
        for (server, operation) in requests.into_iter().filter(|it| it.1 != Operation::Release) {
            self.requests[attempt][server].push(operation);
            self.replies[attempt][server] = None;
        }
    }

    fn step(&mut self, attempt: usize, event: Event) -> Option<()> {
        let known = self.attempts[attempt].as_mut()?;
        let before = known.phase();
        known.step(at(0), event);
        if let (Phase::Acquiring, Phase::Held(token)) = (before, known.phase()) {
            let is_unique = !self.acquired.contains(&token);
            self.is_correct &= is_unique && Some(token) > self.floors[attempt];
            self.acquired.push(token);
        }
        let requests = known.take_requests();
        self.send(attempt, requests);
        Some(())
    }
}

impl Model for Deployment {
    type State = State;
    type Action = Action;

    fn init_states(&self) -> Vec<State> {
        vec![State {
            servers: self.last.map(|last| Server { last, hold: None }),
            attempts: [None, None],
            requests: [const { [const { Vec::new() }; 3] }; 2],
            replies: [[None; 3]; 2],
            acquired: Vec::new(),
            floors: [None, None],
            is_correct: true,
        }]
    }

    fn actions(&self, state: &State, actions: &mut Vec<Action>) {
        let idle = state.attempts.iter().position(Option::is_none);
        if let Some(attempt) = idle {
            actions.push(Action::Start(attempt));
        }
        for attempt in 0..2 {
            for server in 0..3 {
                if !state.requests[attempt][server].is_empty() {
                    actions.push(Action::Execute(attempt, server));
                }
                if state.replies[attempt][server].is_some() {
                    actions.push(Action::Deliver(attempt, server));
                }
            }
            if state.attempts[attempt].as_ref().is_some_and(|it| it.phase() == Phase::Acquiring) {
                actions.push(Action::TimeOut(attempt));
            }
        }
        actions.extend((0..3).filter(|&at| state.servers[at].hold.is_some()).map(Action::Expire));
    }

    fn next_state(&self, state: &State, action: Action) -> Option<State> {
        let mut next = state.clone();
        match action {
            Action::Start(attempt) => {
                let timing = Timing { ttl: TTL, timeout: Duration::ZERO };
                // Both attempts propose the same token.
                let mut started = Attempt::new(3, timing, Token(2), at(0));
                next.send(attempt, started.take_requests());
                next.attempts[attempt] = Some(started);
                next.floors[attempt] = next.acquired.iter().max().copied();
            }
            Action::Execute(attempt, server) => {
                let requests = &mut next.requests[attempt][server];
                let reply = next.servers[server].execute(attempt, requests.remove(0));
                next.replies[attempt][server] = requests.is_empty().then_some(reply);
            }
            Action::Deliver(attempt, server) => {
                let reply = next.replies[attempt][server].take()?;
                next.step(attempt, Event::Reply(server, reply))?;
            }
            Action::TimeOut(attempt) => next.step(attempt, Event::Timer)?,
            Action::Expire(server) => next.servers[server].hold = None,
        }
        Some(next)
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![
            Property::always("tokens are unique and rise", |_, state: &State| state.is_correct),
            Property::sometimes("both attempts succeed", |_, state: &State| {
                state.acquired.len() == 2
            }),
        ]
    }
}

#[test]
fn tokens_are_unique_and_rise_in_every_order_of_events() {
    // The test covers three cases: two servers grant the same token, all tokens differ, or one
    // server's clock is far ahead.
    for last in [[0, 1, 2], [2, 3, 4], [0, 3, 100]] {
        let checker = |states| Deployment { last }.checker().target_state_count(states);
        // Breadth-first search covers all short sequences of events, and random simulation covers
        // some long ones.
        checker(150_000).spawn_bfs().join().assert_no_discovery("tokens are unique and rise");
        checker(50_000).spawn_simulation(1, UniformChooser).join().assert_properties();
    }
}
