//! `LOCK.CHANGE` on one server, and with replicas, files, failovers and clusters.
//! `confirmed/change.rs` tests it with confirmed grants.

use crate::support::cluster::{agree, give, migrate, open, two};
use crate::support::info::{field, integer, list};
use crate::support::{Client, Server, Stream, Transcript, catch_up, replica_of};

#[test]
fn lease_session_cooldown_and_channel_stay_with_the_hold() {
    let mut at = Transcript::start();
    at.check(
        "
        listener: SUBSCRIBE losses          -> [subscribe, losses, 1]
        alice: LOCK.ACQUIRE k alice 600000 SESSION COOLDOWN 70000 NOTIFY losses -> t1
        other: LOCK.CHANGE k alice t1 SHARED    -> t2
        ",
    );
    let info = at.client.lock_info("k");
    let hold = &list(&info, "held-by")[0];
    assert!((500_000..=600_000).contains(&integer(hold, "ttl-ms")));
    assert_eq!(integer(hold, "cooldown-ms"), 70_000);
    assert_eq!(at.pushes("listener"), [""; 0]);
    at.check(
        "
        alice: CLOSE
        listener:                           -> [message, losses, alice]
        LOCK.FENCE k                        -> nil
        LOCK.ACQUIRE k bob 60000            -> nil
        ",
    );
}

#[test]
fn a_change_is_an_event_and_is_counted() {
    let mut at = Transcript::with(&["notify-keyspace-events Kd"]);
    at.check(
        "
        LOCK.ACQUIRE k alice 60000          -> t1
        listener: SUBSCRIBE __keyspace@0__:k
        LOCK.CHANGE k alice t1 SHARED       -> t2
        listener:                           -> [message, __keyspace@0__:k, lock.change]
        LOCK.CHANGE k alice t1 SHARED       -> t2
        listener:                           -> [message, __keyspace@0__:k, lock.extend]
        LOCK.CHANGE k alice t1              -> STALE ...
        ",
    );
    let fields = ["mode_changes", "extends", "grants_at_once", "releases", "stale_guards"];
    let counts = fields.map(|field| at.client.info(&format!("redislock_{field}")));
    assert_eq!(counts, ["1", "1", "1", "0", "0"]);
}

/// Makes each kind of change on a key of its own.
fn change_all(client: &mut Client) {
    for (key, from, to) in
        [("down", "", "SHARED"), ("up", "SHARED", ""), ("limit", "LIMIT 2", "LIMIT 3")]
    {
        let token = client.number(&format!("LOCK.ACQUIRE {key} alice 600000 {from}"));
        client.number_or_nil(&format!("LOCK.ACQUIRE {key} bob 600000 SHARED QUEUE 600000"));
        if key == "up" {
            client.release(key, "bob");
        }
        assert!(client.number(&format!("LOCK.CHANGE {key} alice {token} {to}")) > token);
    }
}

/// Returns the modes, owners and tokens of the keys of [`change_all`].
fn holds(client: &mut Client) -> Vec<String> {
    let describe = |key| {
        let info = client.lock_info(key);
        let holds =
            list(&info, "held-by").iter().map(|it| [field(it, "owner"), field(it, "token")]);
        let mode = [field(&info, "mode"), field(&info, "limit")];
        format!("{mode:?} {:?}", Vec::from_iter(holds))
    };
    ["down", "up", "limit"].map(describe).into()
}

#[test]
fn a_change_reaches_the_replica_as_one_record() {
    let server = Server::start();
    let mut client = server.client();
    let token = client.acquired("k", "alice", 60_000);
    let mut stream = Stream::of(server.port());
    client.number(&format!("LOCK.CHANGE k alice {token} SHARED"));
    let heard = stream.heard(&mut client);
    assert!(matches!(&heard[..], [only] if only.contains("GRANT k ")), "{heard:?}");
}

#[test]
fn a_promoted_replica_has_the_new_modes_and_replies_to_a_repeat() {
    let master = Server::start();
    let replica = replica_of(&master, &["replica-read-only no"]);
    let mut old = master.client();
    let mut new = replica.client();
    change_all(&mut old);
    catch_up(&mut old, &mut new);
    assert_eq!(holds(&mut new), holds(&mut old));
    let token = old.fence("up").expect("alice holds it");
    let repeat = format!("LOCK.CHANGE up alice {}", token - 1);
    assert!(new.error_of(&repeat).starts_with("READONLY "));
    new.promote_without_pause();
    assert_eq!(new.number(&repeat), token);
}

#[test]
fn the_aof_and_the_rdb_file_keep_the_new_modes() {
    for (settings, save) in
        [(["appendonly yes", "appendfsync always"], "PING"), (["appendonly no"; 2], "SAVE")]
    {
        let mut server = Server::with(&settings);
        let mut client = server.client();
        change_all(&mut client);
        client.say(save);
        let before = holds(&mut client);
        server.crash();
        assert_eq!(holds(&mut server.client()), before, "{settings:?}");
    }
}

#[test]
fn in_quarantine_nothing_changes_and_a_lost_change_shows_in_the_token() {
    let master = Server::start();
    let replica = replica_of(&master, &["redislock.quarantine yes"]);
    let mut old = master.client();
    let mut new = replica.client();
    let reading = old.number("LOCK.ACQUIRE k alice 600000 SHARED");
    catch_up(&mut old, &mut new);
    new.say("REPLICAOF NO ONE");
    let writing = old.number(&format!("LOCK.CHANGE k alice {reading}"));
    for mode in ["", "SHARED"] {
        let error = new.error_of(&format!("LOCK.CHANGE k alice {reading} {mode}"));
        assert!(error.starts_with("QUARANTINE "), "{error}");
    }
    assert_eq!(new.fence("k"), Some(reading));
    assert_eq!(new.number(&format!("LOCK.EXTEND k alice 600000 TOKEN {writing}")), 0);
    assert!(new.error_of(&format!("LOCK.CHANGE k alice {writing}")).starts_with("STALE "));
}

#[test]
fn in_a_cluster_a_changed_hold_moves_with_its_slot() {
    /// The slot of the key `foo`.
    const SLOT: u32 = 12_182;
    let (one, other) = two();
    let mut here = one.client();
    let mut there = other.client();
    let writing = here.acquired("foo", "alice", 600_000);
    let downgrade = format!("LOCK.CHANGE foo alice {writing} SHARED");
    let reading = here.number(&downgrade);
    agree(&mut here, &mut there);
    open(SLOT, &mut here, &mut there);
    migrate("foo", &mut here, &other);
    assert!(here.error_of(&downgrade).starts_with("ASK "));
    give(SLOT, &mut here, &mut there);
    assert_eq!(there.number(&downgrade), reading);
    assert!(there.number(&format!("LOCK.CHANGE foo alice {reading}")) > reading);
}
