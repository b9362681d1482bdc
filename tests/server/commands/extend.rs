//! `LOCK.EXTEND` extends a lease, and can raise the token.

use crate::support::{Server, Transcript, now};

#[test]
fn every_form_extends_the_lease_and_none_shortens_it() {
    let server = Server::start();
    let mut client = server.client();
    let token = client.acquired("k", "alice", 100_000);
    for (round, option) in ["", "TOKEN", "RAISE"].into_iter().enumerate() {
        let value = if option.is_empty() { String::new() } else { token.to_string() };
        let asked = now();
        for ttl in [200_000 + 100_000 * round as i64, 1] {
            client.number(&format!("LOCK.EXTEND k alice {ttl} {option} {value}"));
        }
        let expected = 200_000 + 100_000 * round as i64;
        let left = client.left_ms("k");
        let passed = asked.elapsed().as_millis() as i64 + 1;
        assert!((expected - passed..=expected).contains(&left), "{option}");
    }
}

#[test]
fn a_token_limits_the_extension_to_one_hold() {
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000                  -> t1
        LOCK.RELEASE k alice                        -> 1
        LOCK.ACQUIRE k alice 60000                  -> t2
        LOCK.EXTEND k alice 600000 TOKEN t1         -> 0
        LOCK.EXTEND k alice 600000 TOKEN t2+1       -> 0
        LOCK.EXTEND k bob 600000 TOKEN t2           -> 0
        ",
    );
    assert!(at.client.left_ms("k") <= 60_000);
    at.check("LOCK.EXTEND k alice 600000 ToKeN t2 -> 1");
    assert!(at.client.left_ms("k") > 60_000);
}

/// A token far ahead of the clock would leave no larger tokens for later holders.
#[test]
fn raise_accepts_at_most_an_hour_ahead_of_the_clock() {
    const HOUR: i64 = 3_600_000 * 8 * 512;
    let mut at = Transcript::start();
    at.check(
        "
        LOCK.ACQUIRE k alice 60000 -> t1
        replica: SYNC
        ",
    );
    let token = at.token("t1");
    let error =
        at.client.error_of(&format!("LOCK.EXTEND k alice 600000 RAISE {}", token + 2 * HOUR));
    let max =
        error.strip_prefix("ERR RAISE accepts at most ").and_then(|rest| rest.split(':').next());
    let max: i64 = max.and_then(|max| max.parse().ok()).unwrap_or_else(|| panic!("{error}"));
    // The timestamp in a server's first token is two seconds ahead of the clock.
    assert!((max - token - HOUR).abs() < HOUR / 60, "{}", max - token);
    at.check(
        "
        LOCK.EXTEND k bob 60000 RAISE 9007199254740991   -> ERR RAISE accepts at most...
        replica:                                         -> []
        LOCK.FENCE k t1                                  -> 1
        ",
    );
    assert!(at.client.left_ms("k") <= 60_000, "a refused call does not extend");
    at.check(&format!("LOCK.EXTEND k alice 60000 RAISE {max} -> {max}"));
}
