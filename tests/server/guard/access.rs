//! `LOCK.GUARD` gives users no access to keys or commands that their ACL rules forbid.

use super::alone_and_beside;
use crate::support::Transcript;

pub const CALLS: [&str; 31] = [
    "GET {1}",
    "EXISTS {1} {2}",
    "MGET {1} {2}",
    "LCS {1} {2}",
    "ZUNION 2 {1} {2}",
    "SORT_RO {1}",
    "OBJECT ENCODING {1}",
    "MEMORY USAGE {1}",
    "SET {1} v",
    "SET {1} v GET",
    "GETDEL {1}",
    "GETSET {1} x",
    "MOVE {1} 5",
    "RESTORE {1} 0 x",
    "HGETDEL {1} FIELDS 1 f",
    "HGETEX {1} PERSIST FIELDS 1 f",
    "MSETEX 2 {1} a {2} b",
    "DEL {1} {2}",
    "EXPIRE {1} 1000",
    "COPY {1} {2}",
    "RENAME {1} {2}",
    "MSET {1} a {2} b",
    "LPUSH {1} a",
    "LMPOP 2 {1} {2} LEFT",
    "LMOVE {1} {2} LEFT LEFT",
    "SUNIONSTORE {1} {2}",
    "ZUNIONSTORE {1} 1 {2}",
    "SORT {1} STORE {2}",
    "BITFIELD {1} GET u8 0",
    "GEORADIUS {1} 1 1 1 km STORE {2}",
    "PFMERGE {1} {2}",
];

/// Returns whether access was denied. If Redis 7.0 denies a call by a module, the error does not
/// begin with NOPERM.
pub fn is_denied(reply: &str) -> bool {
    reply.starts_with("NOPERM") || reply.contains("acl verification failed")
}

#[test]
fn the_guard_allows_exactly_what_the_user_may_do() {
    alone_and_beside(|settings| {
        for (rules, keys) in [
            ("~a:* +@all", &["a:1", "b:1", "a:2"][..]),
            ("%R~r:* %W~w:* %R~a:k +@all", &["r:1", "w:1", "o:1", "r:2"]),
            ("~* +lock.guard +set +del", &["a:1", "b:1"]),
            ("~* +@all -@dangerous -set", &["a:1"]),
        ] {
            let mut at = Transcript::with(settings);
            at.check(&format!(
                "
                LOCK.ACQUIRE a:k alice 600000           -> t1
                ACL SETUSER somebody on nopass {rules}
                user: AUTH somebody x
                "
            ));
            let mut denied = 0;
            for call in CALLS {
                for (one, two) in keys.iter().flat_map(|one| keys.iter().map(move |two| (one, two)))
                {
                    let call = call.replace("{1}", one).replace("{2}", two);
                    let alone = is_denied(&at.call("user", &call));
                    let before = at.client.text("DEBUG DIGEST");
                    let guarded = at.call("user", &format!("LOCK.GUARD a:k t1 {call}"));
                    assert_eq!(is_denied(&guarded), alone, "{rules}: {call}: {guarded}");
                    assert!(!alone || at.client.text("DEBUG DIGEST") == before, "{rules}: {call}");
                    let by_owner = at.call("user", &format!("LOCK.GUARD a:k OWNER alice {call}"));
                    let is_write = by_owner.contains("OWNER only reads");
                    assert!(
                        is_write || is_denied(&by_owner) == alone,
                        "{rules}: {call}: {by_owner}"
                    );
                    denied += usize::from(alone);
                    at.client.say(&format!("DEL {one} {two}"));
                }
            }
            let all = CALLS.len() * keys.len() * keys.len();
            assert!(0 < denied && denied < all, "{rules}: {denied} of {all}");
        }
    });
}

#[test]
fn a_forbidden_key_keeps_its_type_secret() {
    alone_and_beside(|settings| {
        let mut at = Transcript::with(settings);
        at.check(
            "
            LOCK.ACQUIRE a:k alice 60000    -> t1
            HSET b:hash f v
            ACL SETUSER somebody on nopass ~a:* +@all
            user: AUTH somebody x
            ",
        );
        for call in ["GETDEL b:hash", "GETSET b:hash x"] {
            let reply = at.call("user", &format!("LOCK.GUARD a:k t1 {call}"));
            assert!(is_denied(&reply), "{call}: {reply}");
        }
    });
}
