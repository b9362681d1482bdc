//! Seeded clients take locks in all ways, and write down what they see. One of them acts in each
//! millisecond, so their times are exact. `SEED=7` repeats one run.

use super::records::{Held, Present, Record};
use crate::support::request::{Action, Mix, Request, Target};
use crate::support::server::{Seen, Server, all_of};
use crate::support::{at, client_id, for_each_seed};
use redis_lock_core::{Effect, Event, Now, Reply, Stats, Token, Wait};
use std::collections::BTreeMap;

/// The keys, and their families.
const KEYS: [(&str, &str); 5] = [
    ("order:{1}:pay", "order:*:pay"),
    ("order:{2}:pay", "order:*:pay"),
    ("seat:1", "seat:*"),
    ("seat:2", "seat:*"),
    ("report", "report"),
];
const CLIENTS: usize = 12;

#[derive(Clone, Copy, Debug)]
enum State {
    Idle,
    Blocked,
    /// The client has a position in the queue until this time. A silent client never repeats its request.
    Queued {
        until: u64,
        is_silent: bool,
    },
    /// The server has handed the lock to a silent client, until this time.
    Unclaimed {
        until: u64,
    },
    Holding {
        until: u64,
        token: Token,
        /// Whether the client has chosen this end with EXACT. No ttl here reaches a second.
        is_done: bool,
    },
}

#[derive(Clone, Debug)]
struct Client {
    state: State,
    /// The time at which the present wait or hold began.
    since: u64,
    /// The ACQUIRE with which the present wait or hold began.
    request: Request,
}

impl Client {
    /// Returns the keys of the client, and their families.
    fn keys(&self) -> impl Iterator<Item = (&'static str, &'static str)> {
        let is_own = |key: &str| self.request.keys.iter().any(|own| **own == *key.as_bytes());
        KEYS.into_iter().filter(move |(key, _)| is_own(key))
    }
}

struct World {
    server: Server,
    random: fastrand::Rng,
    /// The requests of clients without a lock, and the requests of holders.
    first_requests: Mix,
    later_requests: Mix,
    ms: u64,
    clients: Vec<Client>,
    records: BTreeMap<&'static str, Record>,
}

impl World {
    fn new(seed: u64) -> Self {
        let mix = Mix {
            several_keys: 0.2,
            exclusive: 0.33,
            block: 0.33,
            queue: 0.33,
            ttl_ms: 80..=200,
            wait_ms: 1..=160,
            cooldown_ms: 20..=20,
            ..Mix::usual(&KEYS.map(|(key, _)| key), &["anybody"])
        };
        let request = Request::new(&[""], "", Action::RELEASE);
        let mut server = Server::default();
        server.start(at(0));
        Self {
            server,
            random: fastrand::Rng::with_seed(seed),
            first_requests: Mix { acquire: 1.0, ..mix.clone() },
            later_requests: Mix { acquire: 0.0, ..mix },
            ms: 0,
            clients: vec![Client { state: State::Idle, since: 0, request }; CLIENTS],
            records: BTreeMap::new(),
        }
    }

    fn now(&self) -> Now {
        at(self.ms)
    }

