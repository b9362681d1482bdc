//! Checks the table `tests/ports.txt`, and the launchers that cannot read it.

use crate::support::in_repository;
use crate::support::ports::{Launcher, MAX_BLOCK_PORTS, free_port};
use std::collections::BTreeMap;
use std::fs;

const BUS_OFFSET: u16 = 10_000;

/// Returns each port on which a server of this launcher can listen.
fn ports_with_bus(launcher: &Launcher) -> Vec<u16> {
    let mut ports = Vec::from_iter(launcher.ports.clone());
    assert!(!ports.is_empty(), "{} has no ports", launcher.name);
    if launcher.has_bus {
        ports.extend(launcher.ports.clone().map(|port| port + BUS_OFFSET));
    }
    ports
}

#[test]
fn no_two_launchers_share_a_port() {
    let mut owners = BTreeMap::new();
    for launcher in Launcher::all() {
        for port in ports_with_bus(&launcher) {
            if let Some(other) = owners.insert(port, launcher.name) {
                panic!("{other} and {} share port {port}", launcher.name);
            }
        }
    }
}

#[test]
fn no_launcher_takes_a_port_of_the_kernel_or_of_a_developers_server() {
    const WITHOUT_ROOT: u16 = 1_024;
    const EPHEMERAL: u16 = 32_768;
    const NEIGHBOURS: u16 = 50;
    for launcher in Launcher::all() {
        for port in ports_with_bus(&launcher) {
            let is_near = |usual: u16| port.abs_diff(usual) <= NEIGHBOURS;
            let is_usual = [6_379, 16_379, 26_379].into_iter().any(is_near);
            let is_allowed = (WITHOUT_ROOT..EPHEMERAL).contains(&port) && !is_usual;
            assert!(is_allowed, "{} has port {port}", launcher.name);
        }
    }
}

#[test]
fn the_testkit_can_reserve_each_block_of_its_range() {
    let ports = Launcher::named("testkit").ports;
    assert!(ports.contains(&free_port()));
    let markers = Launcher::named("testkit-blocks").ports;
    assert_eq!(markers.len(), ports.len().div_ceil(MAX_BLOCK_PORTS));
}

/// Asserts that a file has each of `texts`, with the numbers of the launcher's row in place of the
/// words in braces. The file may group digits with underscores.
#[track_caller]
fn assert_agrees(launcher: &str, path: &str, texts: &[&str]) {
    let ports = Launcher::named(launcher).ports;
    let source = fs::read_to_string(in_repository(path)).expect("a launcher's source");
    let source = source.replace('_', "");
    for text in texts {
        let expected = text
            .replace("{first}", &ports.start().to_string())
            .replace("{last}", &ports.end().to_string())
            .replace("{count}", &ports.len().to_string())
            .replace("{pairs}", &(ports.len() / 2).to_string())
            .replace("{last - first}", &(ports.len() - 1).to_string());
        assert!(source.contains(&expected.replace('_', "")), "{path} lacks: {expected}");
    }
}

#[test]
fn the_constants_of_the_launchers_agree_with_the_table() {
    let java = "clients/java/src/test/java/io/github/redislock/Server.java";
    assert_agrees("java", java, &["FIRST_PORT = {first};", "PORT_COUNT = {count};"]);
    assert_agrees("node", "clients/node/test/scene.ts", &["=> {first} + (ports++ % {pairs}) * 2;"]);
    let go = "({first} + (firstPort+usedPorts.Add(1))%{count})";
    assert_agrees("go", "clients/go/servers_test.go", &[go]);
    let redsync = "({first} + rand.IntN({count}))";
    assert_agrees("redsync", "clients/go/redsync/redsync_test.go", &[redsync]);
    assert_agrees("with-server", "scripts/with-server", &["shuf -i {first}-{last} "]);
    let demo = ["map_or(Ok({first}),", "first.checked_add({last - first})"];
    assert_agrees("failover-demo", "examples/failover.rs", &demo);
}
