//! Reads the address of the servers, with their passwords and certificates.

use crate::args::Connection;
use crate::failure::{Failure, Result};
use redis_lock_client::Client;
use redis_lock_client::redis::sentinel::{SentinelClientBuilder, SentinelServerType};
use redis_lock_client::redis::{
    self, ClientTlsConfig, ConnectionAddr, ConnectionInfo, IntoConnectionInfo, RedisConnectionInfo,
    TlsCertificates, TlsMode,
};
use std::path::PathBuf;

pub enum Kind {
    Single,
    Cluster,
    Majority,
    Sentinel { name: String, login: RedisConnectionInfo },
}

pub struct Address {
    pub kind: Kind,
    /// The hosts in the address, each with the login for the servers. There is at least one.
    pub hosts: Vec<ConnectionInfo>,
    certificates: TlsCertificates,
}

impl Address {
    pub fn read(args: &Connection) -> Result<Self> {
        let from_variable = std::env::var("REDIS_URL").ok().filter(|it| !it.is_empty());
        let url = args.url.as_deref().or(from_variable.as_deref()).unwrap_or("redis://127.0.0.1");
        let (mut kind, urls) = split(url)?;
        if let (Kind::Sentinel { login, .. }, Some(password)) =
            (&mut kind, read_password(&args.sentinel_password_file)?)
        {
            *login = login.clone().set_password(password);
        }
        let client_tls = read(&args.cert)?.zip(read(&args.cert_key)?);
        let certificates = TlsCertificates {
            client_tls: client_tls
                .map(|(client_cert, client_key)| ClientTlsConfig { client_cert, client_key }),
            root_cert: read(&args.cacert)?,
        };
        let password = read_password(&args.password_file)?;
        let mut hosts = Vec::new();
        for url in urls {
            let mut host = url.into_connection_info().map_err(invalid)?;
            let login = host.redis_settings().clone();
            if args.url.is_some() && login.password().is_some() {
                return Err(Failure::usage(
                    "other users can see arguments: put the password into REDIS_URL or --password-file",
                ));
            }
            if let Some(password) = &password {
                host = host.set_redis_settings(login.set_password(password));
            }
            // This opens no connection, but chooses the cryptography for TLS.
            Client::open(host.clone())?;
            if args.cacert.is_some() || args.cert.is_some() {
                let client = redis::Client::build_with_tls(host, certificates.clone());
                host = client.map_err(Failure::usage)?.get_connection_info().clone();
            }
            hosts.push(host);
        }
        Ok(Self { kind, hosts, certificates })
    }

    pub fn client(&self) -> Result<Client> {
        let hosts = self.hosts.iter().cloned();
        Ok(match &self.kind {
            Kind::Single => Client::open(self.hosts[0].clone())?,
            Kind::Cluster => Client::cluster(hosts)?,
            Kind::Majority => Client::quorum(hosts)?,
            Kind::Sentinel { name, login } => self.sentinels(name, login).map_err(invalid)?,
        })
    }

    fn sentinels(&self, name: &str, own_login: &RedisConnectionInfo) -> redis::RedisResult<Client> {
        let hosts = self.hosts.iter().map(|host| host.addr().clone());
        let login = self.hosts[0].redis_settings();
        let mut builder = SentinelClientBuilder::new(hosts, name, SentinelServerType::Master)?
            .set_client_to_redis_db(login.db());
        if let Some(user) = login.username() {
            builder = builder.set_client_to_redis_username(user);
        }
        if let Some(password) = login.password() {
            builder = builder.set_client_to_redis_password(password);
        }
        if let Some(password) = own_login.password() {
            builder = builder.set_client_to_sentinel_password(password);
        }
        if matches!(self.hosts[0].addr(), ConnectionAddr::TcpTls { .. }) {
            builder = builder
                .set_client_to_redis_tls_mode(TlsMode::Secure)
                .set_client_to_redis_certificates(self.certificates.clone())
                .set_client_to_sentinel_certificates(self.certificates.clone());
        }
        builder.build().map(Client::sentinel)
    }
}

/// Turns an address with several hosts into an ordinary URL for each host.
fn split(url: &str) -> Result<(Kind, Vec<String>)> {
    let (scheme, rest) =
        url.split_once("://").ok_or_else(|| invalid("it must begin with redis://"))?;
    let (login, rest) = rest.split_at(rest.rfind('@').map_or(0, |at| at + 1));
    let (hosts, path) = rest.split_once('/').unwrap_or((rest, ""));
    let (scheme, kind) = scheme.split_once('+').unwrap_or((scheme, ""));
    let (kind, db, port) = match (kind, path.split_once('/').unwrap_or((path, ""))) {
        ("cluster", _) => (Kind::Cluster, path, ":6379"),
        ("majority", _) => (Kind::Majority, path, ":6379"),
        ("sentinel", ("", _)) => return Err(invalid("it must end with /NAME, the master's name")),
        ("sentinel", (name, db)) => {
            (Kind::Sentinel { name: name.to_owned(), login: Default::default() }, db, ":26379")
        }
        _ if hosts.contains(',') => {
            return Err(invalid(
                "several hosts need redis+sentinel, redis+cluster or redis+majority",
            ));
        }
        _ => return Ok((Kind::Single, vec![url.to_owned()])),
    };
    let mut urls = Vec::new();
    for host in hosts.split(',') {
        let port = if host.contains(':') && !host.ends_with(']') { "" } else { port };
        let url = format!("{scheme}://{login}{host}{port}/{db}");
        if urls.contains(&url) {
            return Err(invalid(format!("it names {host} twice")));
        }
        urls.push(url);
    }
    Ok((kind, urls))
}

/// The message leaves out the address, which can contain a password.
fn invalid(reason: impl std::fmt::Display) -> Failure {
    Failure::usage(format!("the address is invalid: {reason}"))
}

fn read(path: &Option<PathBuf>) -> Result<Option<Vec<u8>>> {
    let Some(path) = path else { return Ok(None) };
    let explain = |error| Failure::usage(format!("cannot read {}: {error}", path.display()));
    std::fs::read(path).map(Some).map_err(explain)
}

/// Ignores what editors add: a byte order mark and the end of the line.
fn read_password(path: &Option<PathBuf>) -> Result<Option<String>> {
    let trim = |text: &str| text.trim_matches(['\u{feff}', '\r', '\n']).to_owned();
    Ok(read(path)?.map(|bytes| trim(&String::from_utf8_lossy(&bytes))))
}
