//! Tests when leases and cooldowns end, and by which clock.

use crate::support::resp::Wire;
use crate::support::{
    Client, Server, Waiter, check, check_without_cron, eventually, now, pass, until,
};

use std::fs;
use std::time::Duration;

/// Acquires `count` locks with long leases.
pub fn acquire_many(client: &mut Client, count: usize) {
    const BATCH: usize = 20_000;
    let script = "for i = tonumber(ARGV[1]), tonumber(ARGV[2]) do
        redis.call('LOCK.ACQUIRE', 'held:' .. i, 'somebody', 3600000 + i) end";
    for first in (1..=count).step_by(BATCH) {
        let last = count.min(first + BATCH - 1);
        client.call(&["EVAL", script, "0", &first.to_string(), &last.to_string()]);
    }
}

/// With `hz 1`, the server's periodic tasks alone would delete an expired key half a second late on
/// average. A busy machine may not run the server for 20 ms, so PING gives its event loop one turn.
#[test]
fn the_key_of_an_expired_lease_is_deleted_within_20_ms() {
    const OTHERS: usize = 100_000;
    let ttl = Duration::from_millis(50);
    let server = Server::with(&["hz 1"]);
    let mut client = server.client();
    for others in [0, OTHERS] {
        acquire_many(&mut client, others);
        let asked = now();
        client.acquired("short", "alice", 50);
        until("the key is deleted", || !client.exists("short"));
        assert!(asked.elapsed() >= ttl, "the lease expired early");
        for _ in 0..3 {
            client.acquired("short", "alice", 50);
            pass(ttl + Duration::from_millis(20));
            client.say("PING");
            assert!(!client.exists("short"), "the key outlives its lease");
        }
        assert_eq!(client.number("DBSIZE"), others as i64);
    }
}

/// Redis 7.0 runs the pipelined commands of an unblocked client after the background work of
/// modules. With `hz 1`, the next background work can be a second away.
#[test]
fn a_lease_that_a_pipelined_command_shortens_expires_on_time() {
    let server = Server::with(&["hz 1"]);
    let mut client = server.client();
    check_without_cron(|| {
        client.acquired("k", "alice", 600_000);
        let mut next = Waiter::joins(&server, &mut client, "LOCK.ACQUIRE k bob 600000 BLOCK 0");
        let mut alice = Waiter::joins(&server, &mut client, "BLPOP list 0");
        alice.say("LOCK.EXTEND k alice 5 EXACT");
        client.say("PING");
        client.say("RPUSH list x");
        next.token();
        client.release("k", "bob");
    });
}

/// The server sometimes runs its event loop during a slow script, so the timer of a lease can fire.
#[test]
fn a_key_does_not_disappear_during_a_busy_script() {
    let server = Server::with(&["busy-reply-threshold 10"]);
    let mut client = server.client();
    let script = "local before = redis.call('EXISTS', KEYS[1])
        local function ms() local t = redis.call('TIME') return t[1] * 1000 + t[2] / 1000 end
        local start = ms()
        repeat until ms() - start > 300
        return {before, redis.call('EXISTS', KEYS[1])}";
    let after = eventually("the script begins before the lease expires", || {
        client.acquired("k", "alice", 100);
        let reply = client.call(&["EVAL", script, "1", "k"]);
        let (before, after): (i64, i64) = redis::from_redis_value(reply).expect("two numbers");
        (before == 1).then_some(after)
    });
    assert_eq!(after, 1);
    eventually("the key is deleted", || (!client.exists("k")).then_some(()));
}

#[test]
fn an_extended_lease_outlives_its_first_deadline() {
    let server = Server::start();
    let mut client = server.client();
    let start = eventually("the extension comes before the first deadline", || {
        client.acquired("k", "alice", 1_000);
        let asked = now();
        (client.number("LOCK.EXTEND k alice 1500") == 1).then_some(asked)
    });
    eventually("the lease expires", || client.fence("k").is_none().then_some(()));
    assert!(start.elapsed() >= Duration::from_millis(1_500));
}

/// Checks that the server keeps replying to a client while it deletes many keys.
fn check_deletion(client: &mut Client, keys: i64) {
    let mut left = keys;
    let mut steps = 0;
    eventually("all keys are deleted", || {
        let before = std::mem::replace(&mut left, client.number("DBSIZE"));
        steps += usize::from(left < before);
        (left == 0).then_some(())
    });
    assert!(steps > 5, "the client got a reply between only {steps} steps");
}

#[test]
fn leases_that_expire_together_do_not_block_other_clients() {
    const LEASES: i64 = 40_000;
    let server = Server::start();
    let mut client = server.client();
    // All leases expire during the script, but the server deletes no locks until the script has
    // ended.
    let script = "for i = 1, tonumber(ARGV[1]) do redis.call('LOCK.ACQUIRE', 'k' .. i, 'a', 1) end";
    client.call(&["EVAL", script, "0", &LEASES.to_string()]);
    check_deletion(&mut client, LEASES);
}

