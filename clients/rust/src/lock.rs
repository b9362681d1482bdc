//! A lock and its settings.

use crate::client::Client;
use crate::clock::{BootTime, millis};
use crate::connection::MAX_SILENCE;
use crate::error::Error;
use crate::local_queue::Turn;
use crate::master::{Lane, Route};
use crate::owner::Owner;
use crate::settlement::Settlement;
use redis::Cmd;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;

/// How long the server refuses requests of an owner that has cancelled its wait, in milliseconds.
const CANCEL_TIME_MS: u64 = 10_000;
const DEFAULT_TTL: Duration = Duration::from_secs(30);

/// The name and the settings of a lock. One `Lock` can be used for many requests, even concurrent
/// ones.
///
/// ```no_run
/// # async fn example(locks: redis_lock_client::Client) -> Result<(), redis_lock_client::Error> {
/// let printers = locks.lock("printers").limit(3).wait(std::time::Duration::from_secs(5));
/// printers.run(async |hold| Ok(println!("{} prints", hold.owner()))).await
/// # }
/// ```
#[derive(Clone, Debug)]
#[must_use = "a lock does nothing until it is acquired"]
pub struct Lock {
    pub(crate) client: Client,
    pub(crate) keys: Vec<Vec<u8>>,
    pub(crate) ttl: Duration,
    /// The caller's ttl, if the lease is longer because a test has paused the clock.
    pub(crate) shown_ttl: Option<Duration>,
    pub(crate) wait: Option<Duration>,
    pub(crate) owner: Option<Owner>,
    /// Whether `owner` is that of an enclosing hold, and not the caller's choice.
    pub(crate) inherits_owner: bool,
    pub(crate) mode: Mode,
    pub(crate) cooldown: Duration,
    pub(crate) is_session: bool,
    pub(crate) waits_once: bool,
    pub(crate) at_least: Duration,
    pub(crate) at_most: Duration,
    pub(crate) name: Option<String>,
    /// The keys of the holds from which this lock was made.
    pub(crate) enclosing: Vec<(Vec<u8>, Mode)>,
    /// A nested lock shares the settlement of its enclosing holds.
    pub(crate) settlement: Option<Arc<Settlement>>,
    /// The reads of [`Lock::update`].
    pub(crate) reads: Arc<[Cmd]>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mode {
    Exclusive,
    Shared,
    Limit(u16),
}

impl Client {
    /// Creates a lock on this key without sending a request to the server.
    pub fn lock(&self, key: impl AsRef<[u8]>) -> Lock {
        self.locks([key])
    }

    /// Creates a lock on 1 to 64 keys. The server grants all keys in one step, so clients cannot
    /// deadlock by locking the same keys in a different order. In a cluster, all keys must be in
    /// the same slot.
    pub fn locks<K: AsRef<[u8]>>(&self, keys: impl IntoIterator<Item = K>) -> Lock {
        Lock {
            client: self.clone(),
            keys: keys.into_iter().map(|key| key.as_ref().to_vec()).collect(),
            ttl: DEFAULT_TTL,
            shown_ttl: None,
            wait: None,
            owner: None,
            inherits_owner: false,
            mode: Mode::Exclusive,
            cooldown: Duration::ZERO,
            is_session: false,
            waits_once: false,
            at_least: Duration::ZERO,
            at_most: Duration::MAX,
            name: None,
            enclosing: Vec::new(),
            settlement: None,
            reads: Arc::default(),
        }
    }
}

impl Lock {
    /// Sets the length of the lease: at least 10 ms, and 30 s by default. The client extends the
    /// lease for as long as it holds the lock. If the process crashes, the lock stays held until
    /// the lease expires.
    pub fn ttl(mut self, ttl: Duration) -> Self {
        self.ttl = ttl;
        self
    }

    /// Sets how long to wait for the lock. The default is no limit.
    pub fn wait(mut self, wait: Duration) -> Self {
        self.wait = Some(wait);
        self
    }

    /// Sets the mode to shared, for example for readers. Several clients can hold the lock in
    /// shared mode at the same time.
    pub fn shared(mut self) -> Self {
        self.mode = Mode::Shared;
        self
    }

    /// Allows up to `holders` clients, from 1 to 1,024, to hold the lock at the same time.
    pub fn limit(mut self, holders: u16) -> Self {
        self.mode = Mode::Limit(holders);
        self
    }

    /// Keeps the key locked for `cooldown` after a lease has expired. Use a cooldown if work that
    /// the former holder started may still be running.
    pub fn cooldown(mut self, cooldown: Duration) -> Self {
        self.cooldown = cooldown;
        self
    }

    /// Ends the hold as soon as the connection to the server breaks, for example when this process
    /// crashes.
    pub fn session(mut self) -> Self {
        self.is_session = true;
        self
    }

    /// Keeps the lock until `time` after the grant, even if the work ends or pauses. A short job
    /// then does not run again on a host whose timer is late. A `time` above the server's
    /// `redislock.max-ttl-ms` returns [`Refused`](crate::ErrorKind::Refused).
    pub fn at_least(mut self, time: Duration) -> Self {
        self.at_least = time;
        self
    }

