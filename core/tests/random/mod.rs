//! Runs random sequences of commands and failures. After every step, the test checks the guarantees
//! in docs/GUARANTEES.md. The test also compares the master with its replica, and with the
//! reference model in `support/naive`.
//!
//! For a longer run, set `STEPS=10000000` and `HISTORIES=1000000`, and use a release build.
//! `SEED=7` runs one history, and prints its steps.

mod checks;
mod connections;
mod next;
mod requests;
mod servers;

use crate::support::naive::{self, Naive};
use crate::support::request::Mix;
use crate::support::server::{Command, Key, Seen, Server, all_of};
use crate::support::{client_id, for_each_seed, variable};
use redis_lock_core::{
    BootTime, Cause, ClientId, Effect, Event, Hold, HoldChange, Millis, Now, Reply, Settings,
    Unavailable, WallTime,
};
use std::collections::BTreeMap;

const KEYS: [&[u8]; 3] = [b"a", b"b", b"c"];
const OWNERS: [&str; 6] = ["ann", "ben", "cat", "dan", "eve", "flo"];
const STEPS_PER_HISTORY: u64 = 2_000;
const WALL_START_MS: u64 = 1_800_000_000_000;

#[test]
fn random_histories_keep_all_promises() {
    let histories = variable("STEPS").unwrap_or(300_000) / STEPS_PER_HISTORY;
    for_each_seed("random_histories", 0..histories, |seed| {
        let mut world = World::new(seed, requests::mix());
        while world.steps < STEPS_PER_HISTORY {
            world.steps += 1;
            world.act();
            world.check();
        }
    });
}

/// Runs short sequences of commands in which most owners wait, so deadlocks are frequent.
/// The naive model checks each `DEADLOCK` error.
#[test]
fn a_deadlock_is_reported_only_if_there_is_one() {
    const STEPS: u64 = 40;
    let histories = variable("HISTORIES").unwrap_or(2_000);
    let mut deadlocks = 0;
    for_each_seed("random::a_deadlock", 0..histories, |seed| {
        let mut world = World::new(seed, Mix { acquire: 0.8, ..requests::mix() });
        world.apply_settings(Settings::default());
        for _ in 0..STEPS {
            match world.random.u32(..11) {
                0 => world.work(),
                _ => world.request(),
            }
        }
        deadlocks += world.deadlocks;
    });
    if variable("SEED").is_none() {
        println!("{histories} histories of {STEPS} steps, {deadlocks} deadlocks");
        assert!(deadlocks > histories / 10, "there were only {deadlocks} deadlocks");
    }
}

/// A master, its replica, their clients, and the expected state.
struct World {
    random: fastrand::Rng,
    mix: Mix,
    steps: u64,
    is_verbose: bool,
    now: Now,
    master: Server,
    replica: Server,
    naive: Naive,
    clients: Vec<Client>,
    last_client: u64,
    settings: Settings,
    quarantine_until: Option<BootTime>,
    /// The waiters that the replica is expected to know.
    copies: Vec<naive::Waiter>,
    /// The time at which the replica lost its connection to the master.
    cut_off: Option<BootTime>,
    /// Whether the engine can miss deadlocks. After SWAPDB, a restart or a failover, the engine
    /// does not know which lock each wait queue belongs to until the next `Event::GrantNext`.
    has_swapped: bool,
    /// The number of `DEADLOCK` errors.
    deadlocks: u64,
    /// The longest replication delay since the last full synchronization.
    lag: Millis,
    /// The replication offset that the replica has reached. The offset of the master is `steps`.
    received: u64,
    next: next::Messages,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum State {
    Idle,
    Waits,
    /// The engine has ended a wait with a token, which the client has not received yet.
    IsUndelivered,
    /// The server has added that token to the output buffer.
    IsBuffered,
}

#[derive(Clone, Copy)]
struct Client {
    id: ClientId,
    state: State,
}

impl World {
    fn new(seed: u64, mix: Mix) -> Self {
        let boot = BootTime::from_ns(5_000_000_000);
        let mut world = Self {
            random: fastrand::Rng::with_seed(seed),
            mix,
            steps: 0,
            is_verbose: variable("SEED").is_some(),
            now: Now { boot, wall: WallTime::from_unix_ms(WALL_START_MS) },
            master: Server::default(),
            replica: Server::default(),
            naive: Naive::default(),
            clients: Vec::new(),
            last_client: 0,
            settings: Settings::default(),
            quarantine_until: None,
            copies: Vec::new(),
            cut_off: None,
            has_swapped: false,
            deadlocks: 0,
            lag: Millis::ZERO,
            received: 0,
            next: next::Messages::default(),
        };
        world.new_clients();
        world.master.start(world.now);
        world.master.create_lease_file(world.now, None, true);
        world.configure();
        world
    }

    fn new_clients(&mut self) {
        self.clients.clear();
        for _ in 0..8 {
            let client = self.new_client();
            self.clients.push(client);
        }
    }

    fn new_client(&mut self) -> Client {
        self.last_client += 1;
        Client { id: client_id(self.last_client), state: State::Idle }
    }

