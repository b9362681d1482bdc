//! Says which time the figures of a master cover.

use crate::output::{printable, time};
use crate::server::Server;

const UNKNOWN: &str = "the time since the last start, promotion, reset or change of patterns";

/// Returns a sentence for each master.
pub fn sentences(servers: &mut [Server]) -> Vec<String> {
    let has_several = servers.len() > 1;
    let sentence = |server: &mut Server| {
        let name = printable(server.name.as_bytes());
        let subject = if has_several { format!("figures of {name}") } else { "figures".into() };
        format!("The {subject} cover {}.", period(server))
    };
    servers.iter_mut().map(sentence).collect()
}

fn period(server: &mut Server) -> String {
    // A user who may read the figures need not have the permission for INFO.
    let Ok(info) = server.info("redislock") else {
        return format!("{UNKNOWN}; only INFO tells when that was");
    };
    let event = match info.get::<String>("redislock_stats_since").as_deref() {
        Some("start") => "the server's start",
        Some("promotion") => "the server's promotion",
        Some("reset") => "a reset",
        Some("patterns") => "a change of patterns",
        _ => return format!("{UNKNOWN}; the module does not tell when that was"),
    };
    let length = time(info.get("redislock_stats_period_ms").unwrap_or_default());
    format!("the {length} since {event}")
}
