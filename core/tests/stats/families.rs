//! Which families the keys fall into, when there are too many for the table.

use crate::support::at;
use crate::support::request::{Action, Request};
use crate::support::server::{Server, all_of};
use redis_lock_core::{Bytes, Event, HoldSpec, MAX_FAMILIES, Millis, Now, Options, Stats, Wait};
use std::collections::BTreeMap;

const MINUTE: Millis = Millis::new(60_000);
const ACQUIRE: Action = Action::acquire(
    HoldSpec { ttl: MINUTE, options: Options::USUAL },
    Wait::Queue { keep: MINUTE },
);

struct Site {
    server: Server,
    now: Now,
    random: fastrand::Rng,
}

impl Site {
    fn new() -> Self {
        let now = at(0);
        let mut server = Server::default();
        server.start(now);
        Self { server, now, random: fastrand::Rng::with_seed(1) }
    }

    fn acquire(&mut self, db: u32, key: &str, owner: &[u8]) {
        self.server.send(self.now, &Request { db, ..Request::new(&[key], owner, ACQUIRE) });
        self.server.sent.clear();
    }

    fn release(&mut self, db: u32, key: &str, owner: &[u8]) {
        self.server.send(self.now, &Request { db, ..Request::new(&[key], owner, Action::RELEASE) });
    }

    /// Lets time pass, and only then lets the engine notice the leases that have expired.
    fn expire_at(&mut self, ms: u64) {
        self.now = at(ms);
        all_of(|| self.server.expire(self.now, 16));
    }

    fn lock_once(&mut self, key: &str) {
        let request = Request::new(&[key], "alice", ACQUIRE);
        self.server.send(self.now, &request);
        self.server.send(self.now, &Request { action: Action::RELEASE, ..request });
        self.server.sent.clear();
    }

    /// Returns the template with a random word in place of each `%`.
    fn key(&mut self, template: &str) -> String {
        let mut word = |_| String::from_iter((0..7).map(|_| self.random.lowercase()));
        template.chars().map(|char| if char == '%' { word(()) } else { char.into() }).collect()
    }

    fn flood(&mut self, count: usize, templates: &[&str]) {
        for template in templates.iter().cycle().take(count) {
            let key = self.key(template);
            self.lock_once(&key);
        }
    }

    /// Returns the grants of each family.
    fn grants(&self) -> BTreeMap<String, u64> {
        self.server.engine.check_invariants();
        let rows = self.server.engine.families(self.now.boot);
        rows.iter().map(|row| (row.name.escape_ascii().to_string(), row.figures.grants)).collect()
    }

    fn names(&self) -> Vec<String> {
        self.grants().into_keys().collect()
    }
}

#[test]
fn a_million_words_give_two_rows_and_push_nothing_out() {
    let mut site = Site::new();
    site.lock_once("report");
    site.flood(1_000_000, &["user:%", "mail:%@example.org"]);
    site.lock_once("backup");
    site.lock_once("user:export:7");
    let expected = [
        ("backup", 1),
        ("mail:*", 500_000),
        ("report", 1),
        ("user:*", 500_000),
        ("user:export:*", 1),
    ];
    assert_eq!(site.grants(), expected.map(|(name, grants)| (name.to_owned(), grants)).into());
}

#[test]
fn words_become_ids_at_any_place() {
    for (template, family) in [
        ("user_%", "user_*"),
        ("shop:user:%:cart", "shop:user:*:cart"),
        ("chat:%:%", "chat:*:*"),
        ("/a/b/c/d/e/f/g/h/i/j/k/l/m/n/o/p/q/%", "/a/b/c/d/e/f/g/h/i/j/k/l/m/n/o/p/q/*"),
        ("tenant:7:%.%@example.org", "tenant:*:*"),
    ] {
        let mut site = Site::new();
        site.lock_once("shop:report");
        site.flood(2_000, &[template]);
        site.lock_once("shop:seat:1");
        let mut expected = [family, "shop:report", "shop:seat:*"];
        expected.sort_unstable();
        assert_eq!(site.names(), expected);
    }
}

#[test]
fn many_kinds_of_locks_stay_apart_beside_several_floods() {
    let mut site = Site::new();
    site.flood(100, &["%:1"]);
    site.flood(5_000, &["a:%", "b:%", "c:%", "d:%", "e:%"]);
    assert!(!site.names().contains(&"*:*".to_owned()), "{:?}", site.names());
    assert_eq!(site.grants().values().sum::<u64>(), 5_100);
}

