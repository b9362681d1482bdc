//! A connection to the server that stores a lock.

use crate::client::Client;
use crate::connection::Connection;
use crate::error::{Error, ErrorKind};
use crate::servers::CHECK_INTERVAL;
use redis::{Cmd, FromRedisValue};
use std::time::Duration;

/// A connection to the server that stores a key. If the key moves to another server, the client
/// connects to that server.
pub(crate) struct Link {
    client: Client,
    key: Vec<u8>,
    connection: Option<Connection>,
    /// Whether the server releases the lock when this connection closes (`SESSION`). The client
    /// keeps the connection of a `SESSION` lock open even if a reply is late.
    pub is_session: bool,
    is_shared: bool,
}

impl Link {
    pub fn new(client: &Client, key: &[u8]) -> Self {
        Self {
            client: client.clone(),
            key: key.to_vec(),
            connection: None,
            is_session: false,
            is_shared: false,
        }
    }

    /// Returns whether the next command uses the same connection as the last one.
    pub fn is_open(&self) -> bool {
        let is_managed = self.client.servers().is_managed();
        is_managed || self.connection.as_ref().is_some_and(Connection::is_open)
    }

    /// Uses the shared connection from now on, unless the lock ends with its connection.
    pub fn share(&mut self) {
        if !self.is_shared && !self.is_session {
            self.is_shared = true;
            self.give_back();
        }
    }

    /// Lets another lock reuse the connection.
    fn give_back(&mut self) {
        if let Some(connection) = self.connection.take() {
            self.client.servers().pool.give_back(connection);
        }
    }

    pub fn close(&mut self) {
        self.connection = None;
    }

    /// Returns whether the client has closed the connection, or has not opened one yet.
    pub fn is_closed(&self) -> bool {
        self.connection.is_none()
    }

    /// Returns the connection, and opens it if necessary.
    async fn open(&mut self) -> Result<&mut Connection, Error> {
        if self.connection.is_none() {
            self.connection = Some(self.client.servers().connect(&self.key, self.is_shared).await?);
        }
        Ok(self.connection.as_mut().expect("it was opened above"))
    }

    /// Sends the command, and returns the reply. Repeats it only after a redirection.
    pub async fn call<T: FromRedisValue>(
        &mut self,
        command: &Cmd,
        timeout: Duration,
    ) -> Result<T, Error> {
        let (client, key) = (self.client.clone(), self.key.clone());
        let servers = client.servers();
        #[cfg(feature = "connection-manager")]
        if let crate::servers::Topology::Manager(manager) = &servers.topology {
            let mut manager = manager.clone();
            let reply = command.query_async(&mut manager);
            return crate::connection::reply_of("connection manager", timeout, reply).await;
        }
        let connection = self.open().await?;
        let reply = servers.call(connection, &key, command, timeout).await;
        if let Err(error) = &reply
            && error.kind() == ErrorKind::Unavailable
            && !self.survives(error)
        {
            if let Some(broken) = self.connection.take() {
                servers.pool.close(broken);
            }
            servers.forget(&key);
        }
        reply
    }

    /// Returns whether to keep the connection after a temporary error. Most temporary errors may
    /// come from an old master. But closing the connection of a `SESSION` lock would release the
    /// lock.
    fn survives(&self, error: &Error) -> bool {
        match error.code() {
            Some("BUSY" | "NOREPLICAS") => self.is_session || self.client.servers().is_single(),
            _ => self.is_session && error.is_late(),
        }
    }

    /// Works like [`Link::call`], but for a command that blocks on the server. Returns
    /// [`ErrorKind::Unavailable`] if the key moves to another server during the wait.
    pub async fn wait<T: FromRedisValue>(
        &mut self,
        command: &Cmd,
        timeout: Duration,
    ) -> Result<T, Error> {
        if self.client.servers().is_single() {
            return self.call(command, timeout).await;
        }
        // Send LOCK.FENCE first to find the server that stores the key.
        let fence = redis::cmd("LOCK.FENCE").arg(&self.key).to_owned();
        let _ = self.call::<redis::Value>(&fence, CHECK_INTERVAL).await;
        let from = self.open().await?.server.clone();
        let (client, key) = (self.client.clone(), self.key.clone());
        tokio::select! {
            reply = self.call(command, timeout) => return reply,
            () = client.servers().moved(&key, &from) => {}
        }
        self.close();
        Err(Error::new(ErrorKind::Unavailable, "another server has the lock now"))
    }

    /// Waits until the connection breaks.
    pub async fn broken(&mut self) {
        match &mut self.connection {
            Some(connection) => connection.broken().await,
            None => std::future::pending().await,
        }
        self.close();
    }
}

impl Drop for Link {
    fn drop(&mut self) {
        self.give_back();
    }
}
