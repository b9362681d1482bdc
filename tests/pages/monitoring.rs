//! Checks that the files in packaging/monitoring match the server and docs/MONITORING.md. `make
//! test-monitoring` tests the alerts and the dashboard with a real Prometheus.

use crate::read;
use crate::support::{Client, Server, eventually, replica_of};
use std::collections::BTreeSet;
use std::fs;

fn names<'a>(text: &'a str, prefix: &str) -> BTreeSet<&'a str> {
    let words = text.split(|it: char| !it.is_alphanumeric() && it != '_');
    words.filter(|word| word.starts_with(prefix)).collect()
}

#[test]
fn the_fields_of_info_are_documented_and_others_are_not_used() {
    let info = Server::start().client().text("INFO redislock");
    let fields = names(&info, "redislock_");
    let page = read("docs/MONITORING.md");
    assert_eq!(names(&page, "redislock_"), fields);
    for file in ["alerts.yml", "dashboard.json"] {
        let file = read(&format!("packaging/monitoring/{file}"));
        let unknown: Vec<_> = names(&file, "redislock_").difference(&fields).copied().collect();
        assert_eq!(unknown, [""; 0]);
    }
}

#[test]
fn all_alerts_are_documented() {
    let page = read("docs/MONITORING.md");
    let alerts = read("packaging/monitoring/alerts.yml");
    assert_eq!(names(&page, "RedisLock"), names(&alerts, "RedisLock"));
}

/// redis_exporter must be able to run `redislock.lua` on replicas, and on servers that are out of
/// memory.
#[test]
fn the_script_for_the_exporter_returns_all_fields_wherever_info_does() {
    let master = Server::start();
    let replica = replica_of(&master, &[]);
    let mut admin = master.client();
    let fields = names(&admin.text("INFO redislock"), "redislock_").len();
    let user = master.user("+eval +info");
    admin.say("CONFIG SET maxmemory 1");
    let script = read("packaging/monitoring/redislock.lua");
    let count = |mut client: Client| {
        let reply = client.call(&["EVAL", &script, "0"]);
        redis::from_redis_value::<Vec<String>>(reply).expect("a list").len()
    };
    assert_eq!([count(replica.client()), count(user)], [2 * fields; 2]);
}

/// Returns the number that the script exports for a field of INFO.
fn exported(client: &mut Client, field: &str) -> String {
    let reply = client.call(&["EVAL", &read("packaging/monitoring/redislock.lua"), "0"]);
    let words: Vec<String> = redis::from_redis_value(reply).expect("a list");
    words.chunks(2).find(|pair| pair[0] == field).expect("the field")[1].clone()
}

/// The alerts compare these numbers.
#[test]
fn the_script_exports_forgotten_holds_the_wait_and_the_state_of_the_lease_file() {
    let mut server = Server::with(&["appendonly no", r#"save """#]);
    let file = server.directory().join(format!("redislock-{}.leases", server.port()));
    server.client().acquired("report", "alice", 600_000);
    server.kill();
    server.start_again();
    assert_eq!(exported(&mut server.client(), "redislock_forgotten"), "1");
    assert_eq!(exported(&mut server.client(), "redislock_lease_file"), "1");

    server.kill();
    fs::write(&file, "damaged").expect("our own file");
    server.start_again();
    let mut client = server.client();
    assert_eq!(exported(&mut client, "redislock_quarantine_cause"), "7");

    // A folder in the place of the next file stops root too.
    fs::create_dir(file.with_added_extension("new")).expect("our own folder");
    fs::remove_file(&file).expect("our own file");
    eventually("the file is missed", || {
        (client.info("redislock_lease_file") == "missing").then_some(())
    });
    assert_eq!(exported(&mut client, "redislock_lease_file"), "0");
    client.say("CONFIG SET redislock.allow-second-holder yes");
    assert_eq!(exported(&mut client, "redislock_lease_file"), "-1");
}

#[test]
fn the_script_names_only_the_operators_patterns() {
    let server = Server::with(&["redislock.stats-patterns \"report job:*\""]);
    let mut client = server.client();
    let private = ["seat:42", "mail:anna", "shop:7:mail:anna", "leaderboard", "anna:leader:7"];
    for key in ["report", "job:anna"].iter().chain(&private) {
        client.acquired(key, "anna", 600_000);
    }
    client.say("LOCK.ACQUIRE mail:anna bob 600000 QUEUE 600000");
    client.say("SELECT 3");
    client.acquired("session:anna", "anna", 600_000);

    let page = read("docs/MONITORING.md");
    let (_, rest) = page.split_once("The exporter's Redis user needs\n`").expect("its rules");
    let mut exporter = server.user(rest.split('`').next().expect("its rules"));
    let reply = exporter.call(&["EVAL", &read("packaging/monitoring/redislock.lua"), "0"]);
    let words: Vec<String> = redis::from_redis_value(reply).expect("a list");
    let grants = words.chunks(2).filter_map(|pair| {
        Some(format!("{} = {}", pair[0].strip_prefix("lockstats_grants ")?, pair[1]))
    });
    let mut grants: Vec<_> = grants.collect();
    grants.sort();
    assert_eq!(
        grants,
        ["0 (leader) = 1", "0 (other) = 4", "0 job:* = 1", "0 report = 1", "3 (other) = 1"]
    );
    assert!(!words.iter().any(|word| word.contains("anna")));
}
