//! Finds the servers behind an address, and sends them an operator's commands.

mod login;
mod sentinels;

pub use login::{PASSWORD_CURE, has_failed as has_failed_login, more_telling};

use crate::address::{Address, Kind};
use crate::failure::{FAILED, Failure, NO_SERVER, Result};
use crate::output::spelling;
use redis_lock_client::redis::{
    self, Cmd, Connection, ConnectionAddr, ConnectionInfo, FromRedisValue, InfoDict,
    RedisConnectionInfo, RedisError, cmd,
};
use std::collections::HashMap;
use std::time::Duration;

const REPLY_TIMEOUT: Duration = Duration::from_secs(10);

pub struct Server {
    pub name: String,
    pub host: ConnectionInfo,
    pub connection: Connection,
}

impl Server {
    pub fn connect(host: &ConnectionInfo) -> Result<Self> {
        Self::connect_to(host, &login::SERVER)
    }

    /// Connects to a sentinel. `host` has the login of the sentinels.
    pub fn connect_to_sentinel(host: &ConnectionInfo) -> Result<Self> {
        Self::connect_to(host, &login::SENTINEL)
    }

    fn connect_to(host: &ConnectionInfo, role: &login::Role) -> Result<Self> {
        let name = host.addr().to_string();
        let open = || {
            let connection = login::connect(host)?;
            connection.set_read_timeout(Some(REPLY_TIMEOUT))?;
            connection.set_write_timeout(Some(REPLY_TIMEOUT))?;
            Ok(connection)
        };
        let connection = open().map_err(|error| {
            login::explain(host, role, &error).unwrap_or_else(|| explain(&name, &error))
        })?;
        Ok(Self { name, host: host.clone(), connection })
    }

    pub fn call<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T> {
        command.query(&mut self.connection).map_err(|error| explain(&self.name, &error))
    }

    pub fn info(&mut self, section: &str) -> Result<InfoDict> {
        self.call(cmd("INFO").arg(section))
    }

    pub fn settings(&mut self, pattern: &str) -> Result<HashMap<String, String>> {
        // A value that is not UTF-8, such as a pattern for keys, must not hide the others.
        let values: HashMap<String, Vec<u8>> = self.call(cmd("CONFIG").arg("GET").arg(pattern))?;
        Ok(values.into_iter().map(|(name, value)| (name, spelling(&value))).collect())
    }

    pub fn db(&self) -> i64 {
        self.host.redis_settings().db()
    }

    pub fn select(&mut self, db: i64) -> Result {
        if db != self.db() {
            self.call::<()>(cmd("SELECT").arg(db))?;
            let login = self.host.redis_settings().clone().set_db(db);
            self.host = self.host.clone().set_redis_settings(login);
        }
        Ok(())
    }

    /// Returns the replicas that are connected to this master.
    pub fn replicas(&mut self) -> Result<Vec<ConnectionInfo>> {
        let info = self.info("replication")?;
        Ok(listed_replicas(&info).map(|(name, port)| beside(&self.host, &name, port)).collect())
    }
}

/// Returns the host and the port of each replica in a master's INFO.
pub fn listed_replicas(info: &InfoDict) -> impl Iterator<Item = (String, u16)> {
    let listed = (0..).map_while(|number| {
        let line: String = info.get(&format!("slave{number}"))?;
        let field = |name| line.split(',').find_map(|it| it.strip_prefix(name));
        Some((field("ip=")?.to_owned(), field("port=")?.parse().ok()?))
    });
    // A master lists a backup tool as a replica with the port 0.
    listed.filter(|(_, port)| *port != 0)
}

pub fn explain(server: &str, error: &RedisError) -> Failure {
    // The first error of a pipeline is enough.
    let first =
        error.clone().into_server_errors().and_then(|all| Some(all.first()?.1.clone().into()));
    let error = first.as_ref().unwrap_or(error);
    let (code, text) = match (error.code(), error.detail().unwrap_or_default()) {
        (_, detail) if detail.starts_with("unknown command 'LOCK.") => {
            (NO_SERVER, "this server has not loaded redis-lock".to_owned())
        }
        (Some("WRONGTYPE"), _) => (FAILED, "the key holds another value than a lock".to_owned()),
        (Some(code), detail) => (NO_SERVER, format!("{code} {detail}")),
        (None, _) if error.is_timeout() => (NO_SERVER, "the server does not reply".to_owned()),
        (None, _) => (NO_SERVER, error.to_string()),
    };
    Failure::new(code, format!("{server}: {text}"))
}

