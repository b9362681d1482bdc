//! Runs the commands of LOCK.COMMIT, and keeps their replies until the client may have them.
//!
//! On Redis 7.0, a `CallReply` points to the context of its command, so it must not outlive that
//! command. A batch keeps the bytes instead.

use super::api::{Context, Name};
use super::blocked::BlockedClient;
use super::call::CallReply;
use super::client_call;
use super::reply::{Reply, is_error};
use std::cell::{Cell, RefCell};
use std::ffi::CStr;
use std::rc::Rc;

// `client_call.rs` explains the formats. These lack `S` and `M`, because a batch must not stop
// halfway for a reason that the caller can check in advance.
const PLAIN: &CStr = c"C!0Ev";
const BLOCKABLE: &CStr = c"C!0EKv";

const WRONG_TYPE: &[u8] = b"-WRONGTYPE Operation against a key holding the wrong kind of value\r\n";
const NOT_RUN: &[u8] = b"-ERR the server has refused the command\r\n";
const NULL: &[u8] = b"_\r\n";

/// The replies of the commands that have run.
///
/// The reply to the client can wait for two things: for replicas, and on Valkey for replies that
/// another module holds back. Each of those has a reference to the batch. When the last reference
/// ends, the batch replies to the client of [`Batch::send_to`]. Without that call, it sends nothing.
#[derive(Default)]
pub struct Batch {
    /// The encoded reply of each command. A reply that is held back is null until it arrives.
    replies: RefCell<Vec<Vec<u8>>>,
    client: Cell<Option<BlockedClient>>,
    is_of_one: bool,
}

impl Batch {
    /// Returns the batch of a guarded write. The server checks its limits, and its reply stays plain.
    pub fn of_one() -> Self {
        Self { replies: RefCell::default(), client: Cell::default(), is_of_one: true }
    }

    /// Runs the commands until one fails. `keys` are the keys of all commands.
    pub fn run(self: &Rc<Self>, ctx: Context<'_>, commands: &[&[Name<'_>]], keys: &[Name<'_>]) {
        let is_blockable = ctx.is_blockable(ctx.flags());
        if is_blockable {
            delete_expired(ctx, keys);
        }
        let format = match (self.is_of_one, is_blockable) {
            (false, false) => PLAIN,
            (false, true) => BLOCKABLE,
            (true, false) => client_call::PLAIN,
            (true, true) => client_call::BLOCKABLE,
        };
        let mut replies = Vec::with_capacity(commands.len());
        for command in commands {
            let (name, args) = (command[0], &command[1..]);
            let encoded = if ctx.would_lose_error(name, args) {
                WRONG_TYPE.to_vec()
            } else {
                match ctx.call_as_user(name, format, args) {
                    Some(reply) if is_blockable && reply.is_promise() => {
                        self.expect(replies.len(), &reply);
                        NULL.to_vec()
                    }
                    Some(reply) => reply.encoded().to_vec(),
                    None => NOT_RUN.to_vec(),
                }
            };
            let has_failed = is_error(&encoded);
            replies.push(encoded);
            if has_failed {
                break;
            }
        }
        // The server keeps its promises only after the current command has ended.
        self.replies.replace(replies);
    }

    /// Makes a promise store its reply at `index`.
    fn expect(self: &Rc<Self>, index: usize, promise: &CallReply) {
        let batch = Rc::clone(self);
        promise.on_arrival(Box::new(move |reply| {
            if let Some(reply) = reply {
                batch.replies.borrow_mut()[index] = reply.encoded().to_vec();
            }
        }));
    }

    /// Returns the reply to the current command. Blocks the client for as long as another module
    /// holds a reply back. Returns `None` if the client cannot be blocked.
    pub fn reply(self: Rc<Self>, ctx: Context<'_>) -> Option<Reply> {
        let is_complete = Rc::strong_count(&self) == 1;
        if is_complete {
            return Some(self.take_reply());
        }
        self.send_to(ctx.block_for_promise()?);
        Some(Reply::Later)
    }

    /// Replies to a blocked client as soon as no reply is held back.
    pub fn send_to(self: Rc<Self>, client: BlockedClient) {
        self.client.set(Some(client));
    }

    /// A failure is the reply of the whole batch, because most client libraries report success for
    /// an array that contains an error.
    fn take_reply(&self) -> Reply {
        let mut replies = self.replies.take();
        let Some(index) = replies.iter().position(|reply| is_error(reply)) else {
            if self.is_of_one {
                return replies.pop().map_or(Reply::Null, Reply::Encoded);
            }
            return Reply::List(replies.into_iter().map(Reply::Encoded).collect());
        };
        let number = index + 1;
        let error = String::from_utf8_lossy(&replies[index][1..]);
        let error = error.trim_end_matches(['\r', '\n']);
        Reply::Error(if self.is_of_one {
            error.into()
        } else if number == replies.len() {
            format!("HALTED at command {number}, so only the commands before it have run: {error}")
        } else {
            format!(
                "UNBLOCKED later commands of the commit have run, because another module held back \
                 the error of command {number}: {error}"
            )
        })
    }
}

impl Drop for Batch {
    fn drop(&mut self) {
        if let Some(client) = self.client.take() {
            client.unblock(self.take_reply(), None);
        }
    }
}

/// Deletes those of the keys that have expired. A command that deleted one would cause an event, in
/// which another module can hold its reply back. The batch would then miss an error of that command.
fn delete_expired(ctx: Context<'_>, keys: &[Name<'_>]) {
    let missing = Vec::from_iter(keys.iter().copied().filter(|key| ctx.peek_type(*key).is_none()));
    if !missing.is_empty() {
        ctx.call(c"EXISTS", c"!EKv", &missing);
    }
}
