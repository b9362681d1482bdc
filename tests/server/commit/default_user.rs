//! Older servers load the AOF's transactions with the rights of the user `default`. The module
//! refuses each write that a restart of such a server would drop.

use crate::durability::aof_file;
use crate::guard::scan::{ARGS, KEYS, guarded_in, refill, replies};
use crate::support::resp::Wire;
use crate::support::{Client, Server};
use std::collections::BTreeSet;
use std::fs;

const SETTINGS: [&str; 2] = ["appendonly yes", "user admin on nopass ~* &* +@all"];
const REFUSED: &str = "has run nothing: a restart could lose this write";

fn admin(server: &Server) -> Client {
    let mut client = server.client();
    client.say("AUTH admin any");
    client
}

/// The test's own starts need these commands.
fn line_for_default(rules: &str) -> String {
    format!("user default on nopass {rules} +info +dbsize +shutdown")
}

/// The server itself shows whether it has the fault, so this also tests the list of versions.
#[test]
fn a_commit_is_refused_exactly_where_a_restart_drops_the_same_transaction() {
    let plain = ["INCR data:sold", "SORT data:list STORE data:sorted"];
    let by_pattern = [plain[0], "SORT data:list BY data:weight:* STORE data:sorted"];
    let unsorted = [plain[0], "SORT data:list BY nosort STORE data:sorted"];
    let cut_option = [plain[0], "SORT data:list BY\0x data:weight:* STORE data:sorted"];
    let odd_target = [plain[0], "SORT data:list STORE get STORE data:sorted"];
    let all_rules = [
        "",
        "~* +@all",
        "~data:* +@all",
        "~other:* +@all",
        "%R~* +@all",
        "~* +@all -@dangerous",
        "~* +@all -@write",
        "~* +@all -@hash -get",
        "(~data:* +@all)",
    ];
    let with_pattern = [
        "~data:* +@all",
        "~* +@all -get",
        "~* +@all -@dangerous",
        "%R~* +@all",
        "~data:* +@all (%R~* +get)",
        "~data:* +@all (%R~* +sort)",
        "~data:* +@all (~* +sort)",
        "~[^s]* +@all",
        "~ ~data:* +@all",
        "%RW~* +@all -flushall",
        "~data:* %R~* +@all",
    ];
    let cases = (all_rules.map(|rules| (rules, plain)).into_iter())
        .chain(with_pattern.map(|rules| (rules, by_pattern)))
        .chain([("~* +@all -@dangerous", unsorted), ("~data:* +@all", unsorted)])
        .chain([("~data:* +@all", cut_option), ("~* +@all -@dangerous", odd_target)]);
    for (rules, commands) in cases {
        let mut server = Server::with(&[SETTINGS[0], SETTINGS[1], &line_for_default(rules)]);
        let mut client = admin(&server);
        client.say("RPUSH data:list 1");
        let token = client.acquired("k", "alice", 600_000);
        let commit = format!("LOCK.COMMIT k {token} {}", super::counted(&commands));
        let reply = client.try_call(&Vec::from_iter(commit.split(' ')));
        if let Err(error) = &reply {
            assert!(error.to_string().contains(REFUSED), "{rules}: {error}");
            assert!(!client.exists("data:sold"), "{rules}");
            for command in ["MULTI", commands[0], commands[1], "EXEC"] {
                client.say(command);
            }
        }
        server.stop();
        server.start_again();
        let is_kept = admin(&server).number("EXISTS data:sold data:sorted") == 2;
        assert_eq!(is_kept, reply.is_ok(), "{rules}");
    }
}

#[test]
fn reads_and_servers_without_an_aof_need_no_rights_of_default() {
    let server = Server::with(&[SETTINGS[0], SETTINGS[1], &line_for_default("")]);
    let mut client = admin(&server);
    let token = client.acquired("k", "alice", 600_000);
    client.say(&format!("LOCK.GUARD k {token} GET a"));
    client.say(&format!("LOCK.COMMIT k {token} 2 GET a 4 SORT b BY c*"));
    client.say("CONFIG SET appendonly no");
    client.say(&format!("LOCK.GUARD k {token} SET a 1"));
}

/// Returns the names of the commands in a part of an AOF.
fn names_in(aof: &[u8]) -> BTreeSet<String> {
    let text = String::from_utf8_lossy(aof).to_lowercase();
    let lines = Vec::from_iter(text.split("\r\n"));
    let starts = lines.windows(3).filter(|it| it[0].starts_with('*') && it[1].starts_with('$'));
    starts.map(|it| it[2].to_owned()).collect()
}

/// The server stores some commands as others, such as EXPIRE as PEXPIREAT.
#[test]
fn a_write_is_refused_if_default_may_not_run_what_the_aof_gets_for_it() {
    // With `everysec`, a slow disk delays the writes.
    let server = Server::with(&[SETTINGS[0], SETTINGS[1], "appendfsync no"]);
    let mut client = admin(&server);
    let token = client.acquired("k", "alice", 600_000);
    let mut wire = Wire::connect(server.port());
    replies(&mut wire, &["AUTH admin any".to_owned()]);
    let mut is_refused = |wire: &mut Wire, denied: &str, call: &str| {
        client.say(&format!("ACL SETUSER default +@all -{denied}"));
        let reply = replies(wire, &[format!("LOCK.GUARD k {token} {call}")]).remove(0);
        client.say("ACL SETUSER default +@all");
        String::from_utf8_lossy(&reply).contains(REFUSED)
    };
    if !is_refused(&mut wire, "set", "SET string 1") {
        return; // The first test proves that this server has no such fault.
    }
    let path = aof_file::path(&server);
    for command in guarded_in(&server, "write") {
        let mut tested = BTreeSet::from(["multi", "exec"].map(String::from));
        for key in KEYS {
            refill(&mut wire);
            let calls = ARGS.map(|args| format!("{command} {}", args.replace('K', key)));
            // Nothing loads this file, and the server appends to it.
            fs::write(&path, "").expect("an AOF file");
            let answers = replies(&mut wire, &calls);
            let Some(valid) = answers.iter().position(|reply| reply[0] != b'-') else { continue };
            for stored in &names_in(&fs::read(&path).expect("an AOF file")) - &tested {
                assert!(is_refused(&mut wire, &stored, &calls[valid]), "{command}: {stored}");
                tested.insert(stored);
            }
        }
    }
}
