//! Tracks how long a client may use its lock.

use crate::clock::{BootTime, sleep_until};
use std::time::Duration;
use tokio::sync::watch;

/// The reason why a lock was lost.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Loss {
    /// The client could not extend the lease in time.
    Expired,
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

#[derive(Clone, Copy, Debug)]
struct State {
    end: BootTime,
    loss: Option<Loss>,
}

impl State {
    /// Checks the clock. Returns why the lock is lost, or `None` if it is held. A lost lock stays
    /// lost.
    fn update(&mut self) -> Option<Loss> {
        if self.loss.is_none() && self.end.is_over() {
            self.loss = Some(Loss::Expired);
        }
        self.loss
    }
}

#[derive(Debug)]
pub(crate) struct Validity(watch::Sender<State>);

impl Validity {
    pub fn until(end: BootTime) -> Self {
        Self(watch::Sender::new(State { end, loss: None }))
    }

    pub fn end(&self) -> BootTime {
        self.0.borrow().end
    }

    /// Returns why the lock is lost, or `None` if it is held.
    pub fn loss(&self) -> Option<Loss> {
        let mut state = *self.0.borrow();
        if state.update().is_some() {
            // Record that the lock is lost, so that a late reply cannot make it valid again.
            self.0.send_if_modified(|state| {
                let before = state.loss;
                state.update() != before
            });
        }
        state.loss
    }

    pub fn lose(&self, loss: Loss) {
        self.0.send_if_modified(|state| {
            let was_held = state.update().is_none();
            state.loss = state.loss.or(Some(loss));
            was_held
        });
    }

    /// Extends the validity of the lock until `end`, unless the lock is already lost.
    pub fn extend(&self, end: BootTime) {
        self.0.send_if_modified(|state| {
            let is_held = state.update().is_none();
            if is_held {
                state.end = state.end.max(end);
            }
            is_held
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
        let valid = |ttl_ms| valid_until(BootTime(Duration::ZERO), Duration::from_millis(ttl_ms)).0;
        assert_eq!(valid(30_000), Duration::from_millis(29_698));
        assert_eq!(valid(1_000), Duration::from_millis(988));
        assert_eq!(valid(2), Duration::ZERO);
    }

    #[test]
    fn a_lost_lock_stays_lost() {
        let validity = Validity::until(in_ms(0));
        validity.extend(in_ms(60_000));
        assert_eq!(validity.loss(), Some(Loss::Expired));
        let validity = Validity::until(in_ms(60_000));
        assert_eq!(validity.loss(), None);
        validity.lose(Loss::Ended);
        validity.extend(in_ms(60_000));
        assert_eq!(validity.loss(), Some(Loss::Ended));
    }

    #[tokio::test]
    async fn a_waiter_hears_of_a_loss_and_of_an_extension() {
        let validity = Validity::until(in_ms(50));
        validity.extend(in_ms(100));
        let start = BootTime::now();
        assert_eq!(validity.lost().await, Loss::Expired);
        assert!(BootTime::now() >= start + Duration::from_millis(90));
    }
}
