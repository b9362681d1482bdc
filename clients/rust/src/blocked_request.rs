//! The request with BLOCK, which a waiter sends when it has become first in its queue.

use crate::batch::{Batch, Replies};
use crate::blockers::Blocker;
use crate::clock::{BootTime, millis};
use crate::connection::Connection;
use crate::error::Error;
use crate::master::Master;
use crate::reply::Reply;
use crate::request::Request;
use crate::subscription::Topic;
use redis::Cmd;
use std::sync::Arc;
use std::time::Duration;

/// A waiter that freezes while it blocks gets its whole lease, so the block is short.
const MAX_BLOCK: Duration = Duration::from_millis(500);
/// How long the reply may take after the block. A confirmed grant can wait a second for a replica.
const BLOCK_GRACE: Duration = Duration::from_secs(1);

/// An open connection, which is reserved for one request.
pub(crate) struct BlockedRequest {
    master: Arc<Master>,
    blocker: Arc<Blocker>,
    connection: Arc<Connection>,
    /// Whether the server may still block the connection.
    may_be_blocked: bool,
}

impl BlockedRequest {
    /// Waits until a connection is open. Returns `None` if the waiter can have none.
    pub async fn reserve(master: &Arc<Master>) -> Option<Self> {
        let blocker = master.blockers.take(&master.endpoint)?;
        let connection = blocker.connection().await?;
        Some(Self { master: Arc::clone(master), blocker, connection, may_be_blocked: false })
    }

    /// Sends the request, which blocks at most until `end`, and the `reads` behind it. Returns
    /// `None` if it was not sent.
    pub async fn ask(
        mut self,
        request: Arc<Request>,
        reads: Vec<Cmd>,
        end: BootTime,
    ) -> Option<Result<Reply, Error>> {
        let Request { lock, owner, .. } = &*request;
        let router = lock.client.router();
        let key = &lock.keys[0];
        if !router.is_master_of(key, &self.master).await {
            return None;
        }
        let time = MAX_BLOCK.min(lock.ttl / 3).min(end.left());
        // BLOCK 0 has no limit. A wait that was withdrawn meanwhile must send nothing more.
        if millis(time) == 0 || !request.is_open() {
            return None;
        }
        let channel = lock.client.channel(Topic::Losses);
        let mut acquire = lock.acquire_command(owner);
        acquire.arg("BLOCK").arg(millis(time));
        acquire.arg(channel.as_ref().map(|channel| ("NOTIFY", channel)));
        self.may_be_blocked = true;
        let asked = BootTime::now();
        let batch = Batch { reads: &reads, ..Batch::of(&acquire) };
        let reply = self.connection.call_batch(batch, time + BLOCK_GRACE).await;
        self.may_be_blocked = reply.as_ref().is_err_and(|error| error.code().is_none());
        if self.may_be_blocked {
            // A proxy that has forgotten this connection has probably forgotten the others too.
            self.master.blockers.disconnect(&self.master.endpoint);
        }
        let reply = router.judge_blocked(key, &self.master, &self.connection, reply);
        let notifier = channel.map(|_| (Arc::clone(&self.master), Topic::Losses));
        Some(reply.map(|Replies { value, reads }| Reply {
            asked,
            value,
            reads,
            master: None,
            notifier,
        }))
    }
}

/// The request of the next waiter must not wait behind one that was given up.
impl Drop for BlockedRequest {
    fn drop(&mut self) {
        if self.may_be_blocked {
            self.master.blockers.remove(&self.blocker);
        }
    }
}