/// Returns another server with the same login. An empty name means the same machine.
pub fn beside(known: &ConnectionInfo, name: &str, number: u16) -> ConnectionInfo {
    let mut address = known.addr().clone();
    match &mut address {
        ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. } => {
            *port = number;
            if !name.is_empty() {
                name.clone_into(host);
            }
        }
        _ => address = ConnectionAddr::Tcp(name.to_owned(), number),
    }
    known.clone().set_addr(address)
}

/// Returns all servers that grant locks, according to the sentinels or the first host that replies.
pub fn find_masters(address: &Address) -> Result<Vec<ConnectionInfo>> {
    match &address.kind {
        Kind::Majority => return Ok(address.hosts.clone()),
        Kind::Sentinel { name, login } => {
            return Ok(vec![sentinels::find_master(&address.hosts, name, login)?]);
        }
        Kind::Single | Kind::Cluster => {}
    }
    let mut found = masters_of_cluster(&address.hosts[0]);
    for host in &address.hosts[1..] {
        let Err(before) = found else { return found };
        found = masters_of_cluster(host).map_err(|next| login::more_telling(before, next));
    }
    found
}

/// Returns the host itself if it is not part of a cluster.
fn masters_of_cluster(host: &ConnectionInfo) -> Result<Vec<ConnectionInfo>> {
    let mut server = Server::connect(host)?;
    let hello: HashMap<String, redis::Value> = server.call(&cmd("HELLO"))?;
    match hello.get("mode").and_then(|it| String::from_redis_value_ref(it).ok()).as_deref() {
        Some("cluster") => {}
        Some("sentinel") => {
            let text = format!("this is a sentinel: use redis+sentinel://{}/NAME", server.name);
            return Err(Failure::usage(text));
        }
        _ => return Ok(vec![host.clone()]),
    }
    let ranges: Vec<Vec<redis::Value>> = server.call(cmd("CLUSTER").arg("SLOTS"))?;
    let master = |range: &Vec<redis::Value>| {
        let [name, port, ..] = range.get(2)?.as_sequence()? else { return None };
        let name = String::from_redis_value_ref(name).unwrap_or_default();
        Some((name, u16::from_redis_value_ref(port).ok()?))
    };
    let masters: std::collections::BTreeSet<_> = ranges.iter().filter_map(master).collect();
    if masters.is_empty() {
        return Err(Failure::new(NO_SERVER, format!("{}: the cluster has no slots", server.name)));
    }
    Ok(masters.iter().map(|(name, port)| beside(host, name, *port)).collect())
}

/// Fails if a sentinel or a master refuses the login, and names the cause.
pub fn check_login(address: &Address) -> Result {
    masters(address).err().filter(login::has_failed).map_or(Ok(()), Err)
}

/// Returns whether a server or a sentinel refuses a client that does not log in. A successful login
/// does not show that, because a user without a password accepts any password.
///
/// Returns false if the user `default` has no password, even if that user has no rights. A
/// refusal counts as `NOAUTH` in `INFO errorstats`.
pub fn needs_login(host: &ConnectionInfo) -> Result<bool> {
    let without_login = host.clone().set_redis_settings(RedisConnectionInfo::default());
    match Server::connect(&without_login) {
        Ok(_) => Ok(false),
        Err(failure) if login::has_failed(&failure) => Ok(true),
        Err(failure) => Err(failure),
    }
}

/// Connects to all servers that grant locks. With independent servers, a majority is enough.
pub fn masters(address: &Address) -> Result<Vec<Server>> {
    let mut servers: Vec<_> = find_masters(address)?.iter().map(Server::connect).collect();
    if matches!(address.kind, Kind::Majority)
        && 2 * servers.iter().flatten().count() > servers.len()
    {
        servers.retain(Result::is_ok);
    }
    servers.into_iter().collect()
}
