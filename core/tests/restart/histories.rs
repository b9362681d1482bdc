//! Random requests, crashes, evictions and failures of the disk.
//!
//! For a longer run, set `HISTORIES=100000`. `SEED=7` runs one history, and prints its steps.

use super::holders::Holders;
use super::machine::Machine;
use crate::support::request::{Mix, Request};
use crate::support::server::{Command, Key, Seen, all_of};
use crate::support::{client_id, for_each_seed, variable};
use redis_lock_core::{
    ClientId, Effect, Event, FileEvent, FileState, Hold, HoldChange, LeaseFile, Millis, Reply,
    Settings, Stop, Token,
};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Debug;

const KEYS: [&str; 8] = ["a", "b", "c", "d", "e", "f", "g", "h"];
const STEPS: u32 = 600;

#[test]
fn no_crash_or_eviction_gives_a_second_holder() {
    let mut forgotten = 0;
    for_each_seed(
        "restart::histories::no_crash",
        0..variable("HISTORIES").unwrap_or(300),
        |seed| {
            let mut world = World::new(seed, Settings::default());
            for _ in 0..STEPS {
                world.act();
                world.machine.server.engine.check_invariants();
                assert!(!world.has_second_holder(), "{:#?}", world.holders);
                forgotten += world.machine.server.engine.forgotten();
            }
        },
    );
    assert!(forgotten > 0, "no hold was forgotten");
}

/// The control, which shows that the histories can find a second holder.
#[test]
fn most_histories_have_a_second_holder_with_the_opt_out() {
    let has_second_holder = |seed: &u64| {
        let mut world =
            World::new(*seed, Settings { allow_second_holder: true, ..Settings::default() });
        (0..STEPS).any(|_| {
            world.act();
            world.has_second_holder()
        })
    };
    let count = (0..40).filter(has_second_holder).count();
    assert!(count > 20, "only {count} of 40 histories have one");
}

type Grant = (Key, Token);

struct World {
    random: fastrand::Rng,
    is_verbose: bool,
    mix: Mix,
    machine: Machine,
    holders: Holders,
    waiting: BTreeMap<ClientId, Request>,
    last_client: u64,
    ended: BTreeSet<Grant>,
    /// The holds that have written since the snapshot.
    unsaved: BTreeSet<Grant>,
    largest: BTreeMap<Key, Token>,
}

impl World {
    fn new(seed: u64, settings: Settings) -> Self {
        let mut random = fastrand::Rng::with_seed(seed);
        // The longest leases get an fsync each, and the others raise the gap.
        let longest_ms = [200, 5_000, 60_000, 400_000][random.usize(..4)];
        let mix = Mix {
            databases: 2,
            raise: if random.bool() { 0.02 } else { 0.0 },
            ttl_ms: 1..=longest_ms,
            wait_ms: 1..=longest_ms,
            cooldown_ms: 1..=longest_ms,
            ..Mix::usual(&KEYS, &["ann", "ben", "cat", "dan", "eve"])
        };
        Self {
            machine: Machine::new(settings, random.u32(..3) == 0),
            random,
            is_verbose: variable("SEED").is_some(),
            mix,
            holders: Holders::default(),
            waiting: BTreeMap::new(),
            last_client: 0,
            ended: BTreeSet::new(),
            unsaved: BTreeSet::new(),
            largest: BTreeMap::new(),
        }
    }

    fn log(&self, what: &dyn Debug) {
        if self.is_verbose {
            eprintln!("{:?} {what:?}", self.machine.now);
        }
    }

    fn has_second_holder(&self) -> bool {
        self.holders.has_second_holder(self.machine.now)
    }

    fn file(&self) -> FileState {
        self.machine.server.engine.lease_file()
    }

    fn act(&mut self) {
        let longest_ms = *self.mix.ttl_ms.end();
        let most_ms = if self.random.u32(..50) == 0 { longest_ms } else { longest_ms / 100 };
        self.machine.pass(self.random.u64(..=most_ms));
        match self.random.u32(..200) {
            0..110 => self.request(),
            110..145 => self.work(),
            145..155 => self.write(),
            155..163 => self.save(),
            163..171 => self.evict(),
            171..174 => self.change_keyspace(),
            174..184 => self.machine.server.disk.write_back(&mut self.random),
            184..190 if self.file() == FileState::On => self.request_that_fails(),
            _ => {
                let stop = [Stop::Exit, Stop::Crash, Stop::Crash, Stop::MachineCrash];
                let stop = stop[self.random.usize(..stop.len())];
                self.restart(stop);
            }
        }
    }

