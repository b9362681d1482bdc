//! A connection to one server.

use crate::address::IntoAddress;
use crate::background::Background;
use crate::batch::{Batch, Replies};
use crate::clock::{BootTime, sleep_awake};
use crate::error::Error;
use crate::mutex::lock;
use redis::aio::MultiplexedConnection;
use redis::io::tcp::socket2::TcpKeepalive;
use redis::{
    AsyncConnectionConfig, Cmd, ConnectionInfo, ProtocolVersion, PushInfo, PushKind, Value,
};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;

/// The longest silence of a working connection. A confirmed grant can wait a second for a replica.
pub(crate) const MAX_SILENCE: Duration = Duration::from_millis(1_500);
/// The longest silence of a sentinel, a node or a new connection, before another one is tried.
pub(crate) const MAX_LOOKUP_SILENCE: Duration = Duration::from_secs(1);
/// While trouble lasts, the pause between two searches, and between two connections.
pub(crate) const BACK_OFF: Duration = Duration::from_millis(250);
/// The time without a reply after which a proxy may have forgotten a connection.
const IDLE_AFTER: Duration = Duration::from_secs(3);
/// How long an idle connection may take for its next reply.
pub(crate) const MAX_IDLE_SILENCE: Duration = Duration::from_millis(500);
/// The interval of TCP keepalive packets, which find a dead connection within 20 seconds.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// An open connection, and the evidence of whether it still works. It does not reconnect:
/// `LazyConnection` opens a successor.
///
/// A silent connection may be dead, or its server may only be slow. Waiting on a dead connection
/// can cost a lease. But a slow server may have no room for a new connection. So the router sets a
/// silent connection aside. It can return until its successor is open.
///
/// A connection is in the first of these states that applies. Only the last two are usable.
///
/// - Broken: the socket has closed, the server has ended a shard subscription, or the runtime has
///   ended. The channel `is_broken` reports that with a new value, or by closing.
/// - Retired: `is_retired` is set. `send` sets it after a failure without a reply.
///   `Master::distrust` sets it after the error of an old master, and a quorum does so after
///   silence.
/// - Set aside: `check` awaits the reply to a PING. That reply makes the connection active again.
/// - Idle: `last_reply` is `IDLE_AFTER` old, so a proxy may have forgotten the connection. The
///   router allows at most `MAX_IDLE_SILENCE` for the next reply. It sends PING before a guard or a
///   commit, which may be unsafe to repeat.
/// - Active: the connection has opened or replied more recently.
///
/// `silent` only measures, and its caller decides what follows. When a command runs out of
/// patience, the router calls `Master::set_aside`. A firewall that has dropped one connection has
/// probably dropped others. So that call also checks this runtime's other connections for commands
/// to that master. It sets aside each one that has had no reply during the same silence.
///
/// Invariants:
///
/// - A broken or retired connection never becomes usable again.
/// - At most one `check` runs at a time.
/// - `retire` and `set_aside` fail no command, and `send` does not test the state. So the caller
///   must check `is_usable` when it chooses a connection.
/// - An error reply moves `last_reply` too, because it shows that the connection works. The reply
///   to a dropped `send` does not, which is why `send_in_task` exists.
/// - `last_outage` does not affect the state. It keeps a wait from taking the replies during an
///   outage for progress.
pub(crate) struct Connection {
    pub address: String,
    pub opened: BootTime,
    redis: MultiplexedConnection,
    is_broken: watch::Receiver<bool>,
    is_retired: AtomicBool,
    last_reply: Arc<Mutex<BootTime>>,
    /// When the server has last replied with the error of an outage.
    last_outage: Mutex<Option<BootTime>>,
    /// Runs while the connection is set aside, and ends with its next reply.
    check: Mutex<Option<Background>>,
}

impl Connection {
    /// Connects, without a time limit. The function `receive` gets the messages of subscriptions.
    pub async fn open(
        server: &ConnectionInfo,
        receive: impl Fn(&[Value]) + Send + Sync + 'static,
    ) -> Result<Self, Error> {
        let (broken, is_broken) = watch::channel(false);
        let config = AsyncConnectionConfig::new().set_push_sender(move |push: PushInfo| {
            match push.kind {
                PushKind::Message | PushKind::SMessage => receive(&push.data),
                // A server ends a subscription when its slot moves. The crate `redis` takes that
                // message for a reply, so later replies could reach the wrong command.
                PushKind::Disconnection | PushKind::SUnsubscribe => _ = broken.send(true),
                _ => {}
            }
            Ok::<_, ()>(())
        });
        let config = config.set_connection_timeout(None).set_response_timeout(None);
        let address = server.addr().to_string();
        let failed = |error| Error::from_redis(&address, error);
        // This future is large, so it is stored on the heap.
        let redis = Box::pin(connect(server, config)).await.map_err(failed)?;
        let opened = BootTime::now();
        Ok(Self {
            address,
            opened,
            redis,
            is_broken,
            is_retired: false.into(),
            last_reply: Arc::new(Mutex::new(opened)),
            last_outage: Mutex::new(None),
            check: Mutex::new(None),
        })
    }

    /// Sends the commands, and waits for the replies without a time limit.
    pub async fn send(&self, batch: Batch<'_>) -> Result<Replies, Error> {
        let mut redis = self.redis.clone();
        let reply = match batch.is_one_command() {
            // `send_on` uses a trait, which puts each of its futures on the heap.
            true => redis.send_packed_command(batch.command).await.map(Replies::of),
            false => batch.send_on(&mut redis).await,
        };
        match reply {
            Ok(_) => *lock(&self.last_reply) = BootTime::now(),
            Err(_) => self.retire(),
        }
        let reply = reply.and_then(Replies::extract_error);
        let reply = reply.map_err(|error| Error::from_redis(&self.address, error));
        if reply.as_ref().is_err_and(Error::is_of_outage) {
            *lock(&self.last_outage) = Some(BootTime::now());
        }
        reply
    }

