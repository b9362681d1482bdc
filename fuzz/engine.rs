//! Feeds one engine with all that the decoders accept, between requests and changes of its role.
//! Its state must stay consistent, its background work must end, and it must be able to read its
//! own files.
//!
//! Each step of the input is a kind, a length, and that many bytes. The low half of the kind
//! selects the action, and the high half a key or a time.

#![no_main]

#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../core/tests/failover/single.rs"]
mod single;
#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../core/tests/support"]
mod support {
    pub mod disk;
    pub mod request;
    pub mod server;
}

use redis_lock_core::{
    Answer, ClientId, Confirmations, Event, Memory, Message, Note, Now, Promotion, ProtocolEvent,
    Record, Settings,
};
use support::request::{Mix, Request};
use support::server::{Command, Server, all_of, progress};

const KEYS: [&str; 2] = ["a", "b"];

// `engine.dict` has these numbers too.
const PASS_TIME: u8 = 0;
const RESTART: u8 = 1;
const REPLICATE_QUEUE: u8 = 2;
const DELETE: u8 = 3;
const GRANT: u8 = 4;
const QUEUE: u8 = 5;
const MESSAGE: u8 = 6;
const SYNCHRONIZE: u8 = 7;
const CHANGE_ROLE: u8 = 8;
const ANSWER: u8 = 9;
const REPLICA_ONLINE: u8 = 10;
const REQUEST: u8 = 11;
const COMMIT: u8 = 12;
const LAG: u8 = 13;

#[derive(Clone, Copy, PartialEq)]
enum Role {
    Master,
    Replica,
}

/// An engine believes its master and its notes. The input can thus give a lock holds that no master
/// would have granted together, such as two with one token. Then only the audit of each step applies.
#[derive(Clone, Copy, PartialEq)]
enum Holds {
    Consistent,
    MayContradict,
}

struct World {
    server: Server,
    role: Role,
    holds: Holds,
    elapsed_ms: u64,
    steps: u64,
    /// The latest question. A fuzzer cannot guess it, so each answer gets it.
    question: u128,
    /// By how many steps each replica is behind.
    lags: [u64; 2],
}

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    let server = single::member(1);
    let mut world = World {
        server,
        role: Role::Replica,
        holds: Holds::Consistent,
        elapsed_ms: 0,
        steps: 0,
        question: 0,
        lags: [0; 2],
    };
    let mut input = input;
    while let [kind, length, rest @ ..] = input
        && let Some((bytes, rest)) = rest.split_at_checked(usize::from(*length))
    {
        world.steps += 1;
        let _ = world.step(*kind, bytes);
        if world.role == Role::Master {
            world.work();
        }
        world.check(&world.server);
        input = rest;
    }
    world.read_own_files();
});

impl World {
    fn now(&self) -> Now {
        single::at(self.elapsed_ms)
    }

    fn send(&mut self, event: Event<'_>) {
        self.server.step(self.now(), event);
    }

    fn check(&self, server: &Server) {
        if self.holds == Holds::Consistent {
            server.engine.check_invariants();
        }
    }

    /// Returns `None` if a decoder refuses the bytes.
    fn step(&mut self, kind: u8, bytes: &[u8]) -> Option<()> {
        let now = self.now();
        let choice = kind >> 4;
        let key = (0, KEYS[usize::from(choice % 2)].as_bytes().into());
        match (kind % 16, self.role) {
            (PASS_TIME, _) => self.elapsed_ms += 1 << (2 * choice),
            (RESTART, _) => {
                self.server = single::replica(&postcard::from_bytes(bytes).ok()?, 1);
                self.role = Role::Replica;
            }
            (REPLICATE_QUEUE, _) => {
                let settings = *self.server.engine.settings();
                self.send(Event::Configure(Settings { replicate_queue: true, ..settings }));
            }
            (DELETE, _) => drop(self.server.execute(now, Command::Del(key))),
            (GRANT, Role::Replica) => {
                Record::decode(bytes, now.boot)?;
                if self.server.keys.contains_key(&key) {
                    self.holds = Holds::MayContradict;
                }
                self.server.execute(now, Command::Grant(key, bytes.into()));
            }
            (QUEUE, Role::Replica) => self.send(Event::ApplyQueue(bytes)),
            (MESSAGE, Role::Replica) => {
                self.send(Event::Protocol(ProtocolEvent::Message(&Message::decode(bytes)?)));
            }
            (SYNCHRONIZE, Role::Replica) => {
                self.send(Event::Protocol(ProtocolEvent::Keep(1)));
                self.server.execute(now, Command::Flush(None));
                self.send(Event::Protocol(ProtocolEvent::NewLink));
            }
            (CHANGE_ROLE, Role::Replica) => {
                self.send(Event::Promoted(Promotion::default()));
                self.role = Role::Master;
            }
            (CHANGE_ROLE, Role::Master) => {
                self.send(Event::Demoted);
                self.role = Role::Replica;
            }
            (ANSWER, Role::Master) => {
                let answer = Answer { question: self.question, ..Answer::decode(bytes)? };
                self.send(Event::Protocol(ProtocolEvent::Answer(&answer)));
            }
            (REPLICA_ONLINE, Role::Master) => {
                self.send(Event::Protocol(ProtocolEvent::ReplicaOnline))
            }
            (REQUEST, Role::Master) => {
                let seed = bytes.iter().fold(0, |seed, byte| seed << 8 | u64::from(*byte));
                let random = &mut fastrand::Rng::with_seed(seed);
                let mix = Mix::usual(&KEYS, &["x", "y", "z"]);
                let client = ClientId::new(self.steps)?;
                self.server.send(now, &Request::draw(random, &mix, now, client, &[]));
            }
            (COMMIT, Role::Master) => {
                let needed = [Confirmations::One, Confirmations::Two][usize::from(choice % 2)];
                self.send(Event::Committed(ClientId::new(self.steps)?, needed));
            }
            (LAG, _) => self.lags = [choice % 4, choice / 4].map(u64::from),
            _ => {}
        }
        Some(())
    }

    /// Does the background work of a master with two replicas.
    fn work(&mut self) {
        let now = self.now();
        let replicas = self.lags.map(|lag| self.steps.saturating_sub(lag));
        self.send(Event::Report { offset: self.steps, replicas: &progress(&replicas) });
        let server = &mut self.server;
        for message in single::advance(server, now, u128::from(self.steps) << 64) {
            if let Message::Ask(question) = message {
                self.question = question;
            }
        }
        while single::take_note(server, now) {
            self.holds = Holds::MayContradict;
        }
        all_of(|| server.expire(now, 8));
        all_of(|| server.time_out(now, 8));
        all_of(|| server.grant_next(now));
        all_of(|| server.reclaim(now, 8));
    }

    fn read_own_files(&mut self) {
        let now = self.now();
        let mut copy = Server::default();
        for command in self.server.dump(now) {
            copy.execute(now, command);
        }
        self.check(&copy);
        self.send(Event::Protocol(ProtocolEvent::Keep(2)));
        let memory = self.server.engine.recovery().memory(now.boot);
        assert_eq!(Memory::decode(&memory.encode()).as_ref(), Some(&memory));
        assert!(memory.pages.iter().all(|page| Note::read(page, now.boot).is_some()));
    }
}
