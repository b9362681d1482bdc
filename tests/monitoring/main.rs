//! Runs Prometheus and redis_exporter as described in docs/MONITORING.md, and checks the dashboard
//! and the alerts. `make test-monitoring` downloads the programs.

use redis_lock_testkit as support;
use serde_json::Value;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Command, Stdio};
use support::server::free_port;
use support::{Client, Process, Server, eventually, replica_of};
use tempfile::TempDir;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

fn program(name: &str) -> Command {
    let path = Path::new(ROOT).join("target/monitoring/bin").join(name);
    assert!(path.exists(), "{} is missing: run `make test-monitoring`", path.display());
    let mut program = Command::new(path);
    program.current_dir(ROOT).stdin(Stdio::null());
    program
}

fn start(program: &mut Command) -> Process {
    Process::start(program.stderr(Stdio::null()))
}

/// Returns the code block of docs/MONITORING.md that contains `text`.
fn block(text: &str) -> String {
    let page = fs::read_to_string(Path::new(ROOT).join("docs/MONITORING.md")).expect("text");
    let mut blocks = page.split("```").skip(1).step_by(2);
    let block = blocks.find(|block| block.contains(text)).expect("a block");
    block.split_once('\n').expect("more lines").1.to_owned()
}

/// Sends a query to Prometheus, and returns the result.
fn query(port: u16, expression: &str) -> Option<Vec<Value>> {
    let encode = |byte: u8| match byte.is_ascii_alphanumeric() {
        true => char::from(byte).to_string(),
        false => format!("%{byte:02X}"),
    };
    let expression: String = expression.bytes().map(encode).collect();
    let mut connection = TcpStream::connect(("127.0.0.1", port)).ok()?;
    write!(connection, "GET /api/v1/query?query={expression} HTTP/1.0\r\n\r\n").ok()?;
    let mut response = String::new();
    connection.read_to_string(&mut response).ok()?;
    let body: Value = serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()?;
    body["data"]["result"].as_array().cloned()
}

/// An exporter and a Prometheus that watch one server.
struct Monitor {
    port: u16,
    _programs: [Process; 2],
    _folder: TempDir,
}

impl Monitor {
    fn start(server: &Server, config: &str) -> Self {
        let [exporter_port, port] = [free_port(), free_port()];
        let command = block("redis_exporter --").replace(":6379", &format!(":{}", server.port()));
        assert!(command.contains("--web.listen-address 127.0.0.1:9121"), "{command}");
        let command = command.replace(":9121", &format!(":{exporter_port}"));
        let exporter =
            start(program("prometheus-redis-exporter").args(command.split_whitespace().skip(1)));
        let folder = tempfile::tempdir().expect("a folder");
        let config = config
            .replace("127.0.0.1:9121", &format!("127.0.0.1:{exporter_port}"))
            .replace("[packaging/", &format!("[{ROOT}/packaging/"));
        let config = format!("global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n{config}");
        fs::write(folder.path().join("prometheus.yml"), config).expect("our own file");
        let prometheus = start(
            program("prometheus")
                .arg(format!("--config.file={}", folder.path().join("prometheus.yml").display()))
                .arg(format!("--storage.tsdb.path={}", folder.path().display()))
                .arg(format!("--web.listen-address=127.0.0.1:{port}")),
        );
        Self { port, _programs: [exporter, prometheus], _folder: folder }
    }

    /// Waits until `expression` has a result, and returns its series.
    fn series(&self, expression: &str) -> Vec<Value> {
        eventually(expression, || query(self.port, expression).filter(|series| !series.is_empty()))
    }
}

/// Returns the values of the label `name`, in sorted order. A missing label is empty.
fn labels<'a>(series: &'a [Value], name: &str) -> Vec<&'a str> {
    let label = |series: &'a Value| series["metric"][name].as_str().unwrap_or_default();
    let mut labels: Vec<_> = series.iter().map(label).collect();
    labels.sort_unstable();
    labels
}

/// Starts a server on which one owner waits for the lock `report`.
fn server_with_stuck_report() -> Server {
    let server = Server::start();
    server.client().say("LOCK.ACQUIRE report holder 600000");
    server.client().say("LOCK.ACQUIRE report waiter 600000 QUEUE 600000");
    server
}

/// Makes one owner wait for a lock of the family `order:*`, get it, and release it.
fn hand_over_an_order(client: &mut Client) {
    client.acquired("order:7", "first", 600_000);
    client.say("LOCK.ACQUIRE order:7 second 600000 QUEUE 600000");
    client.release("order:7", "first");
    client.acquired("order:7", "second", 600_000);
    client.release("order:7", "second");
}

fn script() -> String {
    fs::read_to_string(Path::new(ROOT).join("packaging/monitoring/redislock.lua")).expect("text")
}

/// Runs `script` as the exporter does, and returns the names that begin with `prefix`.
fn exported(client: &mut Client, script: &str, prefix: &str) -> Vec<String> {
    let reply = client.call(&["EVAL", script, "0", "0"]);
    let words: Vec<String> = redis::from_redis_value(reply).expect("a list of texts");
    words.into_iter().step_by(2).filter(|name| name.starts_with(prefix)).collect()
}