    fn send(&mut self) -> (Request, Reply, Vec<Seen>) {
        self.last_client += 1;
        let (now, client) = (self.machine.now, client_id(self.last_client));
        let request =
            Request::draw(&mut self.random, &self.mix, now, client, &self.holders.targets());
        let (reply, effects) = self.machine.server.send(now, &request);
        self.log(&(&request, &reply, &effects));
        (request, reply, effects)
    }

    fn request(&mut self) {
        let (request, reply, effects) = self.send();
        self.hear(request, &reply, &effects);
    }

    /// The disk fails in the middle of a step, or the process dies there.
    fn request_that_fails(&mut self) {
        let mark = self.machine.server.disk.cached[LeaseFile::FAILURE_BYTE];
        let most = if self.random.bool() { 12 } else { 150 };
        self.machine.server.disk.budget = Some(self.random.u32(..most));
        let (request, reply, effects) = self.send();
        self.machine.server.disk.budget = None;
        if self.random.bool() {
            return self.hear(request, &reply, &effects);
        }
        // A process that dies leaves no mark.
        self.machine.server.disk.cached[LeaseFile::FAILURE_BYTE] = mark;
        self.holders.hear(self.machine.now, &request, None);
        self.restart(Stop::Crash);
    }

    fn hear(&mut self, request: Request, reply: &Reply, effects: &[Seen]) {
        self.holders.hear(self.machine.now, &request, Some(reply));
        if let (Reply::Waiting, Some(client)) = (reply, request.client) {
            self.waiting.insert(client, request);
        }
        self.see(effects);
    }

    fn see(&mut self, effects: &[Seen]) {
        let is_stored = self.file() == FileState::On;
        for (key, effect) in effects {
            match (key.clone(), effect) {
                (_, Effect::Reply { client, reply }) => {
                    let request = self.waiting.remove(client).expect("it waits");
                    self.holders.hear(self.machine.now, &request, Some(reply));
                    self.machine.inform(Event::Buffered(*client));
                    self.machine.inform(Event::Written(Some(*client)));
                }
                (Some(key), Effect::Ended { token, .. }) => {
                    self.ended.insert((key, *token));
                }
                (Some(key), Effect::Hold { token, change: HoldChange::Granted { .. }, .. })
                    if is_stored =>
                {
                    self.ended.remove(&(key.clone(), *token));
                    assert!(self.largest.insert(key, *token) < Some(*token), "tokens-rise");
                }
                _ => {}
            }
        }
    }

    fn work(&mut self) {
        let Machine { server, now, .. } = &mut self.machine;
        server.turn(*now);
        let mut effects = all_of(|| server.time_out(*now, 8));
        effects.extend(all_of(|| server.expire(*now, 8)));
        effects.extend(all_of(|| server.grant_next(*now)));
        all_of(|| server.reclaim(*now, 8));
        self.log(&("background", &effects));
        self.see(&effects);
        self.machine.inform(Event::File(FileEvent::Review));
        if self.file() == FileState::Missing {
            self.machine.create_lease_file(false);
        }
    }

    fn write(&mut self) {
        let Some((key, token)) = self.random.choice(self.live_holds()) else { return };
        self.log(&("write", &key, token));
        if self.file() == FileState::On {
            let at = self.machine.server.at(key.0, &key.1);
            self.machine.inform(Event::File(FileEvent::Write(at, token)));
        }
        self.unsaved.insert((key, token));
    }

    fn save(&mut self) {
        self.log(&"save");
        self.machine.save();
        self.unsaved.clear();
    }

    fn existing_key(&mut self) -> Option<Key> {
        self.random.choice(self.machine.server.keys.keys()).cloned()
    }

    fn evict(&mut self) {
        let Some(key) = self.existing_key() else { return };
        self.log(&("evict", &key));
        let effects = self.machine.server.evict(self.machine.now, &key);
        self.see(&effects);
    }