#[test]
fn words_that_name_kinds_do_not_become_ids() {
    for prefix in ["", "shop:"] {
        let mut site = Site::new();
        let templates = Vec::from_iter(('a'..='z').map(|kind| format!("{prefix}{kind}:%")));
        site.flood(10_000, &Vec::from_iter(templates.iter().map(String::as_str)));
        let names = site.names();
        assert!(!names.contains(&format!("{prefix}*:*")), "{names:?}");
    }
    let mut site = Site::new();
    site.flood(200, &["%:1"]);
    site.flood(1_000, &["user:%"]);
    assert_eq!(site.names().len(), 201);
}

#[test]
fn keys_that_find_no_room_are_counted_in_one_family() {
    let mut site = Site::new();
    site.flood(1_000, &[&format!("{}%", "a/".repeat(40))]);
    assert_eq!(site.grants().values().sum::<u64>(), 1_000);
    assert!(site.grants().contains_key("*"));
}

#[test]
fn a_reset_makes_room_in_a_full_table() {
    let mut site = Site::new();
    site.flood(1_000, &[&format!("{}%", "a/".repeat(40))]);
    assert!(site.grants().contains_key("*"));
    site.server.step(site.now, Event::Stats(Stats::Reset));
    site.lock_once("report");
    assert_eq!(site.names(), ["report"]);
}

#[test]
fn a_hold_ends_with_its_lease_even_if_the_engine_notices_that_late() {
    let mut site = Site::new();
    site.acquire(0, "report", b"alice");
    site.expire_at(90_000);
    let rows = site.server.engine.families(site.now.boot);
    assert_eq!((rows[0].figures.expired, rows[0].figures.holds.sum_us()), (1, 60_000_000));
}

#[test]
fn families_that_join_keep_all_their_figures() {
    const KEYS: u64 = 1_000;
    let mut site = Site::new();
    let try_once = Action::acquire(HoldSpec { ttl: MINUTE, options: Options::USUAL }, Wait::No);
    let mut keys = Vec::new();
    for round in 0..KEYS {
        let key = site.key("user:%");
        let start_ms = round * 100_000;
        site.now = at(start_ms);
        for owner in [&b"alice"[..], b"alice", b"bob"] {
            site.acquire(0, &key, owner);
        }
        site.server.send(site.now, &Request::new(&[&key], "carol", try_once));
        site.now = at(start_ms + 1);
        site.release(0, &key, b"alice");
        site.acquire(0, &key, b"bob");
        if round == 5 {
            site.now = at(start_ms + 2);
            site.acquire(0, &key, b"bob");
        }
        site.expire_at(start_ms + 90_000);
        keys.push(key);
    }
    assert_eq!(site.names(), ["user:*"]);
    let rows = site.server.engine.families(site.now.boot);
    let figures = rows[0].figures;
    assert_eq!((figures.grants, figures.waited, figures.gave_up), (2 * KEYS, KEYS, KEYS));
    assert_eq!((figures.expired, figures.extensions), (KEYS, KEYS + 1));
    assert_eq!((figures.waits.count(), rows[0].wait_sum_us), (KEYS, KEYS * 1_000));
    assert_eq!(figures.holds.count(), 2 * KEYS);
    let longest = figures.longest_hold.as_ref().expect("holds have ended");
    assert_eq!((longest.us, &*longest.key), (60_001_000, keys[5].as_bytes()));
}

#[test]
fn a_holder_follows_a_new_pattern_and_a_swap_of_databases() {
    let mut site = Site::new();
    site.acquire(0, "leader:1", b"alice");
    let rows_after = |site: &mut Site, event: Event<'_>| {
        site.server.step(site.now, event);
        site.server.step(site.now, Event::Stats(Stats::Inspect { max: 10 }));
        let rows = site.server.engine.families(site.now.boot);
        Vec::from_iter(rows.iter().map(|row| (row.db, row.name.to_vec(), row.holders)))
    };
    let patterns = [Bytes::from(&b"l*"[..])];
    assert_eq!(
        rows_after(&mut site, Event::Stats(Stats::Patterns(&patterns))),
        [(0, b"l*".to_vec(), 1)]
    );
    assert_eq!(rows_after(&mut site, Event::Swapped(0, 1)), [(1, b"l*".to_vec(), 1)]);
}

