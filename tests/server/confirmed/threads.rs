//! Reports of replicas with and without I/O threads.

use super::{SETTINGS, confirmed, end_doubt, granted, token_in_time};
use crate::support::{Server, Version, Waiter, catch_up, eventually, in_a_row, now, replica_of};

fn with_threads(threads: &str) -> Vec<&str> {
    [&SETTINGS[..], &[threads]].concat()
}

/// Unasked, a replica reports only once a second, so each round would take a second or more.
#[test]
fn grants_are_confirmed_with_and_without_io_threads() {
    let one = with_threads("io-threads 1");
    let four = with_threads("io-threads 4");
    for (of_master, of_replica) in [(&one, &one), (&one, &four), (&four, &one), (&four, &four)] {
        let server = Server::with(of_master);
        let _replica = replica_of(&server, of_replica);
        let mut master = server.client();
        end_doubt(&mut master);
        granted(&mut master, "first", "alice");
        let mut keys = (0..).map(|number| format!("k{number}"));
        in_a_row(5, "no grant waits for a periodic report", || {
            let key = keys.next().expect("a key");
            let asked = now();
            confirmed(&mut master, &format!("LOCK.ACQUIRE {key} alice 60000"));
            // The master grants this lock outside of a command, when the key expires.
            let line = format!("LOCK.ACQUIRE {key} bob 60000 BLOCK 0");
            let mut bob = Waiter::joins(&server, &mut master, &line);
            master.say(&format!("PEXPIRE {key} 1"));
            token_in_time(&mut bob).is_some() && asked.elapsed().as_millis() < 900
        });
    }
}

#[test]
fn a_replica_does_not_write_to_a_connection_that_an_io_thread_owns() {
    for threads in ["io-threads 1", "io-threads 4"] {
        // Without confirmed grants, the master asks for no reports.
        let server = Server::start();
        let replica = replica_of(&server, &with_threads(threads));
        let mut master = server.client();
        let mut replica = replica.client();
        master.acquired("k", "alice", 60_000);
        catch_up(&mut master, &mut replica);
        let is_shared =
            threads != "io-threads 1" && Version::of(&mut replica).gives_master_to_io_thread();
        eventually("the replica reports only on a connection of the main thread", || {
            let has_reported = replica.text("INFO commandstats").contains("cmdstat_replconf");
            (has_reported != is_shared).then_some(())
        });
    }
}

#[test]
fn requests_for_reports_stay_out_of_the_aof() {
    let server = Server::with(&[&SETTINGS[..], &["appendonly yes", "appendfsync always"]].concat());
    let _replica = replica_of(&server, &SETTINGS);
    let mut master = server.client();
    end_doubt(&mut master);
    granted(&mut master, "k", "alice");
    let files = std::fs::read_dir(server.directory().join("appendonlydir")).expect("a folder");
    let files = files.flat_map(|file| std::fs::read(file.expect("a file").path()).expect("a file"));
    let aof = String::from_utf8_lossy(&files.collect::<Vec<_>>()).into_owned();
    assert!(aof.contains("LOCK._GRANT") && !aof.contains("REPLCONF"), "{aof}");
}

/// The server aborts if a module propagates anything while writes are paused.
#[test]
fn a_master_asks_for_no_report_while_writes_are_paused() {
    let mut server = Server::with(&SETTINGS);
    let _replica = replica_of(&server, &SETTINGS);
    let mut master = server.client();
    end_doubt(&mut master);
    granted(&mut master, "k", "alice");
    let mut bob = Waiter::joins(&server, &mut master, "LOCK.ACQUIRE k bob 60000 BLOCK 0");
    for line in ["MULTI", "LOCK.RELEASE k alice", "CLIENT PAUSE 60000 WRITE", "EXEC"] {
        master.say(line);
    }
    bob.reply();
    server.assert_healthy();
}
