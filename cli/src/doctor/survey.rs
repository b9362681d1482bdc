//! Visits each master of an address, and its replicas.

use super::facts::Facts;
use super::finding::{Finding, Row, fail, skip, warn};
use crate::failure::Result;
use crate::server::{Server, beside};
use redis_lock_client::redis::{ConnectionAddr, ConnectionInfo};
use std::collections::HashSet;
use std::net::ToSocketAddrs;

const ALONE: &str = "run doctor with the address of this replica";

pub struct Survey<'key> {
    pub key: &'key str,
    pub has_sentinels: bool,
    /// The findings about addresses, such as those of servers that could not be asked.
    pub rows: Vec<Row>,
}

impl Survey<'_> {
    /// Returns the master of `host` and then its replicas. Leaves out servers that do not reply.
    pub fn group(&mut self, host: &ConnectionInfo) -> Vec<Facts> {
        let Some(named) = self.visit(host) else { return Vec::new() };
        if named.is_replica {
            let master = named.master().map_or("the master".into(), |it| it.addr().to_string());
            let finding = warn(
                "this address leads to a replica, at which no client can lock",
                format!("give clients the address of the sentinels, or of {master}"),
            );
            self.rows.push(Row { server: named.name(), check: "address", finding });
        }
        let master = named.master().and_then(|host| self.visit(&host));
        // A master does not list a replica that has lost its connection.
        let mut group = match master {
            Some(master) => vec![master, named],
            None => vec![named],
        };
        let mut visited = HashSet::new();
        for host in group[0].replicas.clone() {
            match self.replica(&host, &group) {
                // Behind a proxy, the addresses of all replicas can lead to one server.
                Ok(facts) if is_stranger(&facts, &group[0]) || !visited.insert(facts.id()) => {
                    let text = "the master lists a replica here, but another server replies";
                    self.miss(&host, skip(text, ALONE));
                }
                Ok(facts) if group.iter().any(|it| it.is(&facts)) => {}
                Ok(facts) => group.push(facts),
                Err(finding) => self.miss(&host, finding),
            }
        }
        group
    }

    fn ask(&self, host: &ConnectionInfo) -> Result<Facts> {
        Facts::gather(Server::connect(host)?, self.key, self.has_sentinels)
    }

    fn visit(&mut self, host: &ConnectionInfo) -> Option<Facts> {
        match self.ask(host) {
            Ok(facts) => Some(facts),
            Err(failure) => {
                self.miss(host, unreachable(failure.message));
                None
            }
        }
    }

    fn miss(&mut self, host: &ConnectionInfo, finding: Finding) {
        self.rows.push(Row { server: host.addr().to_string(), check: "connection", finding });
    }

    /// A master lists the addresses that its replicas use for replication. Even for a healthy
    /// replica, that address may be out of our reach, or may not match the certificate or our scheme.
    fn replica(
        &self,
        host: &ConnectionInfo,
        known: &[Facts],
    ) -> std::result::Result<Facts, Finding> {
        let message = match self.ask(host) {
            Ok(facts) => return Ok(facts),
            Err(failure) => failure.message,
        };
        let is_tls = matches!(host.addr(), ConnectionAddr::TcpTls { .. });
        if known[0].is_on("tls-replication") == Some(!is_tls) {
            return Err(skip("only one of the replication and the address uses TLS", ALONE));
        } else if !is_wrong_name(&message) {
            return Err(skip(message, format!("check that it runs, or {ALONE}")));
        }
        let mut names = known.iter().filter_map(|it| by_name(host, &it.host));
        names.find_map(|host| self.ask(&host).ok()).ok_or_else(|| {
            let cure = format!("set its replica-announce-ip to the certificate's name, or {ALONE}");
            skip("the master lists this replica by an address that its certificate lacks", cure)
        })
    }
}

fn is_stranger(server: &Facts, master: &Facts) -> bool {
    server.is_master() || server.follows_other_than(master)
}

fn is_wrong_name(message: &str) -> bool {
    message.replace(' ', "").to_lowercase().contains("notvalidforname")
}

fn unreachable(message: String) -> Finding {
    let cure = match is_wrong_name(&message) {
        true => {
            "use the certificate's name in the address, in sentinel announce-hostnames, or in cluster-announce-hostname"
        }
        false => "start the server, or correct the address or the login",
    };
    fail(message, cure)
}

/// Returns `host` with the name of `other`, if that name leads to the same machine.
fn by_name(host: &ConnectionInfo, other: &ConnectionInfo) -> Option<ConnectionInfo> {
    use ConnectionAddr::TcpTls;
    let (TcpTls { host: ip, port, .. }, TcpTls { host: name, .. }) = (host.addr(), other.addr())
    else {
        return None;
    };
    let mut addresses = (name.as_str(), *port).to_socket_addrs().ok()?;
    addresses.any(|it| it.ip().to_string() == *ip).then(|| beside(host, name, *port))
}
