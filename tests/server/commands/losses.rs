//! The option NOTIFY tells an owner that it has lost its lock.

use crate::support::cluster::{pair, two};
use crate::support::{Server, Transcript, eventually, replica_of};

/// Commands that end the hold of `alice` on `k`, after at most a few milliseconds.
const LOSSES: [&str; 10] = [
    "DEL k",
    "UNLINK k",
    "FLUSHDB",
    "FLUSHALL ASYNC",
    "SET k x",
    "RENAME k other",
    "PEXPIREAT k 1",
    "LOCK.EXTEND k alice 1 EXACT",
    "LOCK.EXTEND k alice 1 EXACT NOTIFY losses",
    "EVAL \"redis.call('DEL', KEYS[1])\" 1 k",
];

#[test]
fn an_owner_hears_of_each_loss_but_not_of_its_own_release() {
    let mut at = Transcript::start();
    at.check("listener: SUBSCRIBE losses    -> [subscribe, losses, 1]");
    let ways = [
        "LOCK.ACQUIRE k alice 60000 NOTIFY losses",
        "LOCK.ACQUIRE k alice 60000 QUEUE 1000 NOTIFY losses",
        "LOCK.ACQUIRE k alice 60000 SHARED NOTIFY losses",
        "LOCK.ACQUIRE k alice 60000 COOLDOWN 5 NOTIFY losses",
        "LOCK.MACQUIRE 1 k alice 60000 NOTIFY losses",
    ];
    for (acquire, loss) in ways.iter().flat_map(|way| LOSSES.map(|loss| (way, loss))) {
        at.call("", acquire);
        at.call("", "LOCK.RELEASE k alice");
        at.call("", acquire);
        at.call("", loss);
        at.check("listener: -> [message, losses, alice]");
        at.check("DEL k");
        // The listener gets `next` as its next message, which shows that the loss was published
        // only once.
        at.check("PUBLISH losses next               -> 1");
        at.check("listener: -> [message, losses, next]");
    }
}

/// A client needs only one subscription for its locks on all servers.
#[test]
fn in_a_cluster_a_loss_is_published_to_all_servers() {
    let (one, other) = two();
    let mut here = Transcript::on(one);
    let mut there = Transcript::on(other);
    there.check("listener: SUBSCRIBE losses                        -> [subscribe, losses, 1]");
    here.check(
        "
        LOCK.ACQUIRE {foo}a alice 60000 QUEUE 9 NOTIFY losses   -> CROSSSLOT...
        LOCK.ACQUIRE {foo}a alice 60000 NOTIFY losses           -> t1
        DEL {foo}a                                              -> 1
        ",
    );
    there.check("listener: -> [message, losses, alice]");
}

/// With RESP3, one connection can subscribe and send commands.
#[test]
fn a_message_follows_the_reply_of_the_command_that_caused_it() {
    let mut at = Transcript::start();
    at.check(
        "
        HELLO 3
        SUBSCRIBE news                                  -> [subscribe, news, 1]
        ",
    );
    let script = "EVAL \"return redis.call('LOCK.RELEASE', 'k', 'alice')\" 0";
    let release = "LOCK.RELEASE k alice";
    let loss = "LOCK.ACQUIRE k bob 60000 NOTIFY news";
    let grant = "LOCK.ACQUIRE k bob 60000 QUEUE 60000 NOTIFY news";
    // The last command of each list finds the loss, or causes the grant.
    let cases: [&[&str]; 2] = [
        &[loss, "DEL k", "LOCK.ACQUIRE k alice 60000"],
        &["LOCK.ACQUIRE k alice 60000", grant, release],
    ];
    // A loss is reported at once only if keyspace events are on.
    at.check("CONFIG SET notify-keyspace-events Kd");
    for commands in cases {
        at.check("MULTI -> OK");
        commands.iter().for_each(|command| at.check(&format!("{command} -> QUEUED")));
        at.check("DEL k -> QUEUED");
        let replies = at.call("", "EXEC");
        assert!(!replies.contains("message") && replies.ends_with(", 1]"), "{replies}");
        at.check("-> [message, news, bob]");
    }
    for release in [release, script] {
        at.check(&format!(
            "
            LOCK.ACQUIRE k alice 60000
            {grant}                                     -> nil
            {release}                                   -> 1
                                                        -> [message, news, bob]
            DEL k                                       -> 1
            "
        ));
    }
}

#[test]
fn holders_and_waiters_hear_of_a_failover() {
    for setting in ["redislock.replicate-queue no", "redislock.replicate-queue yes"] {
        let master = Server::with(&[setting]);
        let replica = replica_of(&master, &[setting]);
        let mut at = Transcript::on(master);
        at.check(
            "
            holder: SUBSCRIBE a                             -> [subscribe, a, 1]
            waiter: SUBSCRIBE b                             -> [subscribe, b, 1]
            LOCK.ACQUIRE k alice 60000 NOTIFY a             -> t1
            LOCK.ACQUIRE k bob 60000 QUEUE 60000 NOTIFY b   -> nil
            FAILOVER                                        -> OK
            holder:                                         -> [message, a, alice]
            waiter:                                         -> [message, b, bob]
            LOCK.EXTEND k alice 60000                       -> READONLY ...
            ",
        );
        let mut new_master = replica.client();
        eventually("the promotion", || (new_master.info("role") == "master").then_some(()));
        assert_eq!(new_master.number("LOCK.EXTEND k alice 60000"), 1, "the hold is not lost");
        // A replica that switches to another master tells nobody.
        at.check(
            "
            REPLICAOF 127.0.0.1 {own_port}
            PUBLISH b next                                  -> 1
            waiter:                                         -> [message, b, next]
            "
            .replace("{own_port}", &at.server.port().to_string())
            .as_str(),
        );
    }
}

#[test]
fn in_a_cluster_a_holder_hears_of_a_failover_on_any_server() {
    let (master, replica) = pair();
    let mut here = Transcript::on(master);
    let mut there = Transcript::on(replica);
    there.check("listener: SUBSCRIBE losses             -> [subscribe, losses, 1]");
    here.check("LOCK.ACQUIRE k alice 60000 NOTIFY losses -> t1");
    there.check(
        "
        CLUSTER FAILOVER                                -> OK
        listener:                                       -> [message, losses, alice]
        ",
    );
}
