//! Tests the commands in transactions, scripts, functions and other databases, in calls of another
//! module, on replicas, and on a server that is out of memory.

use crate::support::resp::Wire;
use crate::support::{Server, Transcript, compile, replica_of};

#[test]
fn read_only_scripts_and_functions_can_only_read_locks() {
    let library = "#!lua name=locks\n
        redis.register_function('acquire', function(keys, args) \
            return redis.call('LOCK.ACQUIRE', keys[1], args[1], 60000) end)
        redis.register_function{function_name='read', flags={'no-writes'}, callback=function(keys, args) \
            return redis.call(args[1], keys[1], unpack(args, 2)) end}";
    let mut at = Transcript::start();
    at.client.call(&["FUNCTION", "LOAD", library]);
    at.check(
        "
        FCALL acquire 1 k alice                                         -> t1
        FCALL acquire 1 k bob                                           -> nil
        FCALL_RO read 1 k LOCK.FENCE t1                                 -> 1
        FCALL read 1 free LOCK.ACQUIRE alice 60000                      -> ERR Write commands are not allowed...
        EVAL_RO \"return redis.call('LOCK.FENCE', KEYS[1])\" 1 k        -> t1
        EVAL_RO \"return redis.call('LOCK.RELEASE', KEYS[1], 'alice')\" 1 k -> ERR Write commands are not allowed...
        LOCK.FENCE k                                                    -> t1
        ",
    );
}

#[test]
fn each_protocol_has_its_own_nil() {
    let server = Server::start();
    let mut wire = Wire::connect(server.port());
    wire.send(b"LOCK.FENCE k\r\nHELLO 3\r\n").expect("the server listens");
    assert_eq!(wire.raw_reply().expect("a reply"), b"$-1\r\n");
    wire.raw_reply().expect("a greeting");
    wire.send(b"LOCK.FENCE k\r\n").expect("the server listens");
    assert_eq!(wire.raw_reply().expect("a reply"), b"_\r\n");
}

#[test]
fn a_pipeline_gets_its_replies_in_order() {
    const ROUNDS: usize = 250;
    let server = Server::start();
    let mut wire = Wire::connect(server.port());
    let round =
        "LOCK.ACQUIRE k alice 60000\r\nLOCK.ACQUIRE k bob 60000\r\nLOCK.RELEASE k alice\r\n";
    wire.send(round.repeat(ROUNDS).as_bytes()).expect("the server listens");
    for _ in 0..ROUNDS {
        let [token, nil, released] = [(); 3].map(|()| wire.reply().expect("a reply"));
        assert!(token.parse::<i64>().is_ok(), "{token}");
        assert_eq!([nil, released], ["nil", "1"]);
    }
}

/// A replica may have outdated data, so it cannot confirm that a token is live.
#[test]
fn a_replica_only_shows_locks() {
    for settings in ["replica-read-only yes", "replica-read-only no"] {
        let master = Server::start();
        master.client().acquired("k", "alice", 60_000);
        let mut at = Transcript::on(replica_of(&master, &[settings]));
        at.check(
            "
            LOCK.FENCE k                    -> READONLY a replica cannot tell whether a token is live: ask the master
            LOCK.FENCE k 5                  -> READONLY...
            LOCK.ACQUIRE k alice 60000      -> READONLY You can't write against a read only replica.
            LOCK.ACQUIRE free alice 60000   -> READONLY...
            LOCK.EXTEND k alice 60000       -> READONLY...
            LOCK.RELEASE k alice            -> READONLY...
            LOCK.GUARD k 5 SET string x     -> READONLY...
            LOCK.COMMIT k 5 2 INCR n        -> READONLY...
            DBSIZE                          -> 1
            ",
        );
        let info = at.call("", "LOCK.INFO k");
        assert!(info.starts_with("[role, replica, ") && info.contains("owner, alice"), "{info}");
    }
}

/// A call of another module has no ACL user and no connection.
#[test]
fn another_module_can_use_locks() {
    let directory = tempfile::tempdir().expect("a directory");
    let module = compile("tests/server/commands/caller.c", directory.path());
    let server = Server::with(&[&format!("loadmodule {}", module.display())]);
    Transcript::on(server).check(
        "
        CALL LOCK.ACQUIRE k alice 60000                             -> t1
        LOCK.FENCE k                                                -> t1
        CALL LOCK.ACQUIRE k bob 60000 BLOCK 0                       -> nil
        CALL LOCK.ACQUIRE k bob 60000 QUEUE 60000 NOTIFY channel    -> nil
        CALL LOCK.ACQUIRE x bob 60000                               -> u1
        CALL LOCK.ACQUIRE x alice 60000 QUEUE 60000                 -> DEADLOCK...
        CALL LOCK.ACQUIRE y bob 60000 SESSION                       -> ERR SESSION needs a connection...
        CALL LOCK.GUARD k t1 SET value 1                            -> OK
        LOCK.GUARD k t1 INCR value                                  -> 2
        CALL LOCK.COMMIT k t1 2 INCR value 2 GET value              -> [3, 3]
        CALL LOCK.RELEASE k alice                                   -> 1
        CALL LOCK.ACQUIRE k bob 60000                               -> t2
        ",
    );
}