    fn log(&self, what: &dyn std::fmt::Debug) {
        if self.is_verbose {
            eprintln!("{} {:?} {what:?}", self.steps, self.now.boot);
        }
    }

    fn act(&mut self) {
        self.pass_time();
        match self.random.u32(0..1_235) {
            1_000..1_120 => self.report(),
            1_120..1_155 => self.ask_replicas(),
            1_155..1_160 => self.replica_comes_online(),
            1_200..1_205 => self.replica_leaves(),
            1_205.. if !self.master.is_paused => self.commit(),
            1_205.. => self.time_out(),
            1_160..1_170 => self.end_wait(),
            1_170..1_175 => self.master.is_paused = true,
            1_175..1_200 => self.master.is_paused = false,
            // A pause holds up all writes, but no time-outs, reports or disconnects.
            0..800 | 910..950 if self.master.is_paused => self.time_out(),
            0..580 => self.request(),
            580..795 => self.work(),
            795..800 => self.change_stats(),
            800..820 => self.time_out(),
            820..870 => self.close_client(),
            870..910 => self.send_reply(),
            910..940 => self.change_keyspace(),
            940..950 => self.make_unavailable(),
            950..960 => self.set_quarantine(),
            960..970 => self.configure(),
            970..980 => self.cut_or_mend_link(),
            980..985 => self.fail_over(),
            985..990 => self.restart(),
            _ => self.sync_replica(),
        }
    }

    fn pass_time(&mut self) {
        let ns = match self.random.u32(0..1_000) {
            0..500 => 0,
            500..800 => self.random.u64(0..5_000_000),
            // Advances the clock to the exact time of a deadline.
            800..950 => {
                let engine = &self.master.engine;
                let next = [engine.next_lease_timer(), engine.next_wait_timer()];
                let next = next.into_iter().flatten().map(BootTime::as_ns);
                next.map(|next| next.saturating_sub(self.now.boot.as_ns())).max().unwrap_or(0)
            }
            950..970 => self.naive.quarantine.map_or(0, |it| it.left.get() * 1_000_000),
            970..997 => self.random.u64(0..50_000_000),
            _ => self.random.u64(0..4_000_000_000),
        };
        self.now.boot = BootTime::from_ns(self.now.boot.as_ns() + ns);
        let mut wall = self.now.wall.as_unix_ms() + ns / 1_000_000;
        if self.random.u32(0..500) == 0 {
            wall = wall + self.random.u64(0..60_000) - self.random.u64(0..60_000);
        }
        self.now.wall = WallTime::from_unix_ms(wall);
    }

    fn time(&mut self) -> Millis {
        let longest = if self.random.u32(0..10) == 0 { 10_000 } else { 40 };
        Millis::new(self.random.u64(1..=longest))
    }

    fn sometimes<T>(&mut self, one_in: u32, value: impl FnOnce(&mut Self) -> T) -> Option<T> {
        (self.random.u32(0..one_in) == 0).then(|| value(self))
    }

    /// Updates the reference model to the current time, before the test compares the model with the
    /// engine.
    fn prepare(&mut self, effects: &[Seen]) {
        self.naive.now = self.now.boot;
        self.naive.wall = self.now.wall;
        self.naive.stall_until = self.stall_until();
        let naive = &mut self.naive;
        let is_start = naive.old_master_until.is_none() && self.settings.timed_quarantine;
        let cause = if is_start { Cause::Start } else { Cause::Promotion };
        let timed = naive
            .lasting(cause, self.quarantine_until)
            .max(naive.lasting(Cause::Stall, naive.stall_until));
        naive.quarantine =
            timed.max(naive.lasting(Cause::Doubt(naive.doubt_reason), Some(naive.doubt.1)));
        naive.quarantine_of_tries = timed.max(naive.long_doubt());
        self.naive.settings = self.settings;
        self.naive.finds_deadlocks = self.settings.deadlock_check && !self.has_swapped;
        self.naive.settle();
        assert!(
            self.naive.granted.is_empty(),
            "granted against the rules: {:?}",
            self.naive.granted
        );
        for (key, effect) in effects {
            if let Effect::Hold {
                token,
                change: HoldChange::Granted { .. } | HoldChange::NewMode,
                ..
            } = effect
            {
                self.naive.granted.push((key.clone().expect("a key is named"), *token));
            }
        }
    }

    fn stall_until(&self) -> Option<BootTime> {
        let end =
            self.master.stall_end(self.now.boot).filter(|_| self.settings.has_timed_quarantine());
        end.map(|end| end.after(Millis::new(2_000)))
    }

    /// Compares the engine's replies to waiting connections with the expected replies.
    fn compare(&mut self, effects: &[Seen]) {
        self.next.check_effects(&self.naive.waiters, effects);
        let mut granted: Vec<(ClientId, Reply)> = effects
            .iter()
            .filter_map(|(_, effect)| match effect {
                Effect::Reply { client, reply } => Some((*client, reply.clone())),
                _ => None,
            })
            .collect();
        let mut expected = std::mem::take(&mut self.naive.replies);
        granted.sort_by_key(|it| it.0);
        expected.sort_by_key(|it| it.0);
        assert_eq!(granted, expected, "the replies to waiters (left: engine, right: rules)");
        for (client, reply) in granted {
            let client = self.clients.iter_mut().find(|it| it.id == client).expect("it is known");
            assert_eq!(client.state, State::Waits, "a connection that does not wait got a reply");
            let is_granted = matches!(reply, Reply::Token(_));
            client.state = if is_granted { State::IsUndelivered } else { State::Idle };
        }
    }