    pub fn last_reply(&self) -> BootTime {
        *lock(&self.last_reply)
    }

    /// Returns the time of the latest reply, or `None` if the server has reported an outage since
    /// `start`. During an outage, the server still refuses cancelled requests. Those replies must
    /// not count as progress.
    pub fn last_progress(&self, start: BootTime) -> Option<BootTime> {
        let is_healthy = *lock(&self.last_outage) < Some(start);
        is_healthy.then(|| self.last_reply())
    }

    /// Works like [`Self::send`], but notices the reply even if the caller gives up.
    pub async fn send_in_task(self: Arc<Self>, batch: Batch<'_>) -> Result<Replies, Error> {
        let (command, reads, is_asking) =
            (batch.command.clone(), batch.reads.to_vec(), batch.is_asking);
        let task = tokio::spawn(async move {
            let batch = Batch { command: &command, reads: &reads, is_asking };
            tokio::select! {
                reply = self.send(batch) => reply,
                silence = self.silent(MAX_SILENCE * 2) => Err(silence),
            }
        });
        task.await.unwrap_or_else(|_| Err(Error::no_server()))
    }

    /// Sends the command, and fails if the connection is silent for `patience`.
    pub async fn call(&self, command: &Cmd, patience: Duration) -> Result<Value, Error> {
        Ok(self.call_batch(Batch::of(command), patience).await?.value)
    }

    /// Works like [`Self::call`], but for several commands.
    pub async fn call_batch(&self, batch: Batch<'_>, patience: Duration) -> Result<Replies, Error> {
        tokio::select! {
            biased;
            reply = self.send(batch) => reply,
            silence = self.silent(patience) => Err(silence),
        }
    }

    /// Waits until no reply has arrived for `patience`. Replies to other commands count too, because
    /// a long queue is no sign of a dead connection.
    pub async fn silent(&self, patience: Duration) -> Error {
        let start = BootTime::now();
        sleep_awake(|| start.max(self.last_reply()) + patience).await;
        Error::no_reply(&self.address, patience)
    }

    /// Waits until the connection breaks, or until the runtime that reads from it has ended.
    pub async fn broken(&self) {
        let _ = self.is_broken.clone().changed().await;
    }

    /// Keeps further commands away from this connection.
    pub fn retire(&self) {
        self.is_retired.store(true, Ordering::Relaxed);
    }

    /// Keeps further commands away until the server replies on this connection. Closing it would
    /// give its place on a full server to another client.
    pub fn set_aside(&self) {
        let mut check = lock(&self.check);
        if check.as_ref().is_some_and(|check| !check.has_ended()) {
            return;
        }
        let mut redis = self.redis.clone();
        let last_reply = Arc::clone(&self.last_reply);
        *check = Some(Background::spawn(async move {
            // A refusal is a reply too, for example if the user may not send PING.
            if redis.send_packed_command(&redis::cmd("PING")).await.is_ok() {
                *lock(&last_reply) = BootTime::now();
            }
        }));
    }

    pub fn is_set_aside(&self) -> bool {
        lock(&self.check).as_ref().is_some_and(|check| !check.has_ended())
    }

    pub fn has_no_reply_for(&self, time: Duration) -> bool {
        (self.last_reply() + time).is_over()
    }

    pub fn is_idle(&self) -> bool {
        self.has_no_reply_for(IDLE_AFTER)
    }

    pub fn is_usable(&self) -> bool {
        matches!(self.is_broken.has_changed(), Ok(false))
            && !self.is_retired.load(Ordering::Relaxed)
            && !self.is_set_aside()
    }
}

async fn connect(
    server: &ConnectionInfo,
    config: AsyncConnectionConfig,
) -> redis::RedisResult<MultiplexedConnection> {
    #[cfg(test)]
    if crate::puppet::clock::read().is_some() {
        return crate::puppet::wires::connect(server, config).await;
    }
    redis::Client::open(server.clone())?.get_multiplexed_async_connection_with_config(&config).await
}

/// Parses the address of a server, and adds the connection settings that this crate needs.
pub(crate) fn server(address: impl IntoAddress) -> Result<ConnectionInfo, Error> {
    let server = address.into_address()?;
    // `install_default` has no effect if the program has already installed a cryptography provider.
    #[cfg(feature = "tls")]
    #[expect(deprecated, reason = "the alternative, aws-lc-rs, takes minutes to compile")]
    let _ = rustls::crypto::ring::default_provider().install_default();
    let keepalive =
        TcpKeepalive::new().with_time(KEEPALIVE).with_interval(KEEPALIVE).with_retries(3);
    let tcp = server.tcp_settings().clone().set_nodelay(true).set_keepalive(keepalive);
    // Linux sends no keepalive packets while it waits for an acknowledgment, so set
    // TCP_USER_TIMEOUT too.
    #[cfg(target_os = "linux")]
    let tcp = tcp.set_user_timeout(KEEPALIVE * 4);
    let mut redis = server.redis_settings().clone().set_protocol(ProtocolVersion::RESP3);
    // Without a password, the crate `redis` would skip the login, and act as the user `default`.
    if redis.username().is_some() && redis.password().is_none() {
        redis = redis.set_password("");
    }
    Ok(server.set_tcp_settings(tcp).set_redis_settings(redis))
}
