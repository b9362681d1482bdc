//! Finds the master of a key, and sends commands there.
//!
//! In a cluster, the client learns the slots from redirections. The cluster client of the crate
//! `redis` needs permission for CLUSTER SLOTS, and has no connection for a single `SESSION`.

use crate::batch::{Batch, Replies};
use crate::blockers::Blockers;
use crate::clock::{BootTime, Clock, sleep_until};
use crate::cluster::{Shards, ask_in_turn, redirection};
use crate::connection::{BACK_OFF, Connection, MAX_IDLE_SILENCE};
use crate::error::{Error, ErrorKind};
use crate::master::{Lane, Master, Route, is_crowded};
use crate::memory_server;
use crate::mutex::lock;
use crate::opener::Opener;
use crate::slot::{Slot, number_of, slot_of};
use redis::{Cmd, ConnectionInfo, Value};
use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tokio::time::timeout;

const MAX_REDIRECTIONS: usize = 5;
/// The age at which the reply of the sentinels is checked.
const MAX_LOOKUP_AGE: Duration = Duration::from_millis(750);
/// How long a request waits for that check. Silent sentinels must not stop all requests.
const MAX_SENTINEL_WAIT: Duration = Duration::from_secs(1);

pub(crate) enum Topology {
    Single,
    /// The sentinels, until the client is closed.
    #[cfg(feature = "sentinel")]
    Sentinel(Box<tokio::sync::Mutex<Option<crate::sentinel::Sentinels>>>),
    #[cfg_attr(not(feature = "cluster"), allow(dead_code))]
    Cluster,
    Quorum,
    Memory(Arc<memory_server::Server>),
    #[cfg(feature = "connection-manager")]
    Manager(redis::aio::ConnectionManager),
}

/// Why the router looks for a master.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// No master is known, or the known one has failed.
    Trouble,
    /// The reply of the sentinels has grown old.
    Check,
}

type Found = Result<Arc<Master>, Error>;

struct Search {
    reason: Reason,
    ended: BootTime,
    found: Found,
}

pub(crate) struct Router {
    topology: Topology,
    pub opener: Arc<Opener>,
    blockers: Arc<Blockers>,
    /// The servers that the user has named.
    pub seeds: Vec<Arc<Master>>,
    /// The seeds, and the servers that sentinels and the cluster have named.
    nodes: Mutex<Vec<Arc<Master>>>,
    /// The master of each slot. `None` stands for all other slots, and all keys outside a cluster.
    masters: Mutex<HashMap<Option<Slot>, Arc<Master>>>,
    /// The cluster's slot map, from the latest search.
    shards: Mutex<Shards>,
    latest_search: Arc<tokio::sync::Mutex<Option<Search>>>,
    /// The master that the sentinels have named last. It stays in use while they name no master.
    named: watch::Sender<Option<Arc<Master>>>,
}

/// A reply that is no error.
pub(crate) struct RawReply {
    /// The time before the command was sent, but after its connection was open.
    pub sent: BootTime,
    pub value: Value,
    /// See [`Replies::reads`].
    pub reads: Vec<Value>,
    pub master: Option<Arc<Master>>,
}

impl Router {
    pub fn new(topology: Topology, seeds: Vec<ConnectionInfo>) -> Arc<Self> {
        let opener = Arc::new(Opener::new());
        let blockers = Arc::new(Blockers::new());
        let seeds = Vec::from_iter(seeds.into_iter().map(|it| Master::new(it, &opener, &blockers)));
        Arc::new(Self {
            topology,
            opener,
            blockers,
            nodes: Mutex::new(seeds.clone()),
            seeds,
            masters: Mutex::new(HashMap::new()),
            shards: Mutex::default(),
            latest_search: Arc::new(tokio::sync::Mutex::new(None)),
            named: watch::Sender::new(None),
        })
    }

    pub fn is_quorum(&self) -> bool {
        matches!(self.topology, Topology::Quorum)
    }

    pub fn memory(&self) -> Option<&Arc<memory_server::Server>> {
        if let Topology::Memory(server) = &self.topology { Some(server) } else { None }
    }

    /// Returns whether the client has only the connection of a manager, which passes on no messages.
    pub fn is_managed(&self) -> bool {
        #[cfg(feature = "connection-manager")]
        return matches!(self.topology, Topology::Manager(_));
        #[cfg(not(feature = "connection-manager"))]
        false
    }

