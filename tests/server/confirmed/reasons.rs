//! Checks that a master waits, and that it says why.

use super::{number, reaches};
use crate::support::{Server, error_line, eventually};

/// The words for one reason of a wait.
#[derive(Clone, Copy)]
pub struct Reason {
    /// The value of `redislock_doubt_reason`.
    name: &'static str,
    /// What the error, the log and `redislock_one_holder` say.
    cause: &'static str,
    /// What ends the wait, in the error and the log.
    remedy: &'static str,
}

pub const SILENCE: Reason = Reason {
    name: "silence",
    cause: "too few replicas answer",
    remedy: "their answers end the wait",
};
pub const NEW_SERVER: Reason = Reason {
    name: "new-server",
    cause: "a server is new",
    remedy: "two servers of the group end the wait",
};
pub const OTHER_GROUP: Reason = Reason {
    name: "other-group",
    cause: "a server is from another group",
    remedy: "two servers of this group end the wait",
};
pub const CRASH: Reason = Reason {
    name: "crash",
    cause: "a server has crashed",
    remedy: "two servers that remember their locks end the wait",
};

/// Checks that a master with a replica refuses a free lock, and that the error, INFO and the log name
/// the reason. Returns the error.
pub fn assert_names(master: &Server, reason: Reason) -> String {
    let mut client = master.client();
    reaches(&mut client, "redislock_doubt_reason", reason.name);
    reaches(&mut client, "redislock_one_holder", &format!("waits because {}", reason.cause));
    let words = format!("{}: {}", reason.cause, reason.remedy);
    eventually("a warning in the log", || {
        let is_warning = |line: &str| line.contains(" # ") && line.contains(&words);
        master.log().lines().any(is_warning).then_some(())
    });
    let error = eventually("a refusal that lasts", || {
        let reply = client.try_call(&["LOCK.ACQUIRE", "other", "bob", "1000"]);
        let error = error_line(&reply.expect_err("it is in doubt"));
        error.starts_with("QUARANTINE ").then_some(error)
    });
    assert!(error.contains(&words) && error.ends_with("retry in 1000 ms"), "{error}");
    assert_eq!(client.info("redislock_quarantine_cause"), "doubt");
    error
}

/// Checks that a master stays in doubt for the longest lease, although a replica has answered.
pub fn assert_long_doubt(master: &Server, replica: &Server, reason: Reason) {
    let mut replica = replica.client();
    // An answer is a MIGRATE. The second question follows a second after the first.
    replica.say("CONFIG RESETSTAT");
    eventually("two answers", || {
        let stats = replica.text("INFO commandstats");
        let calls = stats.split("cmdstat_migrate:calls=").nth(1)?.split(',').next()?;
        (calls.parse::<u64>().ok()? >= 2).then_some(())
    });
    let error = assert_names(master, reason);
    let named = error.split(' ').find_map(|word| word.parse::<u64>().ok());
    let shown = number(&mut master.client(), "redislock_quarantine_left_ms");
    for left_ms in [named.expect("a time"), shown] {
        assert!((400_000..=602_000).contains(&left_ms), "{left_ms}: {error}");
    }
}