    /// Counts the lock as lost when `time` has passed since the grant, so that work that hangs cannot
    /// keep it. No lease reaches beyond that time, which is at least 10 ms, and not shorter than
    /// [`Lock::at_least`]. The default is no limit.
    pub fn at_most(mut self, time: Duration) -> Self {
        self.at_most = time;
        self
    }

    /// Sets the name that each new owner contains. The default is the name of the program.
    pub fn name(mut self, name: &str) -> Self {
        self.name = Some(name.to_owned());
        self
    }

    /// Sets the owner. By default, every acquisition uses a new owner name, which contains the name
    /// of the program.
    ///
    /// If a unit of work needs several locks, use the same owner for all of them. The server can
    /// then detect deadlocks. If the owner already holds this lock, a new request waits until the
    /// earlier guard has been dropped. Never use the same owner in two processes, because both
    /// could then hold the lock at the same time.
    pub fn owner(mut self, owner: &Owner) -> Self {
        self.owner = Some(owner.clone());
        self.inherits_owner = false;
        self
    }

    /// For `redis-lock run`, whose only wait begins without a subscription. The waiter can thus miss
    /// the message that it is next. So it drops NOTIFY until it has subscribed, and the server then
    /// sends the message again.
    #[doc(hidden)]
    pub fn waits_once(mut self) -> Self {
        self.waits_once = true;
        self
    }

    /// Creates a command for the keys of the lock, such as `LOCK.RELEASE` for one key, or
    /// `LOCK.MRELEASE` for several keys.
    pub(crate) fn command(&self, name: &str, owner: &Owner) -> Cmd {
        let mut command = Cmd::new();
        match self.keys.len() {
            1 => command.arg(format!("LOCK.{name}")),
            count => command.arg(format!("LOCK.M{name}")).arg(count),
        };
        command.arg(&self.keys).arg(owner);
        command
    }

    /// Creates LOCK.ACQUIRE, without the options that say how to wait.
    pub(crate) fn acquire_command(&self, owner: &Owner) -> Cmd {
        let mut acquire = self.command("ACQUIRE", owner);
        // Ask for at least `at_least` now, so that a refusal comes before the work begins.
        acquire.arg(millis(self.ttl.max(self.at_least)));
        match self.mode {
            Mode::Exclusive => {}
            Mode::Shared => _ = acquire.arg("SHARED"),
            Mode::Limit(limit) => _ = acquire.arg("LIMIT").arg(limit),
        }
        acquire.arg((!self.cooldown.is_zero()).then(|| ("COOLDOWN", millis(self.cooldown))));
        acquire.arg(self.is_session.then_some("SESSION"));
        acquire
    }

    /// Returns whether the next waiter may use BLOCK. With confirmed grants, its lease could outlast
    /// `at_most`. A session would end with the blocked connection, which others use later.
    pub(crate) fn may_block(&self) -> bool {
        self.at_most == Duration::MAX && !self.is_session
    }

    /// Creates LOCK.RELEASE. With `cancels`, the server also refuses late requests of the owner.
    pub(crate) fn release_command(&self, owner: &Owner, cancels: bool) -> Cmd {
        self.command("RELEASE", owner).arg(cancels.then_some(("CANCEL", CANCEL_TIME_MS))).take()
    }

    pub(crate) fn route(&self, lane: Lane) -> Route<'_> {
        // A holder needs the time to try another connection before its lease expires.
        let patience = if lane == Lane::Holds { self.ttl / 8 } else { self.ttl };
        let patience = patience.clamp(Duration::from_millis(50), MAX_SILENCE);
        // An earlier extension must not overtake the one that shortens the lease.
        let is_ordered = lane == Lane::Holds && !self.at_least.is_zero();
        Route { is_ordered, ..Route::new(&self.keys[0], lane, patience) }
    }

    /// Returns whether an enclosing hold has the key.
    pub(crate) fn is_inside(&self, key: &[u8]) -> bool {
        self.enclosing.iter().any(|(held, _)| held == key)
    }

    pub(crate) fn now(&self) -> BootTime {
        self.client.router().clock().now()
    }

    /// Waits in the local queue, at most for the time of the wait. Keep the result until the grant.
    pub(crate) async fn local_turn(&self) -> Option<Turn> {
        // The server grants shared requests together, and finds only the deadlocks that it sees.
        let may_hold = self.owner.is_some() || !self.enclosing.is_empty();
        let wait = self.wait.unwrap_or(Duration::MAX);
        if self.mode == Mode::Shared || may_hold || wait.is_zero() {
            return None;
        }
        let limit = if let Mode::Limit(limit) = self.mode { limit } else { 1 };
        let turn = self.client.queues().of(&self.keys, limit).turn();
        tokio::time::timeout(wait, turn).await.ok()
    }

    /// Waits until the caller has stopped waiting for the lock, or the client is closed.
    pub(crate) async fn abandoned<T>(&self, caller: &mut oneshot::Sender<T>) -> Error {
        tokio::select! {
            () = caller.closed() => Error::closed(),
            () = self.client.closing() => Error::closed(),
        }
    }
}