    pub fn has_sentinels(&self) -> bool {
        #[cfg(feature = "sentinel")]
        return matches!(self.topology, Topology::Sentinel(_));
        #[cfg(not(feature = "sentinel"))]
        false
    }

    /// Returns whether the address of a server has ever worked.
    pub fn has_connected(&self) -> bool {
        self.is_managed() || lock(&self.nodes).iter().any(|node| node.has_connected())
    }

    pub fn clock(&self) -> Clock {
        if self.memory().is_some() { Clock::Runtime } else { Clock::System }
    }

    /// Returns until when a wait with this `end` lasts while its connection opens.
    pub fn prolong(&self, end: BootTime) -> BootTime {
        if self.is_managed() || self.memory().is_some() { end } else { self.opener.prolong(end) }
    }

    pub fn slot(&self, key: &[u8]) -> Option<Slot> {
        matches!(self.topology, Topology::Cluster).then(|| slot_of(key))
    }

    /// Sends a command to the master of its key. Repeats the command only after a redirection.
    pub async fn call(
        self: &Arc<Self>,
        route: Route<'_>,
        command: &Cmd,
    ) -> Result<RawReply, Error> {
        let sent = self.clock().now();
        if let Some(server) = self.memory() {
            // The reads stay behind, so that the test's function sees each of them only once.
            let value = server.execute(command)?;
            return Ok(RawReply { sent, value, reads: Vec::new(), master: None });
        }
        let mut batch = Batch { command, reads: route.reads, is_asking: false };
        #[cfg(feature = "connection-manager")]
        if let Topology::Manager(manager) = &self.topology {
            (route.on_send)(std::sync::Weak::new());
            // A manager need not have a timeout, and does not show whether its connection answers.
            let limit = Duration::from_secs(if route.lane == Lane::Guards { u64::MAX } else { 10 });
            let reply = timeout(limit, batch.send_on(&mut manager.clone())).await;
            let reply = reply.map_err(|_| Error::no_server())?.and_then(Replies::extract_error);
            if reply.as_ref().is_err_and(redis::RedisError::is_connection_refusal) {
                (route.on_unsent)();
            }
            let Replies { value, reads } =
                reply.map_err(|it| Error::from_redis("connection manager", it))?;
            return Ok(RawReply { sent, value, reads, master: None });
        }
        let slot = self.slot(route.key);
        if route.lane == Lane::Requests && !route.is_release {
            self.check_sentinels().await;
        }
        let mut master = match self.known(slot) {
            Some(master) => master,
            None => {
                self.search(Reason::Trouble).await.map(|any| self.listed(slot).unwrap_or(any))?
            }
        };
        let mut redirections = 0;
        loop {
            if slot.is_some() && !batch.is_asking {
                lock(&self.masters).insert(slot, Arc::clone(&master));
            }
            let error = match self.send(&master, route, batch).await {
                Ok(reply) => return Ok(reply),
                Err(error) => error,
            };
            let next = redirection(&error, &master.server);
            let Some((server, is_ask)) = next.filter(|_| redirections < MAX_REDIRECTIONS) else {
                // An old master can give most temporary errors, such as NOREPLICAS.
                if error.kind() == ErrorKind::Unavailable {
                    self.forget(slot);
                }
                return Err(error);
            };
            (route.on_unsent)();
            master = self.node(server);
            batch.is_asking = is_ask;
            redirections += 1;
        }
    }

    /// Comes before a request, because a deposed master may still grant locks.
    async fn check_sentinels(self: &Arc<Self>) {
        if self.has_sentinels() && self.known(None).is_some() {
            let _ = timeout(MAX_SENTINEL_WAIT, self.search(Reason::Check)).await;
        }
    }

    /// Returns whether a request for the key would go to this master.
    pub async fn is_master_of(self: &Arc<Self>, key: &[u8], master: &Arc<Master>) -> bool {
        self.check_sentinels().await;
        self.known(self.slot(key)).is_some_and(|known| Arc::ptr_eq(&known, master))
    }

    /// Treats the reply to a blocked request like that to any other. It follows no redirection.
    pub fn judge_blocked(
        &self,
        key: &[u8],
        master: &Arc<Master>,
        connection: &Connection,
        reply: Result<Replies, Error>,
    ) -> Result<Replies, Error> {
        let reply = self.judge(master, connection, Lane::Requests, reply);
        if reply.as_ref().is_err_and(|error| error.kind() == ErrorKind::Unavailable) {
            self.forget(self.slot(key));
        }
        reply
    }

