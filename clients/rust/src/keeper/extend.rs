//! Extends the lease of a hold, and notices its loss.

use super::Keeper;
use crate::answer::Answer;
use crate::claim::Claim;
use crate::clock::{BootTime, millis, sleep_until};
use crate::error::{Error, ErrorKind};
use crate::hold::Hold;
use crate::node::Lane;
use crate::notices::{POLL, Topic, missed};
use crate::validity::{Loss, valid_until};
use redis::Value;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::JoinSet;
use tokio::time::sleep;

/// How long a hold lasts before it listens for its loss. Shorter work needs no subscription.
const BRIEF: Duration = Duration::from_millis(20);

impl Keeper {
    /// Keeps the lock. Returns when the hold has ended on the server, or the client is closed.
    pub(super) async fn keep(&self, hold: &Hold, grant: Answer) -> Loss {
        tokio::select! {
            () = self.claim.lock.client.closing() => return Loss::Closed,
            () = self.extend(hold, grant) => {}
            () = self.watch_session() => {}
            () = self.poll(hold), if self.claim.lock.client.servers().is_managed() => {}
        }
        Loss::Ended
    }

    /// Extends the lease each time a third of the ttl has passed, and after each sign of a loss.
    async fn extend(&self, hold: &Hold, grant: Answer) {
        let lock = &self.claim.lock;
        let (ttl, mut asked) = (lock.ttl, grant.asked);
        sleep_until(asked + BRIEF.min(ttl / 3)).await;
        // A grant in a cluster has named a shard channel or none, so an extension names the channel.
        let is_named = grant.notifier.as_ref().is_some_and(|(_, topic)| topic.slot().is_none());
        let mut since = if is_named { grant.listen(&lock.client) } else { None };
        let is_due = !is_named && lock.client.channel(Topic::Losses).is_some();
        let mut next = if is_due { asked } else { asked + ttl / 3 };
        // A silent connection must not delay the next try, and a slow reply must still count.
        let mut tries = JoinSet::<Result<Answer, Error>>::new();
        loop {
            tokio::select! {
                biased;
                Some(Ok(answer)) = tries.join_next() => {
                    match answer {
                        Ok(answer) if answer.reply == Value::Int(1) => {
                            hold.note_extension(valid_until(answer.asked, ttl));
                            // The reply to an earlier try may be older than the sign of a loss.
                            if answer.asked >= asked {
                                (next, since) = (asked + ttl / 3, answer.listen(&lock.client));
                                tries = JoinSet::new();
                            }
                        }
                        Ok(_) => return,
                        Err(error) if error.is_foreign() => return,
                        Err(error) => {
                            let is_brief = error.kind() == ErrorKind::Unavailable;
                            next = BootTime::now() + (ttl / 20).min(if is_brief { POLL } else { ttl });
                            hold.note_failed_extension(error);
                        }
                    }
                    continue;
                }
                () = self.member.woken() => {}
                () = missed(&mut since, asked) => {}
                () = sleep_until(next) => if !tries.is_empty() && hold.last_error().is_none() {
                    hold.note_failed_extension(Error::no_server());
                },
            }
            (asked, since) = (BootTime::now(), None);
            // By this time, a try has replaced a silent connection.
            next = asked + lock.route(Lane::Holds).patience.mul_f32(1.2);
            let (claim, token) = (Arc::clone(&self.claim), hold.token());
            tries.spawn(async move {
                let Claim { lock, owner, .. } = &*claim;
                let mut extend = lock.command("EXTEND", owner);
                extend.arg(millis(ttl)).arg("TOKEN").arg(token);
                Answer::to(&extend, Topic::Losses, &lock.client, lock.route(Lane::Holds)).await
            });
        }
    }

    /// Returns when the connection of a `SESSION` breaks, which ends the hold on the server.
    async fn watch_session(&self) {
        let Some(line) = &self.session else { return pending().await };
        let Some((_, Ok(connection))) = line.lock().await.clone() else { return };
        // The server's setting `timeout` would close an idle connection.
        let stay_busy = async {
            loop {
                sleep(Duration::from_millis(500)).await;
                let _ = connection.send(&self.fence(0), false).await;
            }
        };
        tokio::select! {
            () = connection.broken() => {}
            () = stay_busy => {}
        }
    }

    /// Returns when the token is no longer live. A connection manager passes on no messages.
    async fn poll(&self, hold: &Hold) {
        let lock = &self.claim.lock;
        for index in (0..lock.keys.len()).cycle() {
            sleep(POLL / lock.keys.len() as u32).await;
            let (route, mut fence) = (lock.route(Lane::Holds), self.fence(index));
            let reply = lock.client.servers().call(route, fence.arg(hold.token())).await;
            if reply.map_or_else(|error| error.is_foreign(), |it| it.0 == Value::Int(0)) {
                return;
            }
        }
    }

    fn fence(&self, index: usize) -> redis::Cmd {
        redis::cmd("LOCK.FENCE").arg(&self.claim.lock.keys[index]).to_owned()
    }
}
