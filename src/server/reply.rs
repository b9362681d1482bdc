//! Replies to clients.

use super::api::{Context, server};
use super::call::CallReply;
use std::ffi::{CString, c_char, c_long};

/// An error can quote a key or an argument. If go-redis finds this sentence anywhere in an error, it
/// takes the server for a replica, and sends the command again.
const MISLEADING_QUOTE: &str = "-READONLY You can't write against a read only replica";
const HARMLESS_QUOTE: &str = "-readonly You can't write against a read only replica";

/// The complete reply to a command. The module sends the reply only after the command handler has
/// returned, so a panic cannot cause a second reply.
pub enum Reply {
    /// The client is blocked, and gets its reply later.
    Later,
    Integer(i64),
    Null,
    Bytes(Vec<u8>),
    List(Vec<Reply>),
    /// A map. RESP2 clients get a flat array.
    Map(Vec<(&'static str, Reply)>),
    /// An error text that begins with the error code.
    Error(String),
    /// The reply of another command.
    Forwarded(CallReply),
    /// The reply of another command, as the server has encoded it for this client.
    Encoded(Vec<u8>),
}

impl Context<'_> {
    /// Sends a reply.
    pub(super) fn reply(self, reply: &Reply) {
        match reply {
            Reply::Later => {}
            Reply::Integer(number) => {
                // SAFETY: `Context` guarantees a valid pointer.
                unsafe { server!(RedisModule_ReplyWithLongLong)(self.as_ptr(), *number) };
            }
            Reply::Null => {
                // SAFETY: `Context` guarantees a valid pointer.
                unsafe { server!(RedisModule_ReplyWithNull)(self.as_ptr()) };
            }
            Reply::Bytes(bytes) => self.reply_bytes(bytes),
            Reply::List(list) => {
                // SAFETY: `Context` guarantees a valid pointer.
                unsafe { server!(RedisModule_ReplyWithArray)(self.as_ptr(), count(list.len())) };
                list.iter().for_each(|element| self.reply(element));
            }
            Reply::Map(map) => {
                // SAFETY: `Context` guarantees a valid pointer.
                unsafe { server!(RedisModule_ReplyWithMap)(self.as_ptr(), count(map.len())) };
                for (name, value) in map {
                    self.reply_bytes(name.as_bytes());
                    self.reply(value);
                }
            }
            Reply::Error(text) => self.reply_error(text),
            Reply::Forwarded(reply) if is_error(reply.encoded()) => self.forward_error(reply),
            Reply::Forwarded(reply) => reply.forward(self),
            Reply::Encoded(bytes) => self.reply_encoded(bytes),
        }
    }

    fn reply_error(self, text: &str) {
        // The server would turn the line breaks into spaces, and so could complete the sentence.
        let text = text.replace(['\0', '\r', '\n'], " ");
        let text = text.replace(MISLEADING_QUOTE, HARMLESS_QUOTE);
        let text = CString::new(text).unwrap_or_default();
        // SAFETY: `Context` guarantees a valid pointer. The server copies the text.
        unsafe { server!(RedisModule_ReplyWithError)(self.as_ptr(), text.as_ptr()) };
    }

    fn forward_error(self, reply: &CallReply) {
        match reply.error() {
            Some(text) if text.contains(MISLEADING_QUOTE) => self.reply_error(&text),
            _ => reply.forward(self),
        }
    }

    pub(super) fn reply_bytes(self, bytes: &[u8]) {
        // SAFETY: `Context` guarantees a valid pointer. The server copies the bytes.
        unsafe {
            server!(RedisModule_ReplyWithStringBuffer)(
                self.as_ptr(),
                bytes.as_ptr().cast::<c_char>(),
                bytes.len(),
            );
        }
    }
}

pub(super) fn is_error(encoded: &[u8]) -> bool {
    encoded.starts_with(b"-")
}

fn count(elements: usize) -> c_long {
    c_long::try_from(elements).unwrap_or_default()
}
