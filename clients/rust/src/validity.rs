//! Tracks how long a client may use its lock.

use crate::clock::{BootTime, sleep_until};
use std::time::Duration;
use tokio::sync::watch;

/// The reason why a lock was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Loss {
    /// The client could not extend the lease in time.
    Expired,
    /// The time of `at_most` has come.
    AtMost,
    /// The caller has released the lock.
    Released,
    /// The hold has ended on the server, because the lease expired or somebody broke the lock.
    Ended,
    /// The client has been closed.
    Closed,
}

/// Returns the time at which the client must treat a lease as expired. The client counts the lease
/// from the time of its request (`requested`), so the lease expires earlier on the client than on
/// the server. The safety margin covers clocks that run at different speeds, and the resolution of
/// the server's clock.
pub(crate) fn valid_until(requested: BootTime, ttl: Duration) -> BootTime {
    requested + ttl.saturating_sub(drift(ttl))
}

pub(crate) fn drift(ttl: Duration) -> Duration {
    ttl / 100 + Duration::from_millis(2)
}

#[derive(Debug)]
struct State {
    end: BootTime,
    /// The time beyond which no extension moves the end.
    limit: BootTime,
    loss: Option<Loss>,
}

#[derive(Debug)]
pub(crate) struct Validity(watch::Sender<State>);

impl Validity {
    pub fn until(end: BootTime, limit: BootTime) -> Self {
        Self(watch::Sender::new(State { end, limit, loss: None }))
    }

    pub fn is_at_limit(&self) -> bool {
        let state = self.0.borrow();
        state.end == state.limit
    }

    pub fn end(&self) -> BootTime {
        self.0.borrow().end
    }

    /// Returns why the lock is lost, or `None` if it is held.
    pub fn loss(&self) -> Option<Loss> {
        if self.end().is_over() {
            // Record that the lock is lost, so that a late reply cannot make it valid again.
            self.change(|_| {});
        }
        self.0.borrow().loss
    }

    pub fn lose(&self, loss: Loss) {
        self.change(|state| state.loss = Some(loss));
    }

    /// Extends the validity of the lock until `end`, unless the lock is already lost.
    pub fn extend(&self, end: BootTime) {
        self.change(|state| state.end = end.clamp(state.end, state.limit));
    }

    /// Checks the clock, and makes the change if the lock is still held. A lost lock stays lost.
    fn change(&self, change: impl FnOnce(&mut State)) {
        self.0.send_if_modified(|state| {
            match state.loss {
                Some(_) => return false,
                None if state.end.is_over() => {
                    let is_at_limit = state.end == state.limit;
                    state.loss = Some(if is_at_limit { Loss::AtMost } else { Loss::Expired });
                }
                None => change(state),
            }
            true
        });
    }

    /// Waits until the lock is lost.
    pub async fn lost(&self) -> Loss {
        let mut changes = self.0.subscribe();
        loop {
            let end = changes.borrow_and_update().end;
            if let Some(loss) = self.loss() {
                return loss;
            }
            tokio::select! {
                _ = changes.changed() => {}
                () = sleep_until(end) => {}
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn in_ms(ms: u64) -> BootTime {
        BootTime::now() + Duration::from_millis(ms)
    }

    #[test]
    fn a_lease_is_valid_for_its_ttl_less_the_drift() {
        let start = BootTime::now();
        let valid = |ttl_ms| valid_until(start, Duration::from_millis(ttl_ms)).0 - start.0;
        assert_eq!(valid(30_000), Duration::from_millis(29_698));
        assert_eq!(valid(1_000), Duration::from_millis(988));
        assert_eq!(valid(2), Duration::ZERO);
    }

    #[test]
    fn a_lost_lock_stays_lost() {
        let validity = Validity::until(in_ms(0), in_ms(90_000));
        validity.extend(in_ms(60_000));
        assert_eq!(validity.loss(), Some(Loss::Expired));
        let validity = Validity::until(in_ms(60_000), in_ms(90_000));
        assert_eq!(validity.loss(), None);
        validity.lose(Loss::Ended);
        validity.extend(in_ms(60_000));
        assert_eq!(validity.loss(), Some(Loss::Ended));
    }
}