    fn change_keyspace(&mut self) {
        let Some(key) = self.existing_key() else { return };
        let engine = &self.machine.server.engine;
        let has_waiters = engine.waiting_connections() + engine.kept_positions() > 0;
        let command = match self.random.u32(..3) {
            0 => {
                self.holders.free(|it| it.0 == key.0);
                Command::Flush(Some(key.0))
            }
            // Waiters stay in their database, and a missing file cannot follow the holders.
            1 if !has_waiters && self.file() == FileState::On => {
                self.holders.swap_databases();
                self.largest.clear();
                self.ended.clear();
                Command::Swap(0, 1)
            }
            _ => {
                self.holders.free(|it| *it == key);
                Command::Del(key)
            }
        };
        self.log(&command);
        let is_swap = matches!(command, Command::Swap(..));
        let effects = self.machine.server.execute(self.machine.now, command);
        self.see(&effects);
        if is_swap {
            self.save();
        }
        self.machine.server.turn(self.machine.now);
    }

    /// Returns the holds that LOCK.INFO shows.
    fn holds(&self) -> Vec<(Key, Hold)> {
        let Machine { server, now, .. } = &self.machine;
        let of_key = |(db, key): (u32, &'static str)| {
            let info =
                server.engine.info(now.boot, &server.at(db, key.as_bytes()), None, usize::MAX);
            info.held_by.into_iter().map(move |hold| ((db, key.as_bytes().into()), hold))
        };
        (0..2).flat_map(|db| KEYS.map(|key| (db, key))).flat_map(of_key).collect()
    }

    fn live_holds(&self) -> BTreeSet<Grant> {
        let live = self.holds().into_iter().filter(|(_, it)| it.is_live(self.machine.now.boot));
        live.map(|(key, hold)| (key, hold.token)).collect()
    }

    /// Returns all holds, also those that have expired unnoticed, whose lease a file can bring back.
    fn known_holds(&self) -> BTreeSet<Grant> {
        let server = &self.machine.server;
        let stored =
            server.keys.iter().filter_map(|(key, id)| Some((key, server.engine.lock(*id)?)));
        let stored =
            stored.flat_map(|(key, lock)| lock.holds.iter().map(|it| (key.clone(), it.token)));
        stored.chain(self.holds().into_iter().map(|(key, hold)| (key, hold.token))).collect()
    }

    fn restart(&mut self, stop: Stop) {
        let is_saved = self.random.u32(..3) == 0;
        if is_saved {
            self.save();
        }
        self.log(&stop);
        let is_exact = self.file() == FileState::On && stop != Stop::MachineCrash;
        let was_waiting = self.machine.server.engine.quarantine(self.machine.now).is_some();
        let (live_before, known_before) = (self.live_holds(), self.known_holds());
        self.machine.stop(stop, self.random.usize(..4));
        if stop == Stop::Exit && self.random.bool() {
            self.machine.reboot();
        }
        self.machine.start();
        self.waiting.clear();
        if self.machine.settings.allow_second_holder {
            return;
        }
        let live = self.live_holds();
        assert!(live.is_disjoint(&self.ended), "a hold has come back: {live:?}");
        assert!(self.machine.has_aof || live.is_disjoint(&self.unsaved), "lost writes: {live:?}");
        self.unsaved.clear();
        let wait = self.machine.server.engine.quarantine(self.machine.now);
        if is_exact {
            assert!(was_waiting || wait.is_none(), "a needless wait: {wait:?}");
            assert!(!is_saved || live.is_superset(&live_before), "a saved hold is lost: {live:?}");
        } else if self.mix.raise > 0.0 {
            self.largest.clear();
        }
        if is_exact && stop == Stop::Crash {
            let mut closed = self.holds().into_iter().map(|(key, hold)| (key, hold.token));
            let needless = closed.find(|it| self.ended.contains(it) && !known_before.contains(it));
            assert_eq!(needless, None, "a hold that has ended closes its key");
        }
        if *self.mix.ttl_ms.end() <= 5_000 {
            assert!(wait.is_none_or(|it| it.left <= Millis::new(20_000)), "too long: {wait:?}");
        }
    }
}
