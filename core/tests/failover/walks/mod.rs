//! Random failures of three whole engines, with all kinds of requests.
//!
//! After each step, no owners count on holds that exclude each other, each engine is consistent,
//! and a replica that has caught up has the holds of its master. At the end, the group must grant
//! again. `SEED=n` runs one walk and prints its steps.

mod clients;
mod group;
mod requests;

use clients::OWNERS;
use group::{Group, Link, Restart};
use redis_lock_core::{MAX_PAGE, Millis, longest_lease};
use std::ops::Range;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;

const STEPS: usize = 400;
/// How soon a calm group must grant, apart from the pause after a question that got no answer.
const SOON_MS: u64 = 1_500;

/// A call that a control leaves out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flaw {
    KeepsNoNotes,
    HasNoGap,
    IgnoresJoins,
}

/// What stays the same in a walk.
struct Plan {
    flaw: Option<Flaw>,
    is_verbose: bool,
    max_ttl: Millis,
    ttls: [Millis; OWNERS],
    replicate_queue: bool,
    /// The names of the keys, which differ in their first bytes.
    keys: Rc<[Vec<u8>]>,
    /// One in this number of chances for a failure is taken.
    calm: u32,
}

impl Plan {
    fn new(random: &mut fastrand::Rng, flaw: Option<Flaw>, is_verbose: bool) -> Self {
        let max_ttl = if random.bool() { 2_000 } else { 60_000 };
        let lengths: &[usize] = match random.u8(..32) {
            0 => &[1, MAX_PAGE + 1],
            1 | 2 => &[1, MAX_PAGE / 2, MAX_PAGE / 2, MAX_PAGE / 2],
            3..12 => &[1],
            _ => &[1, 1],
        };
        Self {
            flaw,
            is_verbose,
            max_ttl: Millis::new(max_ttl),
            ttls: [max_ttl, max_ttl, max_ttl / 2, 300].map(Millis::new),
            replicate_queue: random.bool(),
            keys: (0..).zip(lengths).map(|(byte, length)| vec![byte; *length]).collect(),
            calm: random.u32(1..5),
        }
    }
}

impl Group {
    fn take_random_step(&mut self) {
        let (id, other) = (self.random.usize(..3), self.random.usize(..3));
        let (few, answer) = (self.random.usize(1..4), self.random.choice(0..self.answers.len()));
        match (self.random.u8(..100), answer) {
            (0..30, _) => {
                let masters = Vec::from_iter((0..3).filter(|id| self.is_master(*id)));
                self.random.choice(masters).into_iter().for_each(|id| self.request(id));
            }
            (30..40, _) => self.replicate(id, few),
            (40..50, _) => self.work(id, few - 1),
            (50..56, Some(index)) => self.deliver_answer(index, few == 1),
            (56..58, Some(index)) => drop(self.answers.remove(index)),
            (58..62, _) => self.deliver_replies(),
            (62..64, _) => self.close_connection(),
            // One server is cut off or frozen, while the others work well.
            (64..80, _) => (0..2 * few).for_each(|_| self.run_round(Some(id))),
            (80..87, _) => self.ms += self.random.u64(..[30, 300, 1_500][few - 1]),
            (87..89, _) => self.nodes[id].saved = self.snapshot(id),
            (89.., _) if self.random.u32(..self.plan.calm) == 0 => self.fail(id, other),
            _ => {}
        }
    }

    fn fail(&mut self, id: usize, other: usize) {
        match self.random.u8(..28) {
            0..3 => self.promote(id),
            3..7 => {
                self.promote(id);
                self.follow(other, id);
            }
            7..15 | 24.. => self.follow(id, other),
            15 | 16 => self.nodes[id].link = Link::Down,
            17 => self.load(id, false),
            18..21 => self.restart_with_any_data(id, Restart::Clean),
            21 | 22 => self.restart_with_any_data(id, Restart::Crash),
            // Three servers that are all new look like a first start, which is a stated limit.
            23 if id > 0 => self.restart(id, Restart::LostDisk),
            23 => {}
        }
    }

    fn restart_with_any_data(&mut self, id: usize, how: Restart) {
        if self.random.bool() {
            self.nodes[id].saved = self.snapshot(id);
        }
        self.restart(id, how);
    }

