//! Runs Prometheus and redis_exporter as described in docs/MONITORING.md, and checks the dashboard
//! and the alerts. `make test-monitoring` downloads the programs.

#[allow(dead_code, unused_imports, reason = "each test binary uses a part of it")]
#[path = "../support/mod.rs"]
mod support;

use serde_json::Value;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::process::{Child, Command, Stdio};
use support::server::free_port;
use support::{Server, eventually};

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// A program that is killed at the end of the test.
struct Running(Child);

impl Drop for Running {
    fn drop(&mut self) {
        self.0.kill().expect("our own child");
        self.0.wait().expect("our own child");
    }
}

fn program(name: &str) -> Command {
    let path = Path::new(ROOT).join("target/monitoring/bin").join(name);
    assert!(path.exists(), "{} is missing: run `make test-monitoring`", path.display());
    let mut program = Command::new(path);
    program.current_dir(ROOT).stdin(Stdio::null());
    program
}

fn start(program: &mut Command) -> Running {
    Running(program.stderr(Stdio::null()).spawn().expect("the program starts"))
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

#[test]
fn every_panel_of_the_dashboard_shows_data() {
    let server = Server::start();
    server.client().say("LOCK.ACQUIRE k holder 600000");
    server.client().say("LOCK.ACQUIRE k waiter 600000 QUEUE 600000");
    let [exporter_port, port] = [free_port(), free_port()];
    let command = block("redis_exporter --").replace(":6379", &format!(":{}", server.port()));
    let _exporter = start(
        program("prometheus-redis-exporter")
            .args(command.split_whitespace().skip(1))
            .arg(format!("--web.listen-address=127.0.0.1:{exporter_port}")),
    );
    let folder = tempfile::tempdir().expect("a folder");
    let config = block("scrape_configs:")
        .replace("127.0.0.1:9121", &format!("127.0.0.1:{exporter_port}"))
        .replace("[packaging/", &format!("[{ROOT}/packaging/"));
    let config = format!("global: {{scrape_interval: 1s, evaluation_interval: 1s}}\n{config}");
    fs::write(folder.path().join("prometheus.yml"), config).expect("our own file");
    let _prometheus = start(
        program("prometheus")
            .arg(format!("--config.file={}", folder.path().join("prometheus.yml").display()))
            .arg(format!("--storage.tsdb.path={}", folder.path().display()))
            .arg(format!("--web.listen-address=127.0.0.1:{port}")),
    );
    let dashboard = fs::read(Path::new(ROOT).join("packaging/monitoring/dashboard.json"));
    let dashboard: Value = serde_json::from_slice(&dashboard.expect("a file")).expect("JSON");
    for panel in dashboard["panels"].as_array().expect("panels") {
        for target in panel["targets"].as_array().expect("targets") {
            let expression = target["expr"].as_str().expect("an expression");
            let variables = [("$instance", ".*"), ("$__rate_interval", "10s"), ("$__range", "1m")];
            let expression = variables
                .iter()
                .fold(expression.to_owned(), |text, (name, value)| text.replace(name, value));
            let result = eventually(&format!("{}: {expression}", panel["title"]), || {
                query(port, &expression).filter(|result| !result.is_empty())
            });
            if panel["title"] == "Waiting clients" {
                assert_eq!(result[0]["value"][1], "1", "the waiter with QUEUE counts");
            }
        }
    }
    for expression in
        [r#"ALERTS{alertname="RedisLockNoHandOver"}"#, r#"redis_instance_info{role="master"}"#]
    {
        eventually(expression, || query(port, expression).filter(|result| !result.is_empty()));
    }
}

#[test]
fn each_alert_fires_when_it_should() {
    let output = program("promtool")
        .args(["test", "rules", "tests/monitoring/alerts_test.yml"])
        .output()
        .expect("promtool runs");
    assert!(output.status.success(), "{output:?}");
}
