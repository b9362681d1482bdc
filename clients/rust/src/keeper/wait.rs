//! Waits for a lock in the server's queue.

use super::Keeper;
use crate::answer::Answer;
use crate::claim::Claim;
use crate::clock::{BootTime, millis, sleep_until};
use crate::error::{Error, ErrorKind};
use crate::guard::Reply;
use crate::lock::Mode;
use crate::node::Lane;
use crate::notices::{POLL, Topic, missed};
use crate::servers::Route;
use crate::token::Token;
use crate::validity::valid_until;
use redis::FromRedisValue;
use std::sync::Arc;
use std::time::Duration;

/// How long a waiter keeps its position without a new request.
const MAX_KEEP: Duration = Duration::from_secs(5);
/// The longest pause between two requests, because messages can be lost.
const MAX_PAUSE: Duration = Duration::from_secs(1);
/// How long a request may outlast the wait. A confirmed grant can wait a second for a replica.
const OVERTIME: Duration = Duration::from_millis(1_100);

impl Keeper {
    /// Repeats the request until the lock is granted, the wait ends, or an error is final.
    pub(super) async fn acquire(&mut self, caller: &mut Reply) -> Result<(Token, Answer), Error> {
        let claim = Arc::clone(&self.claim);
        let (lock, client, start) = (&claim.lock, &claim.lock.client, BootTime::now());
        let end = start + lock.wait.unwrap_or(Duration::MAX);
        // A reused connection may be broken, so even a caller that does not wait gets some tries.
        let last_try =
            if end == start { end + (lock.ttl / 6).clamp(POLL * 2, MAX_PAUSE) } else { end };
        let taken = || Error::new(ErrorKind::NotAcquired, "others hold the lock");
        tokio::select! {
            biased;
            error = lock.abandoned(caller) => return Err(error),
            () = self.member.admitted() => {}
            () = sleep_until(last_try) => return Err(taken()),
        }
        let (keep, mut trouble) = (lock.ttl.min(MAX_KEEP), None);
        loop {
            // Only a request without QUEUE tells a quarantine from a held lock.
            let (asked, is_last) = (BootTime::now(), end.is_over());
            let answer = tokio::select! {
                biased;
                // An owner that is used again waits for the reply, so that it needs no CANCEL.
                error = lock.abandoned(caller), if lock.owner.is_none() => return Err(error),
                answer = self.request((!is_last).then_some(keep)) => answer,
                () = sleep_until(last_try.clamp(asked, asked + MAX_KEEP * 2) + OVERTIME) => {
                    Err(trouble.take().unwrap_or_else(Error::no_server))
                }
            };
            let mut since = None;
            trouble = match answer {
                Ok((Some(token), answer)) if !valid_until(asked, lock.ttl).is_over() => {
                    return Ok((token, answer));
                }
                Ok((Some(_), _)) => {
                    Some(Error::new(ErrorKind::Unavailable, "the grant took longer than the ttl"))
                }
                Ok((None, _)) if is_last => return Err(taken()),
                Ok((None, answer)) => {
                    since = answer.listen(client);
                    None
                }
                Err(error) => Some(error.of_acquire()),
            };
            if let Some(error) =
                trouble.take_if(|it| last_try.is_over() || !self.outlasts(it, is_last))
            {
                return Err(error);
            }
            let is_listening = since.as_ref().is_some_and(|since| since.borrow().is_some());
            let next =
                BootTime::now() + (keep / 3).min(if is_listening { MAX_PAUSE } else { POLL });
            tokio::select! {
                biased;
                error = lock.abandoned(caller) => return Err(error),
                () = self.member.woken() => {}
                () = missed(&mut since, asked) => {}
                () = sleep_until(next.min(last_try)) => {}
            }
        }
    }

    /// Returns whether the wait goes on after this error.
    fn outlasts(&self, error: &Error, is_last: bool) -> bool {
        match error.kind() {
            ErrorKind::Unavailable => self.claim.lock.client.servers().has_connected(),
            ErrorKind::Quarantine | ErrorKind::NotAcquired => !is_last,
            _ => false,
        }
    }

    /// Sends LOCK.ACQUIRE, and notes what the server may know of the owner afterwards.
    async fn request(&mut self, keep: Option<Duration>) -> Result<(Option<Token>, Answer), Error> {
        let Claim { lock, owner, .. } = &*self.claim;
        let mut acquire = lock.command("ACQUIRE", owner);
        // If the server refuses a lease as long as `at_least`, the work does not begin.
        acquire.arg(millis(lock.ttl.max(lock.at_least)));
        match lock.mode {
            Mode::Exclusive => {}
            Mode::Shared => _ = acquire.arg("SHARED"),
            Mode::Limit(limit) => _ = acquire.arg("LIMIT").arg(limit),
        }
        acquire.arg((!lock.cooldown.is_zero()).then(|| ("COOLDOWN", millis(lock.cooldown))));
        acquire.arg(lock.is_session.then_some("SESSION"));
        acquire.arg(keep.map(|keep| ("QUEUE", millis(keep))));
        let servers = lock.client.servers();
        let topic = keep.map_or(Topic::Losses, |_| Topic::Grants(servers.slot(&lock.keys[0])));
        let route = Route { session: self.session.as_ref(), ..lock.route(Lane::Requests) };
        // The caller can drop this future, so assume the worst until the reply arrives.
        let (was_open, could_arrive) = (self.claim.is_open(), self.may_arrive);
        self.claim.set_open(true);
        self.may_arrive = true;
        let answer = Answer::to(&acquire, topic, &lock.client, route).await;
        let answer = answer.map(|it| (Token::from_redis_value_ref(&it.reply).ok(), it));
        let is_known = match &answer {
            Ok((token, _)) => token.is_some() || keep.is_some(),
            Err(error) => error.kind() == ErrorKind::Unavailable && servers.has_connected(),
        };
        self.claim.set_open(was_open || is_known);
        // A request on a broken connection rarely arrives late, and CANCEL delays a reused owner.
        let is_unanswered =
            |it: &Error| it.is_late() || it.code().is_none() && lock.owner.is_none();
        self.may_arrive = could_arrive || answer.as_ref().is_err_and(is_unanswered);
        answer
    }
}
