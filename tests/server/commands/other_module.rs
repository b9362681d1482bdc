//! Commands that another module calls. Such a call has no ACL user and no connection.

use crate::support::{Server, Transcript, compile};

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
        CALL LOCK.RELEASE k alice                                   -> 1
        CALL LOCK.ACQUIRE k bob 60000                               -> t2
        ",
    );
}