    /// Lets all servers but one exchange what they have.
    fn run_round(&mut self, absent: Option<usize>) {
        self.ms += if absent.is_some() { 25 } else { 10 };
        for id in (0..3).filter(|id| Some(*id) != absent) {
            if absent.is_none() || self.nodes[id].master != absent {
                self.replicate(id, usize::MAX);
            }
            while let Some(index) = self.answers.iter().position(|it| it.0 == id) {
                self.deliver_answer(index, false);
            }
            self.work(id, usize::MAX);
        }
        if absent.is_some() {
            self.deliver_replies();
        }
    }

    /// Ends all failures. Returns how long the group then takes to grant, or `None` if it has too
    /// few servers without a gap to be fast.
    fn calm_down(&mut self) -> Option<u64> {
        let (master, start) = (self.random.usize(..3), self.ms);
        self.promote(master);
        (0..3).for_each(|id| self.follow(id, master));
        (0..3).for_each(|_| self.run_round(None));
        let gap = |id: usize| {
            self.nodes[id].server.engine.recovery().summary(self.now(id).boot).gap_ms > 0
        };
        let is_fast = (0..3).filter(|id| gap(*id)).count() < 2;
        if !is_fast {
            self.ms += longest_lease(self.plan.max_ttl).get();
        }
        // The pause between two questions doubles, so it is at most as long as the doubt so far.
        let deadline = self.ms + SOON_MS + (self.ms - self.nodes[master].joined_ms);
        while self.ms < deadline {
            let client = self.probe(master);
            (0..3).for_each(|_| self.run_round(None));
            let is_granted = self.is_granted(client);
            self.deliver_replies();
            if is_granted {
                return is_fast.then_some(self.ms - start);
            }
        }
        panic!("no grant: {:?}", self.nodes[master].server.engine.quarantine(self.now(master)));
    }
}

#[derive(Debug, Default)]
struct Totals {
    positive_replies: u64,
    later_pages: u64,
    /// The walks after which the group has granted within [`SOON_MS`], and later.
    soon: u64,
    after_a_pause: u64,
    after_a_gap: u64,
}

/// Returns the claims that exclude each other, if the walk leads to any.
fn walk(seed: u64, flaw: Option<Flaw>, is_verbose: bool, totals: &mut Totals) -> Option<String> {
    let mut random = fastrand::Rng::with_seed(seed);
    let mut group = Group::new(Plan::new(&mut random, flaw, is_verbose), random);
    (0..25).for_each(|_| group.run_round(None));
    for _ in 0..STEPS {
        group.take_random_step();
        group.nodes.iter().for_each(|it| it.server.engine.check_invariants());
        if group.clients.two_holders.is_some() {
            return group.clients.two_holders;
        }
    }
    totals.positive_replies += group.clients.told;
    if flaw.is_none() {
        match group.calm_down() {
            Some(..=SOON_MS) => totals.soon += 1,
            Some(_) => totals.after_a_pause += 1,
            None => totals.after_a_gap += 1,
        }
    }
    totals.later_pages += group.later_pages;
    group.clients.two_holders
}

fn check(seeds: Range<u64>) {
    let mut totals = Totals::default();
    if let Some(seed) = std::env::var("SEED").ok().filter(|seed| !seed.is_empty()) {
        let seed = seed.parse().expect("SEED is a number");
        return assert_eq!(walk(seed, None, true, &mut totals), None);
    }
    for seed in seeds.clone() {
        let found = catch_unwind(AssertUnwindSafe(|| walk(seed, None, false, &mut totals)));
        assert!(matches!(found, Ok(None)), "SEED={seed} fails: {found:?}");
    }
    println!("seeds {seeds:?}: {totals:?}");
    let walks = seeds.end - seeds.start;
    assert!(totals.positive_replies > 5 * walks && totals.later_pages > 0, "too little happens");
    assert!(totals.soon > walks / 2 && totals.after_a_pause < walks / 20, "grants come late");
}

#[test]
fn no_lock_has_two_holders() {
    check(0..1_000);
}

#[test]
#[ignore = "too slow for make test: make test-model runs it"]
fn more_walks_find_no_two_holders() {
    check(1_000..8_000);
}

#[test]
fn each_flaw_leads_to_two_holders() {
    for flaw in [Flaw::KeepsNoNotes, Flaw::HasNoGap, Flaw::IgnoresJoins] {
        let fails = |seed: &u64| walk(*seed, Some(flaw), false, &mut Totals::default()).is_some();
        let seed = (0..2_000).find(fails);
        println!("{flaw:?}: two holders with the seed {seed:?}");
        assert!(seed.is_some(), "the walks do not notice {flaw:?}");
    }
}
