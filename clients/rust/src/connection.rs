//! A connection on which the server reports when another client changes a lock.

use crate::alarms::Alarms;
use crate::error::{Error, ErrorKind};
use redis::aio::{ConnectionLike, MultiplexedConnection};
use redis::io::tcp::socket2::TcpKeepalive;
use redis::{
    AsyncConnectionConfig, Cmd, ConnectionInfo, FromRedisValue, IntoConnectionInfo,
    ProtocolVersion, PushInfo, PushKind, RedisResult, Value,
};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The interval of TCP keepalive packets. If the server's machine crashes, a waiting client notices
/// the crash within 20 seconds.
const KEEPALIVE: Duration = Duration::from_secs(5);

/// A connection to one server. Clones use the same socket.
#[derive(Clone)]
pub(crate) struct Connection {
    pub server: ConnectionInfo,
    /// Whether to send ASKING before each command. ASKING makes a cluster node accept a command for
    /// a slot that the node is still importing.
    pub asking: bool,
    /// Whether all holds on the server use this connection, so that no command may block it.
    pub is_shared: bool,
    /// The tokio runtime whose task reads from the connection.
    pub runtime: tokio::runtime::Id,
    redis: MultiplexedConnection,
    is_broken: watch::Receiver<bool>,
}

impl Connection {
    pub async fn open(server: &ConnectionInfo, alarms: Arc<Alarms>) -> Result<Self, Error> {
        let (broken, is_broken) = watch::channel(false);
        let config = AsyncConnectionConfig::new().set_push_sender(move |push: PushInfo| {
            match push.kind {
                PushKind::Invalidate => alarms.ring(&push.data),
                PushKind::Disconnection => _ = broken.send(true),
                _ => {}
            }
            Ok::<_, ()>(())
        });
        let opened = async {
            let mut redis = connect(server, config).await?;
            let mut tracking = redis::cmd("CLIENT");
            tracking.arg("TRACKING").arg("ON");
            // If the server rejects CLIENT TRACKING, a holder notices a lost lock only when it next
            // extends the lease.
            redis.send_packed_command(&tracking).await?;
            Ok(redis)
        };
        match tokio::time::timeout(CONNECT_TIMEOUT, opened).await {
            Ok(Ok(redis)) => {
                let runtime = tokio::runtime::Handle::current().id();
                Ok(Self {
                    server: server.clone(),
                    asking: false,
                    is_shared: false,
                    runtime,
                    redis,
                    is_broken,
                })
            }
            Ok(Err(error)) => Err(Error::from_redis(server.addr().to_string(), error)),
            Err(_) => Err(Error::no_reply(&server.addr().to_string(), CONNECT_TIMEOUT)),
        }
    }

    /// Sends the command, and returns the reply.
    pub async fn call<T: FromRedisValue>(
        &mut self,
        command: &Cmd,
        timeout: Duration,
    ) -> Result<T, Error> {
        let name = self.server.addr().to_string();
        reply_of(&name, timeout, self.send(command)).await
    }

    async fn send(&mut self, command: &Cmd) -> RedisResult<Value> {
        let mut pipeline = redis::pipe();
        if self.asking {
            pipeline.cmd("ASKING");
        }
        pipeline.add_command(command.clone());
        let replies = self.redis.req_packed_commands(&pipeline, 0, pipeline.len()).await?;
        let reply = replies.into_iter().nth(usize::from(self.asking));
        reply.unwrap_or(Value::Nil).extract_error()
    }

    /// Waits until the connection breaks.
    pub async fn broken(&mut self) {
        let _ = self.is_broken.changed().await;
    }

    pub fn is_open(&self) -> bool {
        matches!(self.is_broken.has_changed(), Ok(false))
    }

    pub fn is_clone_of(&self, other: &Self) -> bool {
        self.is_broken.same_channel(&other.is_broken)
    }
}

/// Waits for the reply of the server with this name, and converts it.
pub(crate) async fn reply_of<T: FromRedisValue>(
    name: &str,
    timeout: Duration,
    reply: impl Future<Output = RedisResult<Value>>,
) -> Result<T, Error> {
    let reply = tokio::time::timeout(timeout, reply).await;
    let reply = reply.map_err(|_| Error::no_reply(name, timeout))?;
    let reply = reply.and_then(|value| Ok(T::from_redis_value(value)?));
    reply.map_err(|error| Error::from_redis(name, error))
}

/// Opens a connection that waits for replies without a time limit.
pub(crate) async fn connect(
    server: &ConnectionInfo,
    config: AsyncConnectionConfig,
) -> RedisResult<MultiplexedConnection> {
    let config = config.set_connection_timeout(Some(CONNECT_TIMEOUT)).set_response_timeout(None);
    let client = redis::Client::open(server.clone())?;
    client.get_multiplexed_async_connection_with_config(&config).await
}

/// Parses the address of a server, and adds the connection settings that this crate needs.
pub(crate) fn server(address: impl IntoConnectionInfo) -> Result<ConnectionInfo, Error> {
    let server = address.into_connection_info().map_err(|error| {
        Error::new(ErrorKind::InvalidInput, format!("not an address of a server: {error}"))
    })?;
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
    // Without a password, the crate `redis` would not log in, and act as `default`.
    if redis.username().is_some() && redis.password().is_none() {
        redis = redis.set_password("");
    }
    Ok(server.set_tcp_settings(tcp).set_redis_settings(redis))
}
