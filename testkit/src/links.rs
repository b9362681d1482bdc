//! The connections of a client, which can fail at any time.

use super::grant::time;
use redis::{Connection, RedisResult, Value};
use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::time::Duration;

/// The difference between a client's read timeout and its `BLOCK` timeout. On a busy machine,
/// replies can arrive late.
pub const PATIENCE: Duration = Duration::from_secs(2);

pub enum Reply {
    Number(i64),
    Nil,
    /// The server returned an error and did not execute the request.
    Error(String),
    /// No reply arrived, but the server may have executed the request.
    Lost,
}

/// One connection to each server.
#[derive(Default)]
pub struct Links {
    connections: HashMap<u16, Connection>,
    /// For each server's port, the time of the first `close` since this map was cleared. The fault
    /// tests clear it after each grant. An entry then tells when a hold with `SESSION` has lost its
    /// connection.
    pub closed: HashMap<u16, Duration>,
}

impl Links {
    /// Sends a request, and follows cluster redirections. Returns the reply and the port of the server
    /// that sent it. A client that `is_impatient` closes the connection before the reply arrives.
    pub fn call(
        &mut self,
        port: u16,
        request: &str,
        is_impatient: bool,
        patience: Duration,
    ) -> (Reply, u16) {
        let words: Vec<&str> = request.split(' ').collect();
        if is_impatient && let Some(link) = self.connect(port, patience) {
            // An error while sending has the same effect as a lost reply.
            link.send_packed_command(&command(&words).get_packed_command()).ok();
            self.close(port);
            return (Reply::Lost, port);
        }
        let (reply, port) =
            if is_impatient { (None, port) } else { self.query(port, &words, patience) };
        let reply = match reply {
            None => Reply::Error("CONNECTION".to_owned()),
            Some(Ok(Value::Nil)) => Reply::Nil,
            Some(Ok(Value::Okay)) => Reply::Number(1),
            Some(Ok(value)) => {
                Reply::Number(redis::from_redis_value(value).expect("the reply is a number"))
            }
            Some(Err(error)) => error.code().map_or(Reply::Lost, |it| Reply::Error(it.to_owned())),
        };
        (reply, port)
    }

    /// Like [`Links::call`], for any reply. The reply is `None` if no server has taken the request.
    pub fn query(
        &mut self,
        mut port: u16,
        words: &[&str],
        patience: Duration,
    ) -> (Option<RedisResult<Value>>, u16) {
        let mut is_asking = false;
        for _ in 0..5 {
            let Some(link) = self.connect(port, patience) else { break };
            if is_asking && redis::cmd("ASKING").exec(link).is_err() {
                break;
            }
            let error = match command(words).query(link) {
                Ok(value) => return (Some(Ok(value)), port),
                Err(error) => error,
            };
            if error.code().is_none() {
                self.close(port);
            }
            let Some((address, _)) = error.redirect_node() else { return (Some(Err(error)), port) };
            is_asking = error.code() == Some("ASK");
            port = address.rsplit(':').next().and_then(|it| it.parse().ok()).expect("a port");
        }
        (None, port)
    }

    fn close(&mut self, port: u16) {
        self.closed.entry(port).or_insert_with(time);
        self.connections.remove(&port);
    }

    fn connect(&mut self, port: u16, patience: Duration) -> Option<&mut Connection> {
        if let Entry::Vacant(entry) = self.connections.entry(port) {
            let client = redis::Client::open(format!("redis://127.0.0.1:{port}/")).ok()?;
            let link = client.get_connection_with_timeout(patience).ok()?;
            link.set_read_timeout(Some(patience)).ok()?;
            entry.insert(link);
        }
        self.connections.get_mut(&port)
    }
}

fn command(words: &[&str]) -> redis::Cmd {
    let mut command = redis::cmd(words[0]);
    command.arg(&words[1..]);
    command
}
