//! The properties of every address.

#[allow(dead_code, reason = "the program uses the rest")]
#[path = "../../cli/src/address/syntax.rs"]
mod syntax;

use crate::failure::USAGE;
use redis_lock_client::parse_url;
use redis_lock_client::redis::{ConnectionAddr, ConnectionInfo};
use syntax::{Kind, parse};

const SECRET: &str = "hunter2";
const SCHEMES: [&str; 4] = ["redis", "redis+sentinel", "redis+cluster", "rediss+majority"];

pub fn check(text: &str) {
    match parse(text) {
        Ok((kind, hosts)) => check_hosts(text, &kind, &hosts),
        Err(failure) => assert_eq!(failure.code, USAGE, "{}", failure.message),
    }
    // Each input tries only one scheme, which keeps the target fast.
    let scheme = SCHEMES[text.len() % SCHEMES.len()];
    an_encoded_password_arrives_whole(scheme, text);
    no_message_shows_a_password(scheme, text);
}

/// Checks that the hosts differ only in their names and ports, and that TLS is never dropped.
fn check_hosts(address: &str, kind: &Kind, hosts: &[ConnectionInfo]) {
    let lower_case = address.trim().to_lowercase();
    let wants_tls = lower_case.starts_with("rediss") || lower_case.starts_with("valkeys");
    let first = hosts.first().expect("a host");
    for (index, host) in hosts.iter().enumerate() {
        assert_same_login(host, first);
        assert_eq!(matches!(host.addr(), ConnectionAddr::TcpTls { .. }), wants_tls);
        assert!(hosts[..index].iter().all(|other| other.addr() != host.addr()));
    }
    if matches!(kind, Kind::Single) {
        let of_package = parse_url(address).expect("the package accepts the same address");
        assert_eq!(hosts.len(), 1);
        assert_eq!(first.addr(), of_package.addr());
        assert_same_login(first, &of_package);
    }
}

fn assert_same_login(host: &ConnectionInfo, other: &ConnectionInfo) {
    let login = host.redis_settings();
    let other = other.redis_settings();
    assert_eq!(login.db(), other.db());
    assert_eq!(login.username(), other.username());
    assert_eq!(login.password(), other.password());
}

fn an_encoded_password_arrives_whole(scheme: &str, password: &str) {
    let mut encoded = password.to_owned();
    for reserved in *b"%/?#&@" {
        encoded = encoded.replace(char::from(reserved), &format!("%{reserved:X}"));
    }
    let address = format!("{scheme}://user:{encoded}@host/2");
    let (_, hosts) = parse(&address).unwrap_or_else(|failure| panic!("{}", failure.message));
    assert_eq!(hosts[0].redis_settings().password(), Some(password));
}

/// Tries a password that is not encoded. Messages also show the names of hosts.
fn no_message_shows_a_password(scheme: &str, middle: &str) {
    let shown = match parse(&format!("{scheme}://user:{SECRET}{middle}{SECRET}@host/2")) {
        Ok((_, hosts)) => hosts.iter().map(|host| host.addr().to_string()).collect(),
        Err(failure) => failure.message,
    };
    assert!(!shown.contains(SECRET), "{shown}");
}
