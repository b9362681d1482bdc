//! Listens for the messages of `NOTIFY`, on one connection for each master.

use crate::background::Background;
use crate::batch::Batch;
use crate::clock::BootTime;
use crate::connection::{BACK_OFF, Connection, MAX_IDLE_SILENCE, MAX_SILENCE};
use crate::endpoint::Endpoint;
use crate::error::{Error, ErrorKind};
use crate::listeners::{Listeners, NEXT_ENDING};
use crate::mutex::lock;
use crate::owner::Owner;
use crate::slot::{Slot, tag_of};
use redis::Value;
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio::time::sleep;

/// The pause before a command is repeated, if no message will say when to repeat it.
pub(crate) const POLL: Duration = Duration::from_millis(50);
/// The interval at which a subscription is checked. A client at rest checks it at its next request.
const HEARTBEAT: Duration = Duration::from_secs(3);
/// How long the client stops requesting a topic that the server has refused. An operator may change
/// the permissions.
const SUSPENSION: Duration = Duration::from_secs(60);

/// The kind of notifications that an owner requests. A server can refuse each kind.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(crate) enum Topic {
    /// `NOTIFY` with `QUEUE`. In a cluster, it needs a shard channel in the slot of the key.
    Grants(Option<Slot>),
    Losses,
}

impl Topic {
    /// Returns the slot of a shard channel, or `None` for the client's normal channel.
    pub fn slot(self) -> Option<Slot> {
        if let Self::Grants(slot) = self { slot } else { None }
    }
}

/// Since when a channel has been subscribed. The sender is dropped when the subscription ends.
pub(crate) type Since = watch::Receiver<Option<BootTime>>;
/// Asks the task of a subscription for a topic. The task reports the start through the sender.
type Wish = (Topic, watch::Sender<Option<BootTime>>);

/// The channels of a client, and the listeners that their messages wake.
pub(crate) struct Channels {
    pub listeners: Arc<Listeners>,
    name: String,
    /// Until when each topic counts as refused: first grants, then losses.
    refused_until: Mutex<[Option<BootTime>; 2]>,
}

impl Channels {
    pub fn new() -> Self {
        Self {
            listeners: Arc::new(Listeners::default()),
            name: format!("{}{NEXT_ENDING}", Owner::new("grants")),
            refused_until: Mutex::new([None, None]),
        }
    }

    /// Returns the channel of a topic, unless the server has lately refused the topic.
    pub fn name(&self, topic: Topic) -> Option<String> {
        let refused_until = lock(&self.refused_until)[usize::from(topic == Topic::Losses)];
        refused_until.is_none_or(BootTime::is_over).then(|| match topic.slot() {
            Some(slot) => format!("{{{}}}{}", tag_of(slot), self.name),
            None => self.name.clone(),
        })
    }

    /// Returns the pause after a temporary error. It grows with the client's crowd, because all
    /// owners meet the same errors.
    pub fn error_pause(&self) -> Duration {
        POLL * (self.listeners.owners() / 16).clamp(1, 60) as u32
    }

    pub fn suspend(&self, topic: Topic) {
        let until = BootTime::now() + SUSPENSION;
        lock(&self.refused_until)[usize::from(topic == Topic::Losses)] = Some(until);
    }
}

/// The subscription of one master. Dropping it closes its connection.
pub(crate) struct Subscription {
    wishes: mpsc::UnboundedSender<Wish>,
    known: HashMap<Option<Slot>, Since>,
    _task: Background,
}

impl Subscription {
    pub fn start(endpoint: &Arc<Endpoint>, channels: &Arc<Channels>) -> Self {
        let (wishes, received) = mpsc::unbounded_channel();
        let task = serve(Arc::clone(endpoint), Arc::clone(channels), received);
        Self { wishes, known: HashMap::new(), _task: Background::spawn(task) }
    }

    pub fn has_ended(&self) -> bool {
        self.wishes.is_closed()
    }

