//! Finds out whether a master would accept the login of a replica.

use crate::failure::Result;
use crate::server::{Server, explain, needs_login};
use redis_lock_client::redis::{Cmd, ConnectionInfo, cmd};
use std::collections::HashMap;

/// A replica needs these commands to get the data, and to confirm it.
const COMMANDS: [&str; 2] = ["PSYNC ? -1", "REPLCONF ACK 0"];

/// The login that a server uses as a replica.
pub struct Login {
    user: Vec<u8>,
    password: Vec<u8>,
    has_certificate: bool,
}

impl Login {
    pub fn of(host: &ConnectionInfo) -> Result<Self> {
        let mut server = Server::connect(host)?;
        Ok(Self {
            user: setting(&mut server, "masteruser")?,
            password: setting(&mut server, "masterauth")?,
            has_certificate: setting(&mut server, "tls-replication")? == b"yes",
        })
    }

    pub fn works_on(&self, host: &ConnectionInfo) -> Result<bool> {
        let mut master = Server::connect(host)?;
        // Unlike a login with the name `default`, one without a name fails on an open server.
        let user = Some(self.user.as_slice()).filter(|it| !it.is_empty());
        if self.password.is_empty() {
            // The replica may log in with its certificate, which the program cannot try.
            if self.has_certificate && logs_in_by_certificate(&mut master)? {
                return Ok(true);
            }
            return Ok(!needs_login(host)? && may_replicate(&mut master, b"default"));
        }
        // This comes first, because AUTH ends the rights of the program's own user.
        if !may_replicate(&mut master, user.unwrap_or(b"default")) {
            return Ok(false);
        }
        match cmd("AUTH").arg(user).arg(&self.password).exec(&mut master.connection) {
            Err(error) if error.code().is_none() => Err(explain(&master.name, &error)),
            outcome => Ok(outcome.is_ok()),
        }
    }
}

fn may_replicate(master: &mut Server, user: &[u8]) -> bool {
    !COMMANDS.iter().any(|line| forbids(|it| master.call(it), user, line))
}

/// Returns `false` after an error: the program may lack this permission, or the command may have
/// another name.
pub fn forbids(call: impl FnOnce(&Cmd) -> Result<String>, user: &[u8], line: &str) -> bool {
    let words = Vec::from_iter(line.split(' '));
    call(cmd("ACL").arg("DRYRUN").arg(user).arg(words)).is_ok_and(|verdict| verdict != "OK")
}

/// Returns whether the server asks for a client's certificate, and reads a user's name from it.
fn logs_in_by_certificate(server: &mut Server) -> Result<bool> {
    let is_asking = setting(server, "tls-auth-clients")? != b"no";
    // Older servers lack this setting.
    let field = setting(server, "tls-auth-clients-user")?;
    Ok(is_asking && !matches!(field.as_slice(), b"" | b"off"))
}

/// Returns the exact bytes, because a password need not be UTF-8.
fn setting(server: &mut Server, name: &str) -> Result<Vec<u8>> {
    let mut values: HashMap<String, Vec<u8>> = server.call(cmd("CONFIG").arg("GET").arg(name))?;
    Ok(values.remove(name).unwrap_or_default())
}
