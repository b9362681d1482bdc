//! The background task that acquires a lock, extends its lease and releases the lock.
//!
//! A separate task can release the lock even if the caller has stopped waiting.

mod requests;
mod wait;

use crate::claim::Claim;
use crate::clock::{BootTime, sleep_until};
use crate::error::{Error, ErrorKind};
use crate::guard::{Guard, release_in_time};
use crate::hold::{Hold, lost};
use crate::link::Link;
use crate::lock::Lock;
use crate::owner::Owner;
use crate::validity::{Loss, Validity, valid_until};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{OwnedMutexGuard, oneshot};

/// The maximum time to wait for the server's reply to a request. If the ttl is below 6 s, the
/// maximum is a sixth of the ttl, so that the client can repeat the request before the lease
/// expires.
const MAX_TIMEOUT: Duration = Duration::from_secs(1);
const MAX_RELEASE_TRIES: usize = 3;
/// The shortest interval at which a waiter or holder asks the server. Most holds end earlier, and
/// need no notifications.
const POLL: Duration = Duration::from_millis(50);

pub(crate) struct Keeper {
    lock: Lock,
    owner: Owner,
    link: Link,
    claim: Arc<Claim>,
    /// Prevents other callers of the same client from requesting the lock at the same time.
    turns: Vec<OwnedMutexGuard<()>>,
}

/// The channel that sends the lock or an error to the caller.
pub(crate) type Reply = oneshot::Sender<Result<Guard, Error>>;

impl Keeper {
    pub fn new(lock: Lock) -> Self {
        let (owner, link) = (lock.next_owner(), Link::new(&lock.client, &lock.keys[0]));
        Self { claim: Claim::new(&lock, &owner), lock, owner, link, turns: Vec::new() }
    }

    pub async fn run(mut self, reply: Reply) {
        self.serve(reply).await;
        self.claim.set_open(false);
        // A new request of the same owner would get the hold that `at_least` has kept.
        let rest = self.claim.hold.get().and_then(Hold::rest);
        if let Some(rest) = rest.filter(|_| !self.turns.is_empty()) {
            drop(self.link);
            tokio::time::sleep(rest + POLL).await;
        }
    }

    async fn serve(&mut self, mut reply: Reply) {
        let acquired = tokio::select! {
            biased;
            () = reply.closed() => return self.cancel().await,
            acquired = self.acquire() => acquired,
        };
        let (token, requested) = match acquired {
            Ok(grant) => grant,
            Err(error) => {
                // The caller may be gone.
                let _ = reply.send(Err(error));
                return self.cancel().await;
            }
        };
        self.link.is_session = self.lock.is_session;
        // An owner that drops its guard must not request the lock again before LOCK.RELEASE has
        // ended the old hold.
        if self.lock.owner.is_none() {
            self.turns.clear();
        }
        let validity = Validity::until(valid_until(requested, self.lock.ttl));
        let hold = Hold::new(&self.lock, &self.owner, token, validity);
        let (guard, mut released) = Guard::new(hold.clone(), &self.claim);
        // If the caller has stopped waiting, the guard is dropped at once, which releases the lock.
        let _ = reply.send(Ok(guard));
        let caller = tokio::select! {
            biased;
            caller = &mut released => caller,
            _ = hold.validity().lost() => released.await,
            () = self.keep(&hold, requested) => {
                hold.validity().lose(Loss::Ended);
                released.await
            }
        };
        // LOCK.RELEASE would end the cooldown.
        self.claim.set_open(!hold.is_lost() || self.lock.cooldown.is_zero());
        let result = release_in_time(&hold, self.release(&hold)).await;
        if let Ok(caller) = caller {
            let _ = caller.send(result);
        }
        if self.claim.is_open() {
            self.link.close();
            self.cancel().await;
        }
    }

    /// Extends the lease each time a third of the ttl has passed, and checks the hold after each
    /// sign that it may have ended. Returns when the hold has ended on the server.
    async fn keep(&mut self, hold: &Hold, requested: BootTime) {
        let (ttl, servers) = (self.lock.ttl, self.lock.client.servers());
        let (alarm, is_managed) = (servers.pool.alarms.set(&self.lock.keys), servers.is_managed());
        let mut next = requested + ttl / 3;
        let mut is_watched = false;
        loop {
            let earliest = BootTime::now() + POLL.min(ttl / 30);
            let turn = async {
                tokio::select! {
                    () = alarm.rung() => {}
                    () = sleep_until(if is_watched { next } else { earliest }) => {}
                }
                sleep_until(earliest).await;
            };
            tokio::select! {
                () = turn => {}
                () = self.link.broken() => {}
            }
            if self.has_lost_session() {
                return;
            }
            self.link.share();
            let requested = BootTime::now();
            let is_due = next.is_over();
            let reply = match is_due {
                true => self.extend(hold.token(), self.timeout()).await,
                false => self.watch(hold.token()).await,
            };
            match &reply {
                Ok(false) => return,
                Err(error) if error.is_foreign() || self.has_lost_session() => return,
                Ok(true) if is_due => {
                    hold.validity().extend(valid_until(requested, ttl));
                    next = requested + ttl / 3;
                }
                _ => {}
            }
            // If the user may not send LOCK.FENCE, only the next extension finds a loss.
            let is_answered = !reply.is_err_and(|error| error.kind() == ErrorKind::Unavailable);
            is_watched = is_answered && !is_due && !is_managed;
        }
    }

    /// Returns whether the connection of a `SESSION` lock broke, which ends the hold on the server.
    fn has_lost_session(&self) -> bool {
        self.lock.is_session && self.link.is_closed()
    }

    /// Ends the hold, and closes the claim if the server answers. Returns [`ErrorKind::Lost`] if the
    /// hold had already ended.
    async fn release(&mut self, hold: &Hold) -> Result<(), Error> {
        let mut result = Ok(());
        for tries in 0..MAX_RELEASE_TRIES {
            if !self.claim.is_open() {
                break;
            }
            result = match self.link.call(&hold.last_command(), self.timeout()).await {
                // The server returns 0 for a repeated LOCK.RELEASE if the first one has already
                // released the lock.
                Ok(false) if tries == 0 => Err(lost(Loss::Ended)),
                Err(error) if error.is_foreign() => Err(lost(Loss::Ended)),
                reply => reply.map(|_| ()),
            };
            self.claim.set_open(matches!(&result, Err(it) if it.kind() == ErrorKind::Unavailable));
        }
        result
    }
}