#[test]
fn one_step_matches_only_a_few_long_keys_against_many_patterns() {
    const HOLDS: u64 = 1_000;
    let mut site = Site::new();
    for number in 0..HOLDS {
        site.acquire(0, &format!("{}:last:{number}", "x".repeat(240)), b"alice");
    }
    let names = (1..30).map(|number| format!("name{number}")).chain(["last".into()]);
    let patterns = Vec::from_iter(names.map(|name| Bytes::from(format!("*:{name}:*").as_bytes())));
    site.server.step(site.now, Event::Stats(Stats::Patterns(&patterns)));
    let mut moved = Vec::new();
    for _ in 0..10 {
        site.server.step(site.now, Event::Stats(Stats::Inspect { max: 8_192 }));
        let rows = site.server.engine.families(site.now.boot);
        moved.extend(rows.iter().find(|row| row.name == b"*:last:*").map(|row| row.holders));
    }
    assert!(moved[0] < 200, "{moved:?}");
    assert_eq!(moved.last(), Some(&HOLDS));
}

#[test]
fn holders_and_waiters_follow_their_family_when_it_joins_another_or_is_reset() {
    let mut site = Site::new();
    let keys = Vec::from_iter((0..1_000).map(|_| site.key("user:%")));
    for key in &keys {
        site.acquire(0, key, b"alice");
        site.acquire(0, key, b"bob");
    }
    let present = |site: &Site| {
        site.server.engine.check_invariants();
        let rows = site.server.engine.families(site.now.boot);
        Vec::from_iter(rows.iter().map(|row| (row.holders, row.waiters, row.figures.grants)))
    };
    assert_eq!(present(&site), [(1_000, 1_000, 1_000)]);
    site.server.step(site.now, Event::Stats(Stats::Reset));
    assert_eq!(present(&site), [(1_000, 1_000, 0)]);
    keys.iter().for_each(|key| site.release(0, key, b"alice"));
    assert_eq!(present(&site), [(1_000, 0, 0)], "a grant counts when its owner fetches the token");
    keys.iter().for_each(|key| site.release(0, key, b"bob"));
    site.server.step(site.now, Event::Stats(Stats::Reset));
    assert_eq!(present(&site), []);
}

#[test]
fn patterns_come_first_and_are_never_joined() {
    let mut site = Site::new();
    let patterns =
        ["user:admin*", "*:cart", "user:*:cart"].map(|text| Bytes::from(text.as_bytes()));
    site.server.step(site.now, Event::Stats(Stats::Patterns(&patterns)));
    site.flood(3_000, &["user:admin%", "%:cart", "user:%", "user:%:cart"]);
    site.lock_once("seat:1");
    assert_eq!(site.names(), ["*:cart", "seat:*", "user:*", "user:admin*"]);
}

#[test]
fn the_table_is_bounded_whatever_the_keys() {
    let mut site = Site::new();
    for db in 0..2 * MAX_FAMILIES as u32 {
        site.acquire(db, "report", b"alice");
        site.acquire(db, "report", b"bob");
    }
    site.server.engine.check_invariants();
    assert_eq!(site.server.engine.families(site.now.boot).len(), MAX_FAMILIES);

    let mut site = Site::new();
    for round in 0..20_000 {
        let length = site.random.usize(..if round % 50 == 0 { 400 } else { 12 });
        let key = String::from_iter(
            (0..length).filter_map(|_| site.random.choice(['a', 'b', '1', ':', '-', '*'])),
        );
        site.acquire(0, &key, b"alice");
        site.acquire(0, &key, b"bob");
        if round % 3 > 0 {
            site.release(0, &key, b"alice");
        }
        if round % 5_000 == 4_999 {
            assert!(site.names().len() <= MAX_FAMILIES);
            site.server.step(site.now, Event::Stats(Stats::Reset));
        }
    }
}

#[test]
fn the_family_of_a_key_follows_what_the_table_has_learned() {
    let mut site = Site::new();
    site.flood(300, &["user:%"]);
    assert_eq!(*site.server.engine.family_of(0, b"user:anna"), *b"user:*");

    let mut site = Site::new();
    for db in 0..MAX_FAMILIES as u32 {
        site.acquire(db, "report", b"alice");
    }
    assert_eq!(*site.server.engine.family_of(0, b"report"), *b"report");
    assert_eq!(*site.server.engine.family_of(245, b"report"), *b"*");
}
