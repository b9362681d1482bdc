//! The reply to LOCK.ACQUIRE or LOCK.EXTEND.

use crate::client::Client;
use crate::clock::BootTime;
use crate::error::Error;
use crate::master::Master;
use crate::master::Route;
use crate::router::RawReply;
use crate::subscription::{Since, Topic};
use redis::{Cmd, Value};
use std::sync::Arc;

pub(crate) struct Reply {
    /// The time before the command was sent.
    pub asked: BootTime,
    pub value: Value,
    /// The replies to the reads behind a request. Empty unless all have worked.
    pub reads: Vec<Value>,
    /// The master that has replied to an extension or a plain request, unless a manager hides it.
    pub master: Option<Arc<Master>>,
    /// The server that will notify the owner, and the topic of the notifications.
    pub notifier: Option<(Arc<Master>, Topic)>,
}

impl Reply {
    /// Sends the command, with `NOTIFY` if the server allows it.
    pub async fn to(
        command: &Cmd,
        topic: Topic,
        client: &Client,
        route: Route<'_>,
    ) -> Result<Self, Error> {
        let router = client.router();
        if let Some(channel) = client.channel(topic) {
            match router.call(route, command.clone().arg("NOTIFY").arg(channel)).await {
                Ok(RawReply { sent, value, reads, master }) => {
                    let notifier = master.clone().map(|master| (master, topic));
                    return Ok(Self { asked: sent, value, reads, master, notifier });
                }
                Err(error) if error.refuses_notify() => client.channels().suspend(topic),
                Err(error) => return Err(error),
            }
        }
        Self::without_notify(command, client, route).await
    }

    pub async fn without_notify(
        command: &Cmd,
        client: &Client,
        route: Route<'_>,
    ) -> Result<Self, Error> {
        let RawReply { sent, value, reads, master } = client.router().call(route, command).await?;
        Ok(Self { asked: sent, value, reads, master, notifier: None })
    }

    /// Subscribes to the messages that the command has asked for.
    pub fn listen(&self, client: &Client) -> Option<Since> {
        self.notifier.as_ref().map(|(master, topic)| master.listen(client.channels(), *topic))
    }
}
