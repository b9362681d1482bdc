//! Sends the release of a lock when the runtime shuts down, for example at the end of `main`.
//!
//! A runtime that shuts down drops its tasks, so a background task cannot release the lock then.

use crate::clock::BootTime;
use crate::error::Error;
use crate::mutex::lock;
use redis::{Cmd, ConnectionInfo, RedisResult};
use std::sync::Mutex;
use std::time::Duration;

const TIMEOUT: Duration = Duration::from_millis(250);
/// How long the client avoids waiting for a server again after that server has not replied.
const PAUSE: Duration = Duration::from_secs(2);

/// Sends commands to one server without a runtime.
#[derive(Default)]
pub(crate) struct ExitSender {
    /// Until when the server gets no commands.
    skipped_until: Mutex<Option<BootTime>>,
    /// Until when nobody waits for the replies of the server.
    unheard_until: Mutex<Option<BootTime>>,
    /// The connection that has replied last, and until when the next command may use it.
    spare: Mutex<Option<(redis::Connection, BootTime)>>,
}

impl ExitSender {
    /// Sends a command, and blocks the thread until the server replies. A silent server delays the
    /// end of the program only once, however many locks it has. A server whose replies wait for a
    /// replica also causes only one delay, but still gets each command.
    ///
    /// A distant server gets the time `opening` in addition.
    pub fn send(
        &self,
        server: &ConnectionInfo,
        command: &Cmd,
        opening: Duration,
    ) -> Result<(), Error> {
        let lasts = |until: &Mutex<Option<BootTime>>| lock(until).is_some_and(|end| !end.is_over());
        if lasts(&self.skipped_until) {
            return Err(Error::no_server());
        }
        let failed = |error| Error::from_redis(server.addr().to_string(), error);
        let spare = lock(&self.spare).take().filter(|(_, end)| !end.is_over());
        let opened = spare.map_or_else(|| connect(server, TIMEOUT + opening), |(it, _)| Ok(it));
        let mut connection = opened.map_err(|error| {
            *lock(&self.skipped_until) = Some(BootTime::now() + PAUSE);
            failed(error)
        })?;
        if lasts(&self.unheard_until) {
            return connection.send_packed_command(&command.get_packed_command()).map_err(failed);
        }
        let reply = command.exec(&mut connection);
        if reply.as_ref().is_err_and(|error| error.code().is_none()) {
            *lock(&self.unheard_until) = Some(BootTime::now() + PAUSE);
        } else {
            *lock(&self.spare) = Some((connection, BootTime::now() + TIMEOUT));
        }
        reply.map_err(failed)
    }
}

fn connect(server: &ConnectionInfo, timeout: Duration) -> RedisResult<redis::Connection> {
    let connection = redis::Client::open(server.clone())?.get_connection_with_timeout(timeout)?;
    connection.set_read_timeout(Some(timeout))?;
    Ok(connection)
}
