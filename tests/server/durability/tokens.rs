//! Tokens increase across restarts, even if the server has lost data.

use super::aof_file::append;
use super::persistence::with_each;
use crate::support::{Client, Record, Server};

const MAX_TOKEN: u64 = (1 << 53) - 1;

/// Grants and releases a lock.
fn grant(client: &mut Client) -> i64 {
    let token = client.acquired("k", "alice", 60_000);
    client.release("k", "alice");
    token
}

#[test]
fn tokens_rise_through_many_restarts() {
    let restart = |server: &mut Server, save: &dyn Fn(usize, &mut Client), name: &str| {
        let mut last = 0;
        for turn in 0..12 {
            let mut client = server.client();
            for _ in 0..3 {
                let token = grant(&mut client);
                assert!(token > last, "{name}, restart {turn}: {token} after {last}");
                last = token;
            }
            save(turn, &mut client);
            server.crash();
        }
    };
    with_each(|persistence| {
        let save = |_, client: &mut Client| (persistence.save)(client);
        restart(&mut persistence.server(), &save, persistence.name);
    });
    restart(&mut Server::start(), &|_, _| {}, "nothing is saved");
    let sometimes = |turn, client: &mut Client| {
        if turn % 4 == 1 {
            client.say("SAVE");
        }
    };
    restart(&mut Server::start(), &sometimes, "an old file");
}

/// Tokens contain the current time, but RAISE can set a token that is ahead of the clock. After a
/// restart, the server must read the raised token from the RDB file, and issue larger tokens.
#[test]
fn tokens_rise_above_a_raised_one_that_was_saved() {
    let mut server = Server::start();
    let mut client = server.client();
    let raised = client.acquired("k", "alice", 60_000) + (1 << 33);
    client.say(&format!("LOCK.EXTEND k alice 60000 RAISE {raised}"));
    client.release("k", "alice");
    client.say("SAVE");
    let lost = (0..1_000).map(|_| grant(&mut client)).max();
    assert!(lost > Some(raised));
    server.crash();
    assert!(Some(grant(&mut server.client())) > lost);
}

/// Starts a server with an AOF file that contains the lock `k` with `token`.
fn started_with(token: u64) -> Server {
    started_with_record(&Record::new(b"alice", token, 60_000))
}

/// Starts a server with an AOF file that contains the lock `k` with the hold in `record`.
fn started_with_record(record: &Record) -> Server {
    let mut server = Server::with(&["appendonly yes"]);
    server.kill();
    append(&server, &[&[b"LOCK._GRANT", b"k", &record.written()]]);
    server.start_again();
    server
}

#[test]
fn tokens_rise_above_those_of_a_server_whose_clock_was_ahead() {
    const SOME_YEARS_AHEAD: u64 = 1 << 51;
    let mut server = started_with(SOME_YEARS_AHEAD);
    let mut client = server.client();
    assert_eq!(client.fence("k"), Some(SOME_YEARS_AHEAD as i64));
    assert!(client.acquired("other", "bob", 60_000) > SOME_YEARS_AHEAD as i64);
    server.assert_healthy();
}

#[test]
fn a_server_without_tokens_grants_nothing_and_keeps_its_holds() {
    let mut server = started_with(MAX_TOKEN);
    let mut client = server.client();
    let error = client.error_of("LOCK.ACQUIRE other bob 60000");
    assert!(error.starts_with("ERR no fencing tokens are left"), "{error}");
    assert!(!client.exists("other"));
    assert_eq!(client.fence("k"), Some(MAX_TOKEN as i64));
    assert_eq!(client.release("k", "alice"), 1);
    server.assert_healthy();
}

/// The lowest three bits of a token are a generation number, which changes with each promotion. In
/// an AOF file, the RDB part can be older than the latest promotion.
#[test]
fn the_generation_of_the_latest_grant_survives_a_restart() {
    let hold = Record { generation: 3, ..Record::new(b"alice", (1 << 41) + 3, 60_000) };
    let server = started_with_record(&hold);
    assert_eq!(server.client().acquired("other", "bob", 60_000) % 8, 3);
}