    /// Writes something down for each key of a client.
    fn write(&mut self, who: usize, write: impl Fn(&mut Record, &'static str)) {
        for (key, family) in self.clients[who].keys() {
            write(self.records.entry(family).or_default(), key);
        }
    }

    /// Sends a request for the keys of a client. Returns the reply, and the effects for other clients.
    fn send(&mut self, who: usize, action: Action) -> (Reply, Vec<Seen>) {
        let has_notify = matches!(action, Action::Acquire { wait: Wait::Queue { .. }, .. });
        let notify = has_notify.then(|| b"news"[..].into());
        let request = Request { action, notify, ..self.clients[who].request.clone() };
        self.server.send(self.now(), &request)
    }

    /// Sends the ACQUIRE of a client, for the first time or again.
    fn acquire(&mut self, who: usize) -> (Reply, Vec<Seen>) {
        let request = &self.clients[who].request;
        let action = request.action;
        if let Wait::Queue { keep } = request.wait() {
            self.clients[who].state =
                State::Queued { until: self.ms + keep.get(), is_silent: false };
        }
        self.send(who, action)
    }

    fn begin_hold(&mut self, who: usize, token: Token) {
        self.write(who, |record, _| record.grants += 1);
        let client = &mut self.clients[who];
        client.since = self.ms;
        let ttl = client.request.reliance().ttl.expect("ACQUIRE gives a lease");
        client.state = State::Holding { until: self.ms + ttl.get(), token, is_done: false };
    }

    fn end_hold(&mut self, who: usize) {
        let owner = self.clients[who].request.owner.clone();
        let ms = self.ms - self.clients[who].since;
        self.write(who, |record, key| record.holds.push(Held { ms, key, owner: owner.clone() }));
        self.clients[who].state = State::Idle;
    }

    fn end_wait(&mut self, who: usize) {
        let ms = self.ms - self.clients[who].since;
        self.write(who, |record, _| record.waits.push(ms));
    }

    fn win_wait(&mut self, who: usize, token: Token) {
        self.end_wait(who);
        self.write(who, |record, _| record.waited += 1);
        self.begin_hold(who, token);
    }

    fn give_up(&mut self, who: usize) {
        self.write(who, |record, _| record.gave_up += 1);
        self.clients[who].state = State::Idle;
    }

    fn begin_request(&mut self, who: usize) -> Vec<Seen> {
        let client = client_id(who as u64 + 1);
        let mut request =
            Request::draw(&mut self.random, &self.first_requests, at(self.ms), client, &[]);
        request.owner = format!("owner-{}", self.ms).as_bytes().into();
        // A grant that is not collected lasts as long as the queue position, so the position must
        // not outlast the requested lease.
        if let Action::Acquire { spec, wait: Wait::Queue { keep }, .. } = &mut request.action {
            *keep = spec.ttl.min(*keep);
        }
        let wait = request.wait();
        self.clients[who] = Client { state: State::Idle, since: self.ms, request };
        let (reply, effects) = self.acquire(who);
        match reply {
            Reply::Token(token) => self.begin_hold(who, token),
            Reply::Waiting => self.clients[who].state = State::Blocked,
            Reply::Nil if wait == Wait::No => self.give_up(who),
            Reply::Nil => {}
            other => panic!("{other:?}"),
        }
        effects
    }

    fn act_in_queue(&mut self, who: usize, until: u64) -> Vec<Seen> {
        match (self.random.u32(..12), self.clients[who].request.action) {
            (0, _) => {
                self.end_wait(who);
                self.give_up(who);
                self.send(who, Action::RELEASE).1
            }
            (1, _) => {
                self.clients[who].state = State::Queued { until, is_silent: true };
                Vec::new()
            }
            // A request that does not wait leaves the queue position unchanged.
            (2, Action::Acquire { spec, .. }) => self.send(who, Action::acquire(spec, Wait::No)).1,
            _ => self.acquire(who).1,
        }
    }

    fn act_as_holder(
        &mut self,
        who: usize,
        mut until: u64,
        mut token: Token,
        mut is_done: bool,
    ) -> Vec<Seen> {
        let Request { db, keys, owner, .. } = self.clients[who].request.clone();
        let own = [Target { db, keys, owner, token: Some(token) }];
        let client = client_id(who as u64 + 1);
        let request =
            Request::draw(&mut self.random, &self.later_requests, at(self.ms), client, &own);
        // A request for only some of the keys would divide the hold.
        if request.keys != own[0].keys || self.random.bool() {
            return Vec::new();
        }
        let (reply, effects) = self.send(who, request.action);
        if request.is_release() {
            self.end_hold(who);
            return effects;
        }
        let reliance = request.reliance();
        if let Some(limit) = reliance.limit {
            until = until.min(self.ms + limit.get());
        }
        if let Some(ttl) = reliance.ttl {
            until = until.max(self.ms + ttl.get());
            is_done = reliance.limit.is_some();
            self.write(who, |record, _| record.extensions += 1);
        }
        if let Reply::Token(new_token) = reply {
            token = new_token;
        }
        self.clients[who].state = State::Holding { until, token, is_done };
        effects
    }

    /// Passes replies and messages on to the waiters.
    fn deliver(&mut self, effects: Vec<Seen>) {
        for (_, effect) in effects {
            match effect {
                Effect::Reply { client, reply } => {
                    let who = client.get() as usize - 1;
                    if let Reply::Token(token) = reply {
                        self.server.step(self.now(), Event::Buffered(client));
                        self.server.step(self.now(), Event::Written(None));
                        self.win_wait(who, token);
                    } else {
                        self.end_wait(who);
                        self.give_up(who);
                    }
                }
                Effect::Publish { message: owner, .. } => {
                    let is_named = |client: &Client| *client.request.owner == *owner;
                    self.hear_of_grant(self.clients.iter().position(is_named).expect("a client"));
                }
                _ => {}
            }
        }
    }

    fn hear_of_grant(&mut self, who: usize) {
        if let State::Queued { until, is_silent: true } = self.clients[who].state {
            self.end_wait(who);
            self.clients[who].state = State::Unclaimed { until };
            return;
        }
        let (Reply::Token(token), effects) = self.acquire(who) else { panic!("no token") };
        self.win_wait(who, token);
        self.deliver(effects);
    }

    /// Lets each client notice that its lease or its position has expired.
    fn look_at_clocks(&mut self) {
        for who in 0..CLIENTS {
            match self.clients[who].state {
                State::Holding { until, is_done, .. } if until == self.ms => {
                    self.write(who, |record, _| record.expired += u64::from(!is_done));
                    self.end_hold(who);
                }
                State::Queued { until, .. } if until == self.ms => {
                    self.end_wait(who);
                    self.give_up(who);
                }
                State::Unclaimed { until } if until == self.ms => self.give_up(who),
                _ => {}
            }
        }
    }

    fn work_in_background(&mut self) {
        let now = self.now();
        let server = &mut self.server;
        let effects = all_of(|| {
            let ended = server.time_out(now, 64).or_else(|| server.expire(now, 64));
            ended.or_else(|| server.grant_next(now))
        });
        self.deliver(effects);
    }

    fn tick(&mut self) {
        self.ms += 1;
        self.look_at_clocks();
        self.work_in_background();
        let who = self.random.usize(..CLIENTS);
        let effects = match self.clients[who].state {
            State::Idle => self.begin_request(who),
            State::Queued { until, is_silent: false } => self.act_in_queue(who, until),
            State::Holding { until, token, is_done } => {
                self.act_as_holder(who, until, token, is_done)
            }
            _ => Vec::new(),
        };
        self.deliver(effects);
        self.work_in_background();
    }

    fn present(&self, family: &str) -> Present {
        let mut present = Present::default();
        for client in &self.clients {
            let ms = self.ms - client.since;
            for (key, _) in client.keys().filter(|(_, name)| *name == family) {
                match client.state {
                    State::Idle => {}
                    State::Blocked | State::Queued { .. } => present.waits.push(ms),
                    State::Unclaimed { .. } => present.unclaimed += 1,
                    State::Holding { .. } => {
                        present.holds.push(Held { ms, key, owner: client.request.owner.clone() });
                    }
                }
            }
        }
        present
    }

    fn compare(&mut self) {
        self.server.step(self.now(), Event::Stats(Stats::Inspect { max: 1_000 }));
        self.server.engine.check_invariants();
        let rows = self.server.engine.families(self.now().boot);
        assert!(rows.is_sorted_by_key(|row| std::cmp::Reverse(row.wait_sum_us)));
        assert_eq!(rows.len(), self.records.len());
        for (family, record) in &self.records {
            let row = rows.iter().find(|row| row.name == family.as_bytes()).expect("a row");
            record.assert_agrees(&self.present(family), row);
        }
    }
}

#[test]
fn all_columns_agree_with_the_records_of_the_clients() {
    for_each_seed("stats::clients", 0..20, |seed| {
        let mut world = World::new(seed);
        for _ in 0..10 {
            (0..1_000).for_each(|_| world.tick());
            world.compare();
        }
        let happened =
            |count: fn(&Record) -> u64| world.records.values().any(|record| count(record) > 0);
        assert!(happened(|record| record.waited) && happened(|record| record.gave_up));
        assert!(happened(|record| record.expired) && happened(|record| record.extensions));
    });
}