fn panels() -> Vec<Value> {
    let dashboard = fs::read(Path::new(ROOT).join("packaging/monitoring/dashboard.json"));
    let dashboard: Value = serde_json::from_slice(&dashboard.expect("a file")).expect("JSON");
    dashboard["panels"].as_array().expect("panels").clone()
}

/// Returns the query of a panel's target, with values in place of Grafana's variables.
fn expression(target: &Value) -> String {
    let expression = target["expr"].as_str().expect("an expression");
    let variables = [("$instance", ".*"), ("$__rate_interval", "5m"), ("$__range", "1m")];
    variables.iter().fold(expression.to_owned(), |text, (name, value)| text.replace(name, value))
}

/// Starts a Python program that waits for the lock, and then hangs in its work.
fn start_hung_program(server: &Server, key: &str, name: &str) -> Process {
    let mut python = Command::new(Path::new(ROOT).join("scripts/python"));
    python.current_dir(ROOT).env("PYTHONPATH", "clients/python/src");
    Process::start(python.args([
        "-B",
        "tests/monitoring/hung.py",
        &server.port().to_string(),
        key,
        name,
    ]))
}

#[test]
fn the_alert_fires_for_a_hung_holder_whose_package_extends_but_not_for_a_leader() {
    // The first call installs the packages, which must not count as a wait for the lock.
    let python = Command::new(Path::new(ROOT).join("scripts/python")).args(["-c", ""]).status();
    assert!(python.expect("Python runs").success());
    let server = Server::start();
    let mut client = server.client();
    let mut programs = Vec::new();
    // The leader is older, so its alert would not come later.
    for (key, waiters) in [("leader", "1"), ("order:17", "2")] {
        programs.extend(["first", "second"].map(|name| start_hung_program(&server, key, name)));
        eventually("one holds and one waits", || {
            (client.info("redislock_queued") == waiters).then_some(())
        });
    }
    // The rule runs with seconds in place of its ten minutes. Its windows stay as they are.
    let folder = tempfile::tempdir().expect("a folder");
    let rules = folder.path().join("alerts.yml");
    let text = fs::read_to_string(Path::new(ROOT).join("packaging/monitoring/alerts.yml"));
    let text = text.expect("text").replace("for: 10m", "for: 2s").replace("600e6", "2e6");
    fs::write(&rules, text).expect("our own file");
    let config = block("scrape_configs:")
        .replace("packaging/monitoring/alerts.yml", &rules.display().to_string());
    let monitor = Monitor::start(&server, &config);

    // With these extensions, and with hand-overs of another key, the family looks healthy.
    monitor.series(
        r#"increase(redis_script_values{key="lockstats_extensions", family="(other)"}[1m]) > 0"#,
    );
    hand_over_an_order(&mut client);
    monitor.series(r#"redis_script_values{key="lockstats_waited", family="(other)"} == 1"#);
    let alerts = monitor.series(
        r#"ALERTS{alertname="RedisLockNoHandOver", alertstate="firing", key="lockstats_blocking_hold_us"}"#,
    );
    assert_eq!(labels(&alerts, "family"), ["(other)"]);
    monitor.series(
        r#"redis_script_values{key="lockstats_blocking_hold_us", family="(leader)"} > 2e6"#,
    );
    eventually("the leader has no alert", || {
        query(monitor.port, r#"ALERTS{family="(leader)"}"#)?.is_empty().then_some(())
    });
}

#[test]
fn every_panel_of_the_dashboard_shows_data_without_patterns() {
    let server = server_with_stuck_report();
    let mut client = server.client();
    let monitor = Monitor::start(&server, &block("scrape_configs:"));
    // A mean has a value only if waits and holds have ended between two scrapes.
    monitor.series(r#"redis_script_values{key="redislock_locks"}"#);
    hand_over_an_order(&mut client);
    monitor.series(r#"redis_script_values{key="lockstats_holds"} == 2"#);
    hand_over_an_order(&mut client);
    monitor.series(r#"redis_script_values{key="lockstats_holds"} == 4"#);

    for panel in panels() {
        let title = panel["title"].as_str().expect("a title");
        for target in panel["targets"].as_array().expect("targets") {
            let expression = expression(target);
            let series = monitor.series(&expression);
            if title == "Waiting clients" {
                monitor.series(&format!("{expression} == 1"));
            }
            if title.ends_with("by family") {
                assert!(labels(&series, "family").contains(&"(other)"), "{expression}: {series:?}");
                let is_finite = |series: &Value| {
                    let value = series["value"][1].as_str().expect("a value");
                    value.parse().is_ok_and(f64::is_finite)
                };
                assert!(series.iter().all(is_finite), "{expression}: {series:?}");
            }
        }
    }
    monitor.series(r#"redis_instance_info{role="master"}"#);
}

#[test]
fn the_alert_names_the_pattern_of_a_stuck_lock() {
    let server = server_with_stuck_report();
    let mut client = server.client();
    client.say("CONFIG SET redislock.stats-patterns report");
    hand_over_an_order(&mut client);
    let monitor = Monitor::start(&server, &block("scrape_configs:"));
    let alerts = monitor.series(r#"ALERTS{alertname="RedisLockNoHandOver"}"#);
    assert_eq!(labels(&alerts, "family"), ["report"]);
}

#[test]
fn each_pattern_gets_a_label_of_its_own() {
    let names: [(&[u8], &str); 6] = [
        (b"report", "report"),
        (br#"a",db="$x{{b}}"#, r#"a",db="$x{{b}}"#),
        (b"\xff", r"\xff"),
        (b"cut-\xe9\x8d", r"cut-\xe9\x8d"),
        (b"surrogate-\xed\xa0\x80", r"surrogate-\xed\xa0\x80"),
        ("größe-鍵-🔒".as_bytes(), "größe-鍵-🔒"),
    ];
    let server = Server::start();
    let mut client = server.client();
    let patterns = names.map(|(name, _)| name).join(&b' ');
    client.call(&[b"CONFIG".as_slice(), b"SET", b"redislock.stats-patterns", &patterns]);
    for (name, _) in names {
        client.call(&[b"LOCK.ACQUIRE".as_slice(), name, b"holder", b"600000"]);
    }
    client.say("SELECT 12");
    client.acquired("report", "holder", 600_000);

    let monitor = Monitor::start(&server, &block("scrape_configs:"));
    let series = monitor.series(r#"redis_script_values{key="lockstats_grants", db="0"} == 1"#);
    let mut expected = names.map(|(_, label)| label);
    expected.sort_unstable();
    assert_eq!(labels(&series, "family"), expected);
    let reports = monitor.series(r#"redis_script_values{key="lockstats_grants", family="report"}"#);
    assert_eq!(labels(&reports, "db"), ["0", "12"]);
    monitor.series(r#"redis_script_values{key="redislock_locks", family="", db=""} == 7"#);
}

#[test]
fn a_scrape_config_without_the_families_keeps_the_alert_of_the_server() {
    let server = server_with_stuck_report();
    let config = block("scrape_configs:");
    let (config, _) = config.split_once("    metric_relabel_configs:").expect("rules for labels");
    let alerts =
        Monitor::start(&server, config).series(r#"ALERTS{alertname="RedisLockNoHandOver"}"#);
    assert_eq!(labels(&alerts, "key"), ["redislock_longest_queue"]);
}

#[test]
fn the_script_exports_more_families_than_the_default_count_but_no_owner() {
    let patterns = Vec::from_iter(('g'..='u').map(|letter| format!("{letter}:*"))).join(" ");
    let server = Server::with(&[&format!("redislock.stats-patterns \"{patterns}\"")]);
    let mut client = server.client();
    for db in 0..16 {
        client.say(&format!("SELECT {db}"));
        for letter in 'g'..='u' {
            client.acquired(&format!("{letter}:7731"), "alice", 600_000);
        }
    }
    let mut user = server.user("+eval +info +lock.stats +lock.list (%R~*)");
    assert_eq!(exported(&mut user, &script(), "lockstats_grants ").len(), 240);
    let names = exported(&mut user, &script(), "lockstats_");
    assert_eq!(names.len(), 240 * 19, "docs/MONITORING.md names the number of series");
    assert!(!names.iter().any(|name| name.contains("alice") || name.contains("7731")));
}

#[test]
fn without_lock_stats_the_script_exports_info_and_causes_no_error() {
    let server = server_with_stuck_report();
    let mut admin = server.client();
    let script = script();
    let fields = exported(&mut admin, &script, "redislock_");
    // A server without the module does not know the command.
    let unknown = script.replace("LOCK.STATS", "LOCK.UNKNOWN");
    for (rules, script) in [
        ("+eval +info", &script),
        ("+eval +info +lock.stats", &script),
        ("+eval +info +lock.list", &script),
        ("+@all", &unknown),
    ] {
        let mut user = server.user(rules);
        // Redis 7.0 refuses the CLIENT SETINFO of each connection.
        admin.say("CONFIG RESETSTAT");
        assert_eq!(exported(&mut user, script, ""), fields, "{rules}");
        let errors = admin.text("INFO errorstats");
        assert!(!errors.contains("errorstat_"), "{rules}: {errors}");
    }

    let replica = replica_of(&server, &["replica-serve-stale-data no"]);
    assert_eq!(exported(&mut replica.client(), &script, ""), fields);
    let mut cut_off = replica.client();
    cut_off.follow(free_port());
    assert_eq!(exported(&mut cut_off, &script, ""), fields);
}

#[test]
fn each_alert_fires_when_it_should() {
    let output = program("promtool")
        .args(["test", "rules", "tests/monitoring/alerts_test.yml"])
        .output()
        .expect("promtool runs");
    assert!(output.status.success(), "{output:?}");
}
