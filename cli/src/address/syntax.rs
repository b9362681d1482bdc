//! The syntax of an address. `make fuzz` runs this file with any input, so it must do no I/O.

use crate::failure::{Failure, Result};
use redis_lock_client::parse_url;
use redis_lock_client::redis::{ConnectionInfo, RedisConnectionInfo};

const SCHEMES: &str = "it must begin with redis://, redis+sentinel://, redis+cluster://, \
                       redis+majority:// or unix://; for TLS, write rediss instead of redis";

pub enum Kind {
    Single,
    Cluster,
    Majority,
    Sentinel { name: String, login: RedisConnectionInfo },
}

/// Returns the kind of an address, and its hosts.
pub fn parse(address: &str) -> Result<(Kind, Vec<ConnectionInfo>)> {
    let (kind, urls) = split(address.trim())?;
    let mut hosts = Vec::<ConnectionInfo>::new();
    for url in urls {
        let host = parse_url(&url)?;
        if hosts.iter().any(|other| other.addr() == host.addr()) {
            return Err(invalid(format!("it names {} twice", host.addr())));
        }
        hosts.push(host);
    }
    Ok((kind, hosts))
}

/// Turns an address with several hosts into an ordinary URL for each host.
fn split(url: &str) -> Result<(Kind, Vec<String>)> {
    let (scheme, rest) = url.split_once("://").ok_or_else(|| invalid(SCHEMES))?;
    let scheme = scheme.to_ascii_lowercase();
    let (scheme, kind) = scheme.split_once('+').unwrap_or((&scheme, ""));
    if matches!((scheme, kind), ("unix", "") | ("redis" | "valkey", "unix")) {
        return Ok((Kind::Single, vec![url.to_owned()]));
    }
    if !matches!(scheme, "redis" | "rediss" | "valkey" | "valkeys")
        || !matches!(kind, "" | "sentinel" | "cluster" | "majority")
    {
        return Err(invalid(SCHEMES));
    }
    let (login, rest) = rest.split_at(rest.rfind('@').map_or(0, |at| at + 1));
    // Report this mistake first, because it causes other errors.
    if login.contains(['/', '?', '#']) {
        parse_url(url)?;
    }
    let (rest, query) = rest.split_at(rest.find(['?', '#']).unwrap_or(rest.len()));
    let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
    let hosts = Vec::from_iter(hosts.split(',').map(str::trim));
    // A shell or a unit file ends the address at a space, which leaves a comma at its end.
    if hosts.len() > 1 && hosts.contains(&"") {
        return Err(invalid("a host is missing at a comma; put an address with spaces in quotes"));
    }
    let (kind, db, port) = match (kind, path.split_once('/').unwrap_or((path, ""))) {
        ("cluster", _) => (Kind::Cluster, path, ":6379"),
        ("majority", _) => (Kind::Majority, path, ":6379"),
        ("sentinel", ("", _)) => return Err(invalid("it must end with /NAME, the master's name")),
        ("sentinel", (name, db)) => {
            let no_login = RedisConnectionInfo::default();
            (Kind::Sentinel { name: name.to_owned(), login: no_login }, db, ":26379")
        }
        _ if hosts.len() > 1 => {
            return Err(invalid(
                "several hosts need redis+sentinel, redis+cluster or redis+majority",
            ));
        }
        _ => return Ok((Kind::Single, vec![url.to_owned()])),
    };
    let url_of = |host: &str| {
        let port = if host.contains(':') && !host.ends_with(']') { "" } else { port };
        format!("{scheme}://{login}{host}{port}/{db}{query}")
    };
    Ok((kind, hosts.into_iter().map(url_of).collect()))
}

/// The message leaves out the address, which can contain a password.
pub fn invalid(reason: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("the address is invalid: {reason}"))
}
