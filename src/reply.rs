//! Converts the engine's replies into replies to clients.

use crate::error::Error;
use crate::inherited;
use crate::server::Reply;
use redis_lock_core::Reply as EngineReply;

/// Returns the reply for the client.
pub fn to_client(reply: &EngineReply) -> Reply {
    match reply {
        // Tokens are below 2^53.
        EngineReply::Token(token) => Reply::Integer(token.get() as i64),
        EngineReply::Nil | EngineReply::TimedOut { .. } => Reply::Null,
        EngineReply::Yes => Reply::Integer(1),
        EngineReply::No => Reply::Integer(0),
        EngineReply::Waiting | EngineReply::Withheld => Reply::Later,
        EngineReply::Refused(refusal) => Error::Refused(refusal.clone()).into(),
    }
}

impl From<Error> for Reply {
    fn from(error: Error) -> Self {
        Self::Error(match &error {
            Error::Refused(refusal) => inherited::explain(refusal),
            _ => error.to_string(),
        })
    }
}

impl From<Result<Self, Error>> for Reply {
    fn from(result: Result<Self, Error>) -> Self {
        result.unwrap_or_else(Self::from)
    }
}
