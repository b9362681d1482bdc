//! Sends the commands of a quorum, and collects their replies.

use crate::batch::Batch;
use crate::clock::{BootTime, sleep_until};
use crate::connection::Connection;
use crate::error::Error;
use crate::master::{Lane, Master};
use crate::request::Request;
use redis::{Cmd, Value};
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

const RECONNECT_PAUSE: Duration = Duration::from_millis(10);
const FIRST_RELEASE_PAUSE: Duration = Duration::from_millis(200);
const MAX_ERROR_PAUSE: Duration = Duration::from_secs(1);
/// After this time without a reply, the client tries to open a new connection to the server.
const MAX_QUORUM_SILENCE: Duration = Duration::from_millis(300);

type CallResult = Result<Value, Error>;
pub(super) type Call = Pin<Box<dyn Future<Output = CallResult> + Send>>;

pub(super) async fn connect(node: &Master) -> Result<Arc<Connection>, Error> {
    node.choose(Lane::Quorum).connect(&node.endpoint, RECONNECT_PAUSE).await
}

/// Sends a command. Gives up if the connection is silent although the server accepts a new one, for
/// example behind a firewall. The connection to a server that hangs is kept, so that its requests
/// stay in order.
pub(super) async fn call(node: &Arc<Master>, command: &Cmd) -> CallResult {
    let connection = connect(node).await?;
    let dead = async {
        silent(&connection).await;
        let _alone = node.probe.lock().await;
        while connection.is_usable() && node.open(|_| {}).await.is_err() {
            silent(&connection).await;
        }
        connection.retire();
        Error::no_reply(&connection.address, MAX_QUORUM_SILENCE)
    };
    tokio::select! {
        biased;
        reply = connection.send(Batch::of(command)) => reply.map(|it| it.value),
        silence = dead => Err(silence),
    }
}

/// Unlike [`Connection::silent`], this counts blocked time, as the timer of an attempt does. The
/// short steps of that function would wake a crowd so often that its attempts run out of time.
async fn silent(connection: &Connection) {
    let mut end = BootTime::now() + MAX_QUORUM_SILENCE;
    while !end.is_over() {
        sleep_until(end).await;
        end = connection.last_reply() + MAX_QUORUM_SILENCE;
    }
}

/// Waits for the remaining replies, because dropping a future can cancel a request that has not
/// been sent yet. Stops waiting for replies after `ttl`, because all leases have expired by that
/// time, unless they cover `at_least`.
pub(super) async fn finish(mut calls: Vec<Option<Call>>, ttl: Duration, request: Arc<Request>) {
    let all = async { while next_reply(&mut calls).await.is_some() {} };
    let _ = tokio::time::timeout(ttl, all).await;
    request.set_open(false);
}

/// Repeats LOCK.RELEASE until the server executes the command or the caller drops the future. With
/// the option `CANCEL`, the server refuses a delayed LOCK.ACQUIRE of the same owner. The first
/// command contains this option only if an earlier request `is_pending`.
pub(super) async fn release(node: &Arc<Master>, request: &Request, is_pending: bool) -> CallResult {
    let command = |cancels| request.lock.release_command(&request.owner, cancels);
    let mut pause = FIRST_RELEASE_PAUSE;
    let mut reply = call(node, &command(is_pending)).await;
    while reply.as_ref().is_err_and(Error::may_pass) {
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(MAX_ERROR_PAUSE);
        // The server returns 0 if an earlier LOCK.RELEASE has already released the lock.
        reply = call(node, &command(true)).await.map(|_| Value::Int(1));
    }
    reply
}

/// Waits for the next reply, and returns it with the index of the server that sent it. Returns
/// `None` if no request is pending.
pub(super) async fn next_reply(calls: &mut [Option<Call>]) -> Option<(usize, CallResult)> {
    poll_fn(|context| {
        for (index, slot) in calls.iter_mut().enumerate() {
            if let Some(call) = slot
                && let Poll::Ready(reply) = call.as_mut().poll(context)
            {
                *slot = None;
                return Poll::Ready(Some((index, reply)));
            }
        }
        if calls.iter().any(Option::is_some) { Poll::Pending } else { Poll::Ready(None) }
    })
    .await
}
