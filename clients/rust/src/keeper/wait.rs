//! Waits for a lock, and leaves the wait queue if the caller gives up.

use super::{Keeper, MAX_TIMEOUT};
use crate::client::Turn;
use crate::clock::{BootTime, sleep_until};
use crate::error::{Error, ErrorKind};
use crate::hold::Hold;
use crate::link::Link;
use crate::token::Token;
use crate::validity::drift;
use std::collections::BTreeSet;
use std::time::Duration;

const FIRST_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(500);

impl Keeper {
    /// Waits for the lock. Returns the token, and the time at which the client requested the lease.
    pub(super) async fn acquire(&mut self) -> Result<(Token, BootTime), Error> {
        // A reused connection may be broken, so `try_acquire` retries until a timeout.
        let mut is_try = self.lock.wait.is_some_and(|wait| wait.is_zero());
        let wait = if is_try { Some(self.timeout()) } else { self.lock.wait };
        let mut end = wait.map(|wait| BootTime::now() + wait);
        let not_acquired = || Error::new(ErrorKind::NotAcquired, "others hold the lock");
        if !is_try || self.lock.owner.is_some() {
            for turn in self.find_turns() {
                let turn = match before(end, turn.lock_owned()).await {
                    None if self.lock.owner.is_none() => {
                        // The lock may be free, because the other callers of this client may wait
                        // for the end of a quarantine. Ask the server, but let only one caller at a
                        // time open a connection for that.
                        is_try = true;
                        end = Some(BootTime::now() + self.timeout());
                        before(end, self.lock.client.turn(&[]).lock_owned()).await
                    }
                    turn => turn,
                };
                self.turns.push(turn.ok_or_else(not_acquired)?);
            }
        }
        let mut pause = FIRST_PAUSE;
        // A waiter that polls stays in the queue after an answer.
        let mut is_answered = is_try || !self.lock.client.servers().is_managed();
        loop {
            let requested = BootTime::now();
            let left = end.map(BootTime::left);
            // If many servers hang, finding the right one can take much longer than `wait`.
            let limit = end.map(|end| end + MAX_TIMEOUT.mul_f32(1.1));
            let request = self.request(if is_try { None } else { Some(left) });
            let reply = before(limit, request).await.unwrap_or_else(|| {
                self.link.close();
                Err(Error::no_server())
            });
            match reply.map_err(Error::of_acquire) {
                // After a long wait, the client does not know when the lease started, so it extends
                // the lease at once.
                Ok(Some(token)) if BootTime::now() > requested + drift(self.lock.ttl) => {
                    let requested = BootTime::now();
                    if let Ok(true) = self.extend(token, self.lock.ttl / 2).await {
                        return Ok((token, requested));
                    }
                    if is_over(end) {
                        return Err(not_acquired());
                    }
                    // If the extension fails, request the lock again: an owner that still holds the
                    // lock gets the same token.
                }
                Ok(Some(token)) => return Ok((token, requested)),
                // After a cancelled wait, the server refuses requests of the same owner for up to
                // ten seconds.
                Ok(None) if self.lock.owner.is_some() && !is_try && !is_over(end) => {
                    tokio::time::sleep(MAX_PAUSE).await;
                }
                // If an earlier request got no reply, it may still be in the server's wait queue.
                Ok(None) => {
                    self.claim.set_open(!is_answered);
                    return Err(not_acquired());
                }
                Err(error) => {
                    let is_refused = error.kind() != ErrorKind::Unavailable;
                    // In quarantine, the server lets new owners wait, but refuses an owner whose
                    // earlier hold may be lost.
                    let can_wait = error.kind() == ErrorKind::Quarantine || error.is_foreign();
                    let can_succeed = !is_refused || can_wait && !is_try;
                    let has_connected = self.lock.client.servers().has_connected();
                    self.claim.set_open(has_connected && !(is_refused && is_answered));
                    if !can_succeed || is_over(end) || !has_connected {
                        return Err(error);
                    }
                    is_answered &= is_refused;
                    let until = BootTime::now() + pause.mul_f64(0.5 + fastrand::f64() / 2.0);
                    sleep_until(end.map_or(until, |end| end.min(until))).await;
                    pause = (pause * 2).min(MAX_PAUSE);
                }
            }
        }
    }

    /// Returns the mutexes that allow one caller at a time to request this lock. Callers that set
    /// different owners ([`crate::Lock::owner`]) use different mutexes, so that the server sees
    /// every waiting owner and can detect deadlocks. An owner has one mutex for each key, because
    /// two locks of the same owner can have a key in common. The keys are sorted, so that two
    /// callers cannot deadlock.
    fn find_turns(&self) -> Vec<Turn> {
        let (client, keys) = (&self.lock.client, &self.lock.keys);
        let Some(owner) = &self.lock.owner else { return vec![client.turn(keys)] };
        let keys: BTreeSet<_> = keys.iter().collect();
        keys.into_iter().map(|key| client.turn(&[key.clone(), owner.as_str().into()])).collect()
    }

    /// Releases the lock, or removes the owner from the wait queue. Uses the shared connection,
    /// because a waiting LOCK.ACQUIRE may block its own. Repeats LOCK.RELEASE until the
    /// server replies or the lease has expired.
    pub(super) async fn cancel(&mut self) {
        if self.lock.owner.is_none() {
            self.turns.clear(); // The next caller uses another owner.
        }
        if !self.claim.is_open() {
            return;
        }
        let end = BootTime::now() + self.lock.ttl;
        let mut pause = FIRST_PAUSE;
        loop {
            let release = match self.claim.hold.get() {
                Some(hold) if hold.rest().is_some() => hold.last_command(),
                _ => self.lock.cancel_command(&self.owner),
            };
            let mut link = Link::new(&self.lock.client, &self.lock.keys[0]);
            link.share();
            match link.call::<bool>(&release, self.timeout()).await {
                // LOCK.RELEASE also unblocks a waiting LOCK.ACQUIRE, so the connection of
                // LOCK.ACQUIRE can be reused.
                Ok(_) => {
                    // `CANCEL 1` lets the same owner request the lock again after 1 ms. An old
                    // LOCK.ACQUIRE cannot arrive after `CANCEL 1`, because both commands use the
                    // same connection.
                    let must_stay = self.claim.hold.get().and_then(Hold::rest).is_some();
                    if self.lock.owner.is_some() && self.link.is_open() && !must_stay {
                        let end = self
                            .lock
                            .command("RELEASE", &self.owner)
                            .arg("CANCEL")
                            .arg(1)
                            .to_owned();
                        let _ = self.link.call::<bool>(&end, self.timeout()).await;
                        tokio::time::sleep(Duration::from_millis(2)).await;
                    }
                    return;
                }
                Err(error) if error.kind() != ErrorKind::Unavailable || end.is_over() => break,
                Err(_) => tokio::time::sleep(pause).await,
            }
            pause = (pause * 2).min(MAX_PAUSE);
        }
        self.link.close();
    }
}

/// Returns the output of the future, or `None` if the future has not completed at the time `end`.
async fn before<T>(end: Option<BootTime>, future: impl Future<Output = T>) -> Option<T> {
    let Some(end) = end else { return Some(future.await) };
    tokio::select! {
        biased;
        output = future => Some(output),
        () = sleep_until(end) => None,
    }
}

fn is_over(end: Option<BootTime>) -> bool {
    end.is_some_and(BootTime::is_over)
}