    /// Subscribes to the channel of a topic in the background, unless that is done.
    pub fn listen(&mut self, topic: Topic) -> Since {
        let live = self.known.get(&topic.slot()).filter(|since| since.has_changed().is_ok());
        live.cloned().unwrap_or_else(|| {
            let (sender, since) = watch::channel(None);
            let _ = self.wishes.send((topic, sender));
            self.known.insert(topic.slot(), since.clone());
            since
        })
    }
}

/// Returns whether a subscription has neither begun nor failed.
pub(crate) fn is_pending(since: &Since) -> bool {
    since.has_changed().is_ok() && since.borrow().is_none()
}

/// Returns when the client may have missed a message about the command that it sent at `asked`.
pub(crate) async fn missed(since: &mut Option<Since>, asked: BootTime) {
    match since {
        Some(since) => _ = since.wait_for(|since| *since >= Some(asked)).await,
        None => std::future::pending().await,
    }
}

/// Serves one connection until it fails. The owners that listened on it then repeat their commands,
/// and subscribe on the server that replies. So subscriptions follow failovers and moving slots.
async fn serve(
    endpoint: Arc<Endpoint>,
    channels: Arc<Channels>,
    mut wishes: mpsc::UnboundedReceiver<Wish>,
) {
    let listeners = Arc::clone(&channels.listeners);
    let receive = move |message: &[Value]| {
        if let [_, Value::BulkString(text)] = message {
            listeners.receive(text);
        }
    };
    let open_after = |pause| {
        let opening = endpoint.open(receive.clone());
        let listeners = &channels.listeners;
        async move {
            listeners.in_use_after(pause).await;
            opening.await
        }
    };
    let mut connection = match endpoint.open(receive.clone()).await {
        Ok(connection) => connection,
        // While this task lasts, no owner starts another one. So the sleep spaces the tries.
        Err(error) if error.kind() == ErrorKind::Unavailable => return sleep(BACK_OFF).await,
        Err(_) => return sleep(HEARTBEAT).await,
    };
    // Dropping one of these senders tells its owners that they may miss messages.
    let mut subscribed = Vec::new();
    loop {
        let reply = tokio::select! {
            biased;
            () = connection.broken() => return,
            wish = wishes.recv() => {
                let Some((topic, since)) = wish else { return };
                let Some(channel) = channels.name(topic) else { continue };
                let name = if topic.slot().is_some() { "SSUBSCRIBE" } else { "SUBSCRIBE" };
                let reply = connection.call(redis::cmd(name).arg(channel), MAX_SILENCE).await;
                match &reply {
                    Ok(_) => {
                        since.send_replace(Some(BootTime::now()));
                        subscribed.push(since);
                    }
                    Err(error) if error.kind() == ErrorKind::Unavailable => sleep(POLL).await,
                    Err(_) => channels.suspend(topic),
                }
                reply
            }
            () = channels.listeners.in_use_after(HEARTBEAT) => {
                let has_rested = connection.has_no_reply_for(HEARTBEAT + MAX_SILENCE);
                let patience = if has_rested { MAX_IDLE_SILENCE } else { MAX_SILENCE };
                connection.call(&redis::cmd("PING"), patience).await
            }
        };
        match reply {
            Err(error) if error.is_late() => {
                // The owners ask again, and find out whether the master has changed.
                subscribed.clear();
                if let Some(successor) = outlast_silence(&connection, open_after).await {
                    connection = successor;
                }
            }
            // A refusal is a sign of life too, for example if the user may not send PING.
            Err(error) if error.code().is_none() => return,
            _ => {}
        }
    }
}

/// Waits until a silent connection replies or breaks, or returns a new one that has opened first.
async fn outlast_silence<F: Future<Output = Result<Connection, Error>>>(
    silent: &Connection,
    open_after: impl Fn(Duration) -> F,
) -> Option<Connection> {
    let ping = redis::cmd("PING");
    let mut reply = std::pin::pin!(silent.send(Batch::of(&ping)));
    let mut pause = Duration::ZERO;
    loop {
        tokio::select! {
            biased;
            _ = &mut reply => return None,
            opened = open_after(pause) => match opened {
                Ok(successor) => return Some(successor),
                Err(_) => pause = BACK_OFF,
            },
        }
    }
}
