//! Logs in, and names the likely cause of a refusal. No message contains the user or the password:
//! in `redis://secret@host`, the user is the password.

use crate::connect_timeout;
use crate::failure::{Failure, NO_SERVER};
use redis_lock_client::redis::{
    Client, Connection, ConnectionInfo, ErrorKind, RedisError, RedisResult, cmd,
};

const FAILED: &str = "the login failed";

/// The kind of server that the program talks to, and how a user supplies its password.
pub struct Role {
    name: &'static str,
    cure: &'static str,
}

pub const PASSWORD_CURE: &str =
    "use --password-file, or put redis://[USER]:PASSWORD@HOST into REDIS_URL";
pub const SERVER: Role = Role { name: "server", cure: PASSWORD_CURE };
pub const SENTINEL: Role = Role {
    name: "sentinel",
    cure: "use --sentinel-password-file or REDIS_SENTINEL_PASSWORD; \
           the password in the address is only for the master",
};

pub fn connect(host: &ConnectionInfo) -> RedisResult<Connection> {
    let login = host.redis_settings();
    // `run` logs in with this name too. Without a user name, a server that needs no password
    // refuses a login with a password.
    let named = login.clone().set_username(login.username().unwrap_or("default"));
    let client = Client::open(host.clone().set_redis_settings(named))?;
    let timeout = connect_timeout::of_query();
    let mut connection = client.get_connection_with_timeout(timeout)?;
    if login.password().is_none() {
        connection.set_read_timeout(Some(timeout))?;
        // Every user may send HELLO, but only after a login.
        match cmd("HELLO").exec(&mut connection) {
            Err(error) if matches!(error.code(), None | Some("NOAUTH")) => return Err(error),
            _ => {}
        }
    }
    Ok(connection)
}

/// Returns `None` for an error that has nothing to do with the login.
pub fn explain(host: &ConnectionInfo, role: &Role, error: &RedisError) -> Option<Failure> {
    let is_refusal = error.kind() == ErrorKind::AuthenticationFailed
        || matches!(error.code(), Some("NOAUTH" | "WRONGPASS"))
        // The crate `redis` drops the code of an error of SELECT.
        || error.to_string().contains("Authentication required");
    let Role { name, cure } = role;
    let mut cause = match host.redis_settings().password() {
        _ if !is_refusal => return None,
        None => format!("the {name} needs a password: {cure}"),
        Some("") => format!("the address has a user but no password: {cure}"),
        Some(password) => format!("the {name} refuses the password{}", flaw(password)),
    };
    if std::env::var_os("REDISCLI_AUTH").is_some() {
        cause += "; redis-lock does not read REDISCLI_AUTH";
    }
    Some(Failure::new(NO_SERVER, format!("{}: {FAILED}: {cause}", host.addr())))
}

fn flaw(password: &str) -> &'static str {
    if password.contains('\n') {
        ", which has several lines"
    } else if password.ends_with(char::is_whitespace) {
        ", which ends with a space"
    } else if password.starts_with(char::is_whitespace) {
        ", which begins with a space"
    } else {
        " or the user"
    }
}

pub fn has_failed(failure: &Failure) -> bool {
    failure.message.contains(FAILED)
}

/// A dead host must not hide that another one has refused the password.
pub fn more_telling(before: Failure, next: Failure) -> Failure {
    if has_failed(&before) { before } else { next }
}
