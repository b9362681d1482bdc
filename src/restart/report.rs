//! Tells the server log of forgotten holds, and of a missing lease file.

use crate::server::api::{Level, log};
use crate::server::global::Global;
use crate::state;
use redis_lock_core::{BootTime, Engine, Millis, Stop};
use std::io;

/// A cache can evict locks all the time.
const TIME_BETWEEN_WARNINGS: Millis = Millis::new(60_000);

/// The states that the log has already reported.
struct Logged {
    has_no_file: bool,
    has_forgotten: bool,
    next_warning: BootTime,
}

static LOGGED: Global<Logged> =
    Global::new(Logged { has_no_file: false, has_forgotten: false, next_warning: BootTime::ZERO });

/// Logs when the server begins and ceases to lack its file.
pub fn file(name: &str, result: io::Result<()>) {
    let had_no_file = LOGGED.with(|it| std::mem::replace(&mut it.has_no_file, result.is_err()));
    match result {
        Err(error) if !had_no_file => {
            let text = format!(
                "no grants and no extensions, because {name} cannot be used: {error}. Give the \
                 server a writable dir with free space, or set redislock.allow-second-holder yes"
            );
            log(Level::Warning, &text);
        }
        Ok(()) if had_no_file => log(Level::Notice, &format!("{name} no longer stops grants")),
        _ => {}
    }
}

pub fn stop(stop: Stop) {
    let how = match stop {
        Stop::Exit => "a clean exit",
        Stop::Crash => "a crash of the process",
        Stop::MachineCrash => "a crash of the machine, or a crash and a move of the file",
        Stop::Failure => "a time in which the server could not write it",
    };
    log(Level::Notice, &format!("the lease file is from before {how}"));
}

pub fn forgotten_holds() {
    // A replica only guesses which keys its master has evicted.
    let count = if state::is_master() { state::read(Engine::forgotten) } else { 0 };
    let now = state::boot_now();
    LOGGED.with(|logged| {
        if count > 0 && !logged.has_forgotten && logged.next_warning <= now {
            logged.has_forgotten = true;
            logged.next_warning = now.after(TIME_BETWEEN_WARNINGS);
            let text = format!(
                "forgotten holds: {count}. A restart or an eviction has taken them. Each one keeps \
                 its key closed until its owner releases it, or its lease ends"
            );
            log(Level::Warning, &text);
        } else if count == 0 && std::mem::take(&mut logged.has_forgotten) {
            log(Level::Notice, "no forgotten holds are left");
        }
    });
}
