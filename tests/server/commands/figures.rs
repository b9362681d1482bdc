//! The age of a hold and the count of expired leases describe no healthy holder as a sick one.

use crate::support::{Client, Server, now, pass, until};
use redis::Value;
use std::time::Duration;

/// Returns each number that follows the name of a field, at any depth of a reply.
fn numbers(reply: &Value, field: &str) -> Vec<i64> {
    let Value::Array(items) = reply else { return Vec::new() };
    let own = items.windows(2).filter_map(|pair| match pair {
        [name, Value::Int(number)] if format!("{name:?}").contains(&format!("\"{field}\"")) => {
            Some(*number)
        }
        _ => None,
    });
    own.chain(items.iter().flat_map(|item| numbers(item, field))).collect()
}

fn ages(client: &mut Client) -> [i64; 2] {
    ["LOCK.INFO k", "LOCK.LIST 0"].map(|command| numbers(&client.say(command), "held-ms")[0])
}

#[test]
fn a_new_hold_is_young_after_a_stall() {
    let server = Server::start();
    let mut client = server.client();
    client.say("DEBUG SLEEP 2.5");
    let began = now();
    client.acquired("k", "alice", 60_000);
    for age in ages(&mut client) {
        assert!(age <= began.elapsed().as_millis() as i64, "{age}");
    }
}

#[test]
fn a_hold_keeps_its_age_through_a_restart() {
    let mut server = Server::with(&["appendonly yes"]);
    server.client().acquired("k", "alice", 600_000);
    // The first tokens after a start are up to two seconds ahead of the clock.
    pass(Duration::from_secs(3));
    server.stop();
    server.start_again();
    for age in ages(&mut server.client()) {
        assert!(age >= 900, "{age}");
    }
}

#[test]
fn a_lease_that_ends_when_its_holder_wants_counts_as_released() {
    for (ttl_ms, extensions, expired) in [
        // The two ways in which a hold with *at least* ends.
        (60_000, &["20 EXACT"][..], 0),
        (2_000, &["2000 EXACT"], 0),
        // These holders have asked for more time, so they were still at work.
        (2_000, &["3500 EXACT"], 1),
        (60_000, &["2000 EXACT", "2000"], 1),
        (20, &[], 1),
    ] {
        let server = Server::start();
        let mut client = server.client();
        client.say("MULTI");
        client.say(&format!("LOCK.ACQUIRE k alice {ttl_ms}"));
        for extension in extensions {
            client.say(&format!("LOCK.EXTEND k alice {extension}"));
        }
        client.say("EXEC");
        until("the lease ends", || !client.exists("k"));
        let counts = ["redislock_expired_leases", "redislock_releases"].map(|it| client.info(it));
        assert_eq!(counts, [expired, 1 - expired].map(|it| it.to_string()), "{extensions:?}");
        assert_eq!(numbers(&client.say("LOCK.STATS"), "expired"), [expired], "{extensions:?}");
    }
}
