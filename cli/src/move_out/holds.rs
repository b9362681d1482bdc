//! Stops the move while a client may work under a lock, because the new server gets no locks.

use crate::failure::{FAILED, Failure, Result};
use crate::forgotten;
use crate::server::Server;

/// Fails if the server may have holds that it cannot count. A quarantine outlasts their leases.
pub fn check_all_known(old: &mut Server) -> Result {
    match old.info("redislock")?.get::<String>("redislock_quarantine_cause") {
        Some(cause) if cause != "none" => Err(refusal(
            old,
            &format!("is in quarantine ({cause})"),
            "wait for its end, which redis-lock doctor shows",
        )),
        _ => Ok(()),
    }
}

/// Fails if a lock is held or in its cooldown, or if a hold is forgotten.
pub fn check_none(old: &mut Server) -> Result {
    let info = old.info("redislock")?;
    let locks: u64 = info.get("redislock_locks").unwrap_or_default();
    let forgotten = forgotten::in_info(&info);
    // Forgotten holds come first, because some of them count as locks too.
    if forgotten > 0 {
        let problem = format!("has {}", forgotten::amount(forgotten));
        Err(refusal(old, &problem, "wait for each lease to end (docs/CLI.md#forgotten-holds)"))
    } else if locks > 0 {
        let problem = format!("has {locks} lock{}", if locks == 1 { "" } else { "s" });
        let cure = "stop the programs that lock, and wait until redis-lock list shows nothing";
        Err(refusal(old, &problem, cure))
    } else {
        Ok(())
    }
}

fn refusal(old: &Server, problem: &str, cure: &str) -> Failure {
    let text = format!("{problem}, so the move could take a lock from its holder: {cure}");
    Failure::new(FAILED, format!("the old server {} {text}", old.name))
}