    /// Runs the background work of a server that accepts writes: ends expired leases and grants
    /// free locks.
    fn work(&mut self) {
        let now = self.now;
        let max = self.random.usize(1..4);
        let mut all = all_of(|| self.master.expire(now, max));
        all.extend(all_of(|| self.master.grant_next(now)));
        self.after_work(&all);
        self.has_swapped &= self.naive.quarantine.is_some();
        self.time_out();
        // When a request for an exclusive lock times out, the shared requests behind it may be able
        // to join the current holders.
        let mut all = all_of(|| self.master.expire(now, max));
        all.extend(all_of(|| self.master.grant_next(now)));
        self.after_work(&all);
        all_of(|| self.master.reclaim(now, max as u32));
        if self.naive.quarantine.is_none() {
            self.next.check_all_told(&self.naive.waiters);
        }
        self.master.turn(now);
        self.replica.turn(now);
        for (key, id) in &self.master.keys {
            let lock = self.master.engine.lock(*id);
            let is_held = |it: &Hold| now.boot < it.locked_until();
            assert!(lock.is_none_or(|it| it.holds.iter().all(is_held)), "nothing-left: {key:?}");
        }
    }

    fn after_work(&mut self, effects: &[Seen]) {
        self.log(&("background", effects));
        self.prepare(effects);
        self.naive.work();
        self.compare(effects);
    }

    /// Ends the waits that have timed out. Waits time out even while the server rejects writes.
    fn time_out(&mut self) {
        self.prepare(&[]);
        let now = self.now;
        let all = all_of(|| self.master.time_out(now, 2));
        self.log(&("time out", &all));
        self.naive.retire();
        let mut replies = BTreeMap::new();
        for waiter in 0..self.naive.waiters.len() {
            let clients = self.naive.waiters[waiter].connections.iter().map(|it| it.client);
            replies.extend(clients.map(|client| (client, self.naive.timeout_reply(waiter))));
        }
        let ended = self.naive.overdue();
        let gone = self.naive.time_out(self.master.is_paused);
        for &client in &gone {
            self.naive.replies.push((client, replies[&client].clone()));
        }
        // The reply tells whether the lock was free and the waiter was next in the queue. If several
        // waits time out at once, their replies depend on the order in which the engine ends them.
        // The reference model cannot predict that order, so the test copies the engine's replies.
        if ended > 1 || (self.has_swapped && !gone.is_empty()) {
            self.naive.replies = all
                .iter()
                .filter_map(|(_, effect)| match effect {
                    Effect::Reply { client, reply } if gone.contains(client) => {
                        Some((*client, reply.clone()))
                    }
                    _ => None,
                })
                .collect();
            assert_eq!(self.naive.replies.len(), gone.len(), "some waits did not end");
        }
        self.naive.refuse_unconfirmed();
        self.compare(&all);
    }

    fn key(&mut self) -> Key {
        (self.random.u32(0..2), KEYS[self.random.usize(0..KEYS.len())].into())
    }

    fn change_keyspace(&mut self) {
        let key = self.key();
        let to = self.key();
        self.prepare(&[]);
        let holds = &mut self.naive.holds;
        let command = match self.random.u32(0..10) {
            0..5 => {
                holds.retain(|hold| hold.key != key);
                Command::Del(key)
            }
            5..7 if key != to && self.master.keys.contains_key(&key) => {
                holds.retain(|hold| hold.key != key && hold.key != to);
                Command::Rename(key, to)
            }
            7 => {
                holds.retain(|hold| hold.key.0 != key.0);
                Command::Flush(Some(key.0))
            }
            8 => {
                holds.clear();
                Command::Flush(None)
            }
            _ => {
                holds.iter_mut().for_each(|hold| hold.key.0 = 1 - hold.key.0);
                let tokens = std::mem::take(&mut self.naive.largest).into_iter();
                self.naive.largest = tokens.map(|((db, key), it)| ((1 - db, key), it)).collect();
                self.has_swapped = true;
                Command::Swap(0, 1)
            }
        };
        self.log(&command);
        let effects = self.master.execute(self.now, command);
        self.compare(&effects);
    }

    fn make_unavailable(&mut self) {
        let key = self.key();
        let reason = self.random.choice([Unavailable::WrongType, Unavailable::Moved]);
        let reason = reason.expect("there is a choice");
        let event = Event::KeyUnavailable { db: key.0, key: &key.1, reason };
        let (_, effects) = self.master.step(self.now, event);
        self.log(&(event, &effects));
        self.prepare(&effects);
        self.naive.make_unavailable(&key, reason);
        self.compare(&effects);
    }
}