/// Sends `request` once for each key, with the number of the key in place of `{}`.
fn for_each_key(wire: &mut Wire, keys: i64, request: &str) {
    for first in (0..keys).step_by(1_000) {
        let numbers = first..first + 1_000;
        let requests = numbers.clone().map(|key| request.replace("{}", &key.to_string()) + "\r\n");
        wire.send(requests.collect::<String>().as_bytes()).expect("the server listens");
        numbers.for_each(|_| drop(wire.reply().expect("a reply")));
    }
}

#[test]
fn sessions_that_end_together_do_not_block_other_clients() {
    const SESSIONS: i64 = 40_000;
    let server = Server::start();
    let mut client = server.client();
    let mut wire = Wire::connect(server.port());
    for_each_key(&mut wire, SESSIONS, "LOCK.ACQUIRE k{} a 60000 SESSION");
    drop(wire);
    check_deletion(&mut client, SESSIONS);
}

/// Grants must not wait for the server's periodic tasks, which run only once a second with `hz 1`.
#[test]
fn thousands_of_locks_go_to_their_next_waiters_without_a_pause() {
    const LOCKS: i64 = 10_000;
    let server = Server::with(&["hz 1"]);
    let mut client = server.client();
    let [mut holder, mut waiter] = [(); 2].map(|()| Wire::connect(server.port()));
    for_each_key(&mut holder, LOCKS, "LOCK.ACQUIRE k{} a 600000 SESSION");
    for_each_key(&mut waiter, LOCKS, "LOCK.ACQUIRE k{} b 600000 QUEUE 600000");
    drop(holder);
    eventually("all locks are granted", || (client.info("redislock_queued") == "0").then_some(()));
    assert_eq!(client.number("DBSIZE"), LOCKS);
}

/// Each lock needs 16 steps, and the locks become free one after the other. If each step waited for
/// the server's periodic tasks, the last step would not come within the test's patience.
#[test]
fn thousands_of_readers_get_one_lock_without_a_pause() {
    const LOCKS: i64 = 5;
    const READERS: i64 = 4_000;
    let server = Server::with(&["hz 1"]);
    let mut client = server.client();
    let mut readers = Wire::connect(server.port());
    let mut pipeline = String::new();
    for lock in 0..LOCKS {
        client.acquired(&format!("k{lock}"), "writer", 600_000);
        let request = format!("LOCK.ACQUIRE k{lock} r{{}} 600000 SHARED QUEUE 600000");
        for_each_key(&mut readers, READERS, &request);
        pipeline += &format!("LOCK.RELEASE k{lock} writer\r\n");
        pipeline += &format!("LOCK.ACQUIRE k{lock} last 600000 SHARED BLOCK 0\r\n");
    }
    pipeline += "RPUSH done yes\r\n";
    assert_eq!(client.info("redislock_queued"), (LOCKS * READERS).to_string());
    let mut observer = Waiter::joins(&server, &mut client, "BLPOP done 0");
    readers.send(pipeline.as_bytes()).expect("the server listens");
    // No further request wakes the server.
    assert_eq!(observer.reply(), "*2");
    assert_eq!(client.info("redislock_queued"), "0", "the earlier readers come first");
}

/// The kernel's number for `CLOCK_BOOTTIME`.
const BOOT_CLOCK: &str = "7";

/// Returns what the kernel reports about each timer of the server, as lines of `name: value`.
fn timers(server: &Server) -> Vec<String> {
    let descriptors = fs::read_dir(format!("/proc/{}/fdinfo", server.pid())).expect("a process");
    let texts = descriptors.flatten().filter_map(|entry| fs::read_to_string(entry.path()).ok());
    texts.filter(|text| text.contains("clockid:")).collect()
}

fn field<'a>(timer: &'a str, name: &str) -> &'a str {
    let value = timer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.expect("a timer has this field").trim()
}

/// Returns the number of seconds until a kernel timer fires.
fn seconds_left(timer: &str) -> u64 {
    let value = field(timer, "it_value").trim_start_matches('(');
    value.split(',').next().and_then(|it| it.parse().ok()).expect("a number")
}

/// A test cannot set the machine's clock, but the kernel reports which clock a timer uses.
#[test]
fn leases_use_a_clock_that_nobody_can_set() {
    let server = Server::start();
    let asked = now();
    server.client().acquired("k", "alice", 3_600_000);
    let timer = eventually("a timer is set for the lease", || {
        timers(&server).into_iter().find(|timer| seconds_left(timer) > 0)
    });
    assert_eq!(field(&timer, "clockid"), BOOT_CLOCK);
    // The lease lasts one hour. If the module calculated the end of the lease with a clock other
    // than `CLOCK_BOOTTIME`, the timer could fire too early or too late.
    let passed = asked.elapsed().as_secs() + 1;
    assert!((3_600 - passed..=3_600).contains(&seconds_left(&timer)), "{timer}");
}

#[test]
fn a_cooldown_lasts_as_long_as_it_says() {
    let start = now();
    check(
        "
        LOCK.ACQUIRE k me 100 COOLDOWN 400      -> t1
        you: LOCK.ACQUIRE k you 60000 BLOCK 0   -> t2
        ",
    );
    assert!(start.elapsed() >= Duration::from_millis(500), "{:?}", start.elapsed());
}