    async fn send(
        &self,
        master: &Arc<Master>,
        route: Route<'_>,
        batch: Batch<'_>,
    ) -> Result<RawReply, Error> {
        let lazy = route.session.map_or_else(|| master.choose_for(route), Arc::clone);
        let mut connection = master.connection(&lazy, route).await?;
        // A guarded write is not repeated after silence, so PING first checks an idle connection.
        while route.lane == Lane::Guards && connection.is_idle() {
            let pong = connection.call(&redis::cmd("PING"), MAX_IDLE_SILENCE).await;
            if pong.is_err_and(|error| error.code().is_none()) {
                master.set_aside(&connection, MAX_IDLE_SILENCE);
                connection = master.connection(&lazy, route).await?;
            }
        }
        (route.on_send)(Arc::downgrade(&connection));
        let sent = BootTime::now();
        let reply = self.exchange(master, &connection, route, batch).await;
        let Replies { value, reads } = self.judge(master, &connection, route.lane, reply)?;
        Ok(RawReply { sent, value, reads, master: Some(Arc::clone(master)) })
    }

    /// Refuses the reply of a replaced master, and drops the connections that a reply outdates.
    fn judge(
        &self,
        master: &Arc<Master>,
        connection: &Connection,
        lane: Lane,
        reply: Result<Replies, Error>,
    ) -> Result<Replies, Error> {
        if reply.as_ref().err().is_none_or(|error| !matches!(error.code(), None | Some("MOVED"))) {
            self.opener.set_replied();
        }
        // Only a guard or a commit needs to know what a replaced master has done.
        let is_replaced = self.named.borrow().as_ref().is_some_and(|it| !Arc::ptr_eq(it, master));
        if is_replaced && lane != Lane::Guards {
            return Err(Error::new(ErrorKind::Unavailable, "the master has been replaced"));
        }
        // A node of a cluster that is no longer the master redirects, on any connection.
        let is_cluster = matches!(self.topology, Topology::Cluster);
        if !is_cluster && reply.as_ref().is_err_and(Error::is_of_old_master) {
            master.distrust(connection);
        }
        reply
    }

    /// Sends the command, and sets the connection aside if the reply does not come in time.
    async fn exchange(
        &self,
        master: &Master,
        connection: &Arc<Connection>,
        route: Route<'_>,
        batch: Batch<'_>,
    ) -> Result<Replies, Error> {
        let was_idle = route.lane != Lane::Guards && connection.is_idle();
        let patience = if was_idle { route.patience.min(MAX_IDLE_SILENCE) } else { route.patience };
        let mut reply = std::pin::pin!(async {
            // The replies to a long row of cancelled requests must not look like silence.
            match route.lane == Lane::Requests && is_crowded(connection) {
                true => Arc::clone(connection).send_in_task(batch).await,
                false => connection.send(batch).await,
            }
        });
        let heard = connection.last_reply();
        let silent = async {
            let silence = connection.silent(patience).await;
            // A reply to an earlier command of a burst shows that no proxy has forgotten it.
            let has_woken = patience < route.patience && connection.last_reply() > heard;
            if has_woken { connection.silent(route.patience - patience).await } else { silence }
        };
        let silence = tokio::select! {
            biased;
            reply = &mut reply => return reply.map_err(|error| error.on_idle_connection(was_idle)),
            silence = silent => silence.on_idle_connection(was_idle),
        };
        master.set_aside(connection, patience);
        self.forget(self.slot(route.key));
        if route.lane == Lane::Requests || route.is_release || was_idle {
            return Err(silence);
        }
        (route.on_silence)();
        // The next master can extend the lease for ever, so no loss would end a guarded command.
        tokio::select! {
            biased;
            reply = reply => reply,
            silence = master.frozen(connection), if route.lane == Lane::Guards => Err(silence),
        }
    }

    fn known(&self, slot: Option<Slot>) -> Option<Arc<Master>> {
        if let Topology::Single = self.topology {
            return self.seeds.first().cloned();
        }
        let masters = lock(&self.masters);
        masters.get(&slot).or_else(|| masters.get(&None)).cloned()
    }

    /// Saves each try a redirection while a master is down. An address that has never worked does
    /// not count, because a node behind NAT can list a wrong one for itself.
    fn listed(&self, slot: Option<Slot>) -> Option<Arc<Master>> {
        let slot = number_of(slot?)?.into();
        let (_, server) = lock(&self.shards).iter().find(|(it, _)| it.contains(&slot))?.clone();
        Some(self.node(server)).filter(|master| master.has_connected())
    }

