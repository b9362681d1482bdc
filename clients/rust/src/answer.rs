//! Sends LOCK.ACQUIRE or LOCK.EXTEND, with `NOTIFY` if the server allows it.

use crate::client::Client;
use crate::clock::BootTime;
use crate::error::Error;
use crate::node::Node;
use crate::notices::{Since, Topic};
use crate::servers::Route;
use redis::{Cmd, Value};
use std::sync::Arc;

pub(crate) struct Answer {
    /// The time before the command was sent.
    pub asked: BootTime,
    pub reply: Value,
    /// The server that will notify the owner, and of what.
    pub notifier: Option<(Arc<Node>, Topic)>,
}

impl Answer {
    pub async fn to(
        command: &Cmd,
        topic: Topic,
        client: &Client,
        route: Route<'_>,
    ) -> Result<Self, Error> {
        let (asked, servers) = (BootTime::now(), client.servers());
        if let Some(channel) = client.channel(topic) {
            match servers.call(route, command.clone().arg("NOTIFY").arg(channel)).await {
                Ok((reply, node)) => {
                    return Ok(Self { asked, reply, notifier: node.map(|node| (node, topic)) });
                }
                Err(error) if error.refuses_notify() => client.notices().channels.suspend(topic),
                Err(error) => return Err(error),
            }
        }
        Ok(Self { asked, reply: servers.call(route, command).await?.0, notifier: None })
    }

    /// Subscribes to the messages that the command has asked for.
    pub fn listen(&self, client: &Client) -> Option<Since> {
        self.notifier.as_ref().map(|(node, topic)| client.notices().listen(node, *topic))
    }
}
