//! The causes in `redislock_quarantine_cause`, and the verdicts in `redislock_one_holder`.

use crate::output::time;

/// Ends each pause, stop and wait except a doubt. Also frees all forgotten holds.
pub const END_ALL: &str = "run CONFIG SET redislock.allow-second-holder yes, and then CONFIG SET \
                           redislock.allow-second-holder no";

/// Returns the words that follow "no grants". INFO shows ten years for a stop without a fixed end.
pub fn how_long(cause: &str, left_ms: i64) -> String {
    match cause {
        "replicas" => "until it has at most two replicas".to_owned(),
        "witnesses" => "until it hears from its witnesses again".to_owned(),
        "old-master" => "until its old master follows it, and for up to 30s more".to_owned(),
        _ => format!("for up to {}", time(left_ms)),
    }
}

/// Returns whether a server with this verdict neither grants nor confirms until somebody mends it.
pub fn is_misconfigured(verdict: &str) -> bool {
    const OTHERS: [&str; 9] = [
        "ok",
        "off",
        "no replica",
        "only one replica",
        "more than two replicas",
        "a replica does not answer",
        "a replica does not confirm",
        "answers do not reach the master",
        "tls-cluster could not be set back",
    ];
    !OTHERS.contains(&verdict) && !verdict.starts_with("waits because")
}
