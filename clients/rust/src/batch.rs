//! A command, and those that travel with it in one write.

use redis::aio::ConnectionLike;
use redis::{Cmd, RedisResult, Value};

#[derive(Clone, Copy)]
pub(crate) struct Batch<'a> {
    pub command: &'a Cmd,
    /// The guards that follow a request of an `update`.
    pub reads: &'a [Cmd],
    /// After ASKING, a cluster node accepts one command for a slot that it is still importing.
    pub is_asking: bool,
}

pub(crate) struct Replies {
    /// The reply to the command.
    pub value: Value,
    /// The replies to the reads. Empty unless all have worked.
    pub reads: Vec<Value>,
}

impl<'a> Batch<'a> {
    pub fn of(command: &'a Cmd) -> Self {
        Self { command, reads: &[], is_asking: false }
    }

    pub fn is_one_command(self) -> bool {
        self.reads.is_empty() && !self.is_asking
    }

    /// Fails only if a reply is missing. An error of the server is still a value.
    pub async fn send_on(self, redis: &mut impl ConnectionLike) -> RedisResult<Replies> {
        if self.is_one_command() {
            return redis.req_packed_command(self.command).await.map(Replies::of);
        }
        let mut pipeline = redis::pipe();
        if self.is_asking {
            pipeline.cmd("ASKING");
        }
        pipeline.add_command(self.command.clone());
        for read in self.reads {
            pipeline.add_command(read.clone());
        }
        let replies = redis.req_packed_commands(&pipeline, 0, pipeline.len()).await?;
        let mut replies = replies.into_iter().skip(self.is_asking.into());
        let value = replies.next().unwrap_or(Value::Nil);
        let reads = replies.map(Value::extract_error).collect::<Result<_, _>>();
        Ok(Replies { value, reads: reads.unwrap_or_default() })
    }
}

impl Replies {
    pub fn of(value: Value) -> Self {
        Self { value, reads: Vec::new() }
    }

    /// Fails if the command has. The reads decide nothing, because those of a waiter get STALE.
    pub fn extract_error(self) -> RedisResult<Self> {
        Ok(Self { value: self.value.extract_error()?, reads: self.reads })
    }
}
