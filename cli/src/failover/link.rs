//! A connection that opens again when it is needed. A sentinel closes all connections of a server
//! whose role it changes.

use crate::failure::Result;
use crate::server::{Server, explain};
use redis_lock_client::redis::{
    Cmd, Connection, ConnectionInfo, FromRedisValue, Pipeline, RedisError, RedisResult, Value,
};
use std::time::Duration;

/// A server or a sentinel counts as stopped if it is silent for this long.
///
/// The time exceeds the two seconds after which a stalled sentinel enters its TILT mode. So a
/// sentinel that resumes promotes nobody, and first hears what the next one has done.
const REPLY_TIME: Duration = Duration::from_millis(2_500);

pub struct Link {
    pub name: String,
    host: ConnectionInfo,
    connect: fn(&ConnectionInfo) -> Result<Server>,
    connection: Option<Connection>,
}

impl Link {
    pub fn new(host: ConnectionInfo, connect: fn(&ConnectionInfo) -> Result<Server>) -> Self {
        // With CLIENT SETINFO, a connection to a frozen server would time out several times over.
        let login = host.redis_settings().clone().set_skip_set_lib_name();
        let host = host.set_redis_settings(login);
        Self { name: host.addr().to_string(), host, connect, connection: None }
    }

    pub fn host(&self) -> &ConnectionInfo {
        &self.host
    }

    /// Returns whether the latest command has got a reply.
    pub fn is_open(&self) -> bool {
        self.connection.is_some()
    }

    /// Sends a command that may run twice.
    pub fn call<T: FromRedisValue>(&mut self, command: &Cmd) -> Result<T> {
        self.exchange(|connection| command.query(connection))
    }

    /// Sends commands that may run twice, all at once. The pipelines of the crate `redis` would wait
    /// for the whole timeout once for each reply.
    pub fn call_all<T: FromRedisValue>(&mut self, commands: &Pipeline) -> Result<T> {
        self.exchange(|connection| {
            connection.send_packed_command(&commands.get_packed_pipeline())?;
            let replies = (0..commands.len()).map(|_| connection.recv_response());
            let replies = Value::Array(replies.collect::<RedisResult<_>>()?).extract_error()?;
            Ok(T::from_redis_value(replies)?)
        })
    }

    /// Returns the server's error, if it has refused the command. Fails only without a reply.
    pub fn refusal(&mut self, command: &Cmd) -> Result<Option<RedisError>> {
        self.exchange(|connection| refusal(command, connection))
    }

    /// Takes the steps again on a new connection, if the server has closed the old one.
    pub fn exchange<T>(&mut self, steps: impl Fn(&mut Connection) -> RedisResult<T>) -> Result<T> {
        let was_open = self.connection.is_some();
        let mut outcome = self.attempt(&steps)?;
        if was_open && outcome.as_ref().is_err_and(|it| it.is_io_error() && !it.is_timeout()) {
            outcome = self.attempt(&steps)?;
        }
        outcome.map_err(|error| explain(&self.name, &error))
    }

    /// Sends a command that must not run twice.
    pub fn call_once(&mut self, command: &Cmd) -> Result {
        let outcome = self.attempt(|connection| command.exec(connection))?;
        outcome.map_err(|error| explain(&self.name, &error))
    }

    fn attempt<T>(
        &mut self,
        steps: impl Fn(&mut Connection) -> RedisResult<T>,
    ) -> Result<RedisResult<T>> {
        let mut connection = match self.connection.take() {
            Some(connection) => connection,
            None => self.open()?,
        };
        let outcome = steps(&mut connection);
        // After a timeout, the late reply would be taken for that of the next command.
        if !outcome.as_ref().is_err_and(RedisError::is_io_error) {
            self.connection = Some(connection);
        }
        Ok(outcome)
    }

    fn open(&self) -> Result<Connection> {
        let connection = (self.connect)(&self.host)?.connection;
        let limited = connection.set_read_timeout(Some(REPLY_TIME));
        limited.map_err(|error| explain(&self.name, &error))?;
        Ok(connection)
    }
}

/// Returns the server's error, if it has refused the command.
pub fn refusal(command: &Cmd, connection: &mut Connection) -> RedisResult<Option<RedisError>> {
    match command.exec(connection) {
        Err(error) if error.code().is_none() => Err(error),
        outcome => Ok(outcome.err()),
    }
}
