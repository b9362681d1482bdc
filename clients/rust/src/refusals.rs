//! The first words of the errors with which a server refuses a write.
//!
//! Any other error can follow a write that has run. Even ERR proves nothing, because proxies send
//! it for a lost reply.

use crate::error::Error;

const REFUSALS: &str = "
    ASK, BUSY, CROSSSLOT, DENIED, LOADING, MASTERDOWN, MISCONF, MOVED, NOAUTH, NOPERM, NOREPLICAS,
    OOM, QUARANTINE, READONLY, REDIRECT, STALE, TRYAGAIN, WRONGPASS, WRONGTYPE, ERR Can't execute,
    ERR LOCK.COMMIT has run nothing:, ERR max number of clients, ERR Protocol error:,
    ERR redislock grants no locks, ERR REPLICAS, ERR token must be, ERR unknown command,
    ERR value is not an integer, ERR wrong number of arguments
";

/// The codes of the errors that data commands give.
const OF_COMMANDS: [&str; 6] =
    ["BUSYGROUP", "BUSYKEY", "ERR", "INVALIDOBJ", "NOGROUP", "WRONGTYPE"];

/// Returns whether LOCK.GUARD has passed on the error of its command, where a commit gets HALTED.
pub(crate) fn is_of_command(error: &Error) -> bool {
    error.code().is_some_and(|code| OF_COMMANDS.contains(&code))
        && error.reply().is_some_and(|reply| !reply.starts_with("ERR internal error"))
}

pub(crate) fn proves_not_run(error: &Error) -> bool {
    let Some(reply) = error.reply() else { return false };
    REFUSALS.split(',').any(|start| reply.starts_with(&format!("{} ", start.trim())))
}