    /// Returns the servers of a key, as far as they are known without a search.
    pub fn masters_of(&self, key: &[u8]) -> Vec<Arc<Master>> {
        if self.is_quorum() {
            return self.seeds.clone();
        }
        self.known(self.slot(key)).map_or(Vec::new(), |master| vec![master])
    }

    fn forget(&self, slot: Option<Slot>) {
        let mut masters = lock(&self.masters);
        masters.remove(&slot);
        masters.remove(&None);
    }

    fn node(&self, server: ConnectionInfo) -> Arc<Master> {
        let mut nodes = lock(&self.nodes);
        let known = nodes.iter().find(|node| node.server.addr() == server.addr()).cloned();
        known.unwrap_or_else(|| {
            let node = Master::new(server, &self.opener, &self.blockers);
            nodes.push(Arc::clone(&node));
            node
        })
    }

    /// Checks the reply of the sentinels again and again, because a deposed master may still extend
    /// leases. Never returns.
    pub async fn follow_sentinels(self: &Arc<Self>) {
        loop {
            let ended = self.latest_search.lock().await.as_ref().map(|search| search.ended);
            sleep_until(ended.unwrap_or_else(BootTime::now) + MAX_LOOKUP_AGE).await;
            let _ = self.search(Reason::Check).await;
        }
    }

    /// Returns a receiver that changes when the sentinels name another master.
    pub fn failovers(&self) -> watch::Receiver<Option<Arc<Master>>> {
        self.named.subscribe()
    }

    /// Finds the master that the sentinels name, or any node of a cluster. Callers share one search.
    async fn search(self: &Arc<Self>, reason: Reason) -> Found {
        let mut latest = Arc::clone(&self.latest_search).lock_owned().await;
        let is_recent = |search: &&Search| match reason {
            Reason::Trouble => search.reason == reason && !(search.ended + BACK_OFF).is_over(),
            Reason::Check => !(search.ended + MAX_LOOKUP_AGE).is_over(),
        };
        if let Some(search) = latest.as_ref().filter(is_recent) {
            return self.adopt(search.found.clone());
        }
        // A task completes the search, because it can take longer than any caller waits.
        let router = Arc::clone(self);
        let task = tokio::spawn(async move {
            let found = router.adopt(router.find(reason).await);
            *latest = Some(Search { reason, ended: BootTime::now(), found: found.clone() });
            found
        });
        task.await.unwrap_or_else(|_| Err(Error::no_server()))
    }

    fn adopt(&self, found: Found) -> Found {
        if let Ok(master) = &found {
            lock(&self.masters).insert(None, Arc::clone(master));
        }
        found
    }

    async fn find(&self, _reason: Reason) -> Found {
        #[cfg(feature = "sentinel")]
        if let Topology::Sentinel(sentinels) = &self.topology {
            let mut sentinels = sentinels.lock().await;
            let sentinels = sentinels.as_mut().ok_or_else(Error::closed)?;
            return self.follow(sentinels.find_master(_reason == Reason::Trouble).await);
        }
        let nodes = lock(&self.nodes).clone();
        let view = ask_in_turn(nodes).await?;
        for server in view.others {
            self.node(server);
        }
        *lock(&self.shards) = view.shards;
        Ok(view.node)
    }

    /// Switches from the previous master to the master that the sentinels have named.
    #[cfg_attr(not(feature = "sentinel"), allow(dead_code))]
    fn follow(&self, reply: Result<ConnectionInfo, Error>) -> Found {
        let master = match reply {
            Ok(server) => self.node(server),
            Err(error) => return self.named.borrow().clone().ok_or(error),
        };
        if self.named.borrow().as_ref().is_some_and(|named| Arc::ptr_eq(named, &master)) {
            return Ok(master);
        }
        // The waiters and holders of the old master ask again at once, and must not be sent to the
        // old master.
        self.forget(None);
        if let Some(deposed) = self.named.send_replace(Some(Arc::clone(&master))) {
            deposed.disconnect();
        }
        Ok(master)
    }

    pub async fn disconnect(&self) {
        #[cfg(feature = "sentinel")]
        if let Topology::Sentinel(sentinels) = &self.topology {
            sentinels.lock().await.take();
        }
        for node in lock(&self.nodes).iter() {
            node.disconnect();
        }
    }
}
