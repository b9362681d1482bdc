//! A master keeps a lease file, so that a restart frees no held lock. With confirmed grants, the
//! replicas and `redislock.complete` do that instead.

mod report;

use crate::error::Error;
use crate::failover::succession;
use crate::lease_file::{self, Content};
use crate::server::Context;
use crate::server::api::{Flags, Level, log};
use crate::server::global::Global;
use crate::state;
use crate::{complete_file, directory};
use redis_lock_core::{
    BootTime, Engine, Event, FileEvent, FileState, LeaseFile, Millis, Refusal, Settings,
};
use std::io;

const SECOND: Millis = Millis::new(1_000);
/// After a failure, the server pauses for this many times as long as its try has taken.
const PAUSE_PER_TRY: u64 = 50;
/// Holders cannot extend their leases during the pause.
const MAX_PAUSE: Millis = Millis::new(5_000);

struct Facts {
    /// The name of the file, or `None` until the server has loaded its data.
    name: Option<String>,
    /// The facts from `redislock.complete`. The server drops them when it has read its lease file,
    /// or no longer needs that file.
    previous_run: Option<PreviousRun>,
    /// Whether no client has run a command on the loaded data yet.
    is_starting: bool,
    next_review: BootTime,
}

#[derive(Clone, Copy)]
struct PreviousRun {
    /// The largest token, if a release without the lease file has left complete files.
    complete_token: Option<u64>,
    had_confirmed_grants: bool,
}

static FACTS: Global<Facts> = Global::new(Facts {
    name: None,
    previous_run: None,
    is_starting: true,
    next_review: BootTime::ZERO,
});

fn inform(event: FileEvent<'_>) {
    state::inform(Event::File(event));
}

/// Stops all grants until [`start`]. `complete_token` is from the file whose `content` is given.
pub fn on_load(ctx: Context<'_>, content: &complete_file::Content, complete_token: Option<u64>) {
    let had_confirmed_grants = matches!(content, complete_file::Content::Memory(_));
    let previous_run = PreviousRun { complete_token, had_confirmed_grants };
    FACTS.with(|facts| facts.previous_run = Some(previous_run));
    inform(FileEvent::Missing);
    // After MODULE LOAD, no data follows.
    if ctx.has_started() {
        start(ctx);
    }
}

/// The server has loaded its data, or has none. Only the first call has an effect.
#[inline]
pub fn start(ctx: Context<'_>) {
    if FACTS.with(|facts| facts.is_starting) {
        let stem = file_stem(ctx);
        let name = format!("{stem}.leases");
        succession::start(ctx, format!("{stem}.peers"), directory::status(&name).is_ok());
        FACTS.with(|facts| facts.name = Some(name));
        review();
        FACTS.with(|facts| facts.is_starting = false);
    }
}

/// Several servers can share a directory, so each name has the server's port or socket.
#[cold]
fn file_stem(ctx: Context<'_>) -> String {
    let port = ctx.server_info(c"server", c"tcp_port").filter(|port| port != "0");
    let socket = || ctx.config(c"unixsocket")?.rsplit('/').next().map(str::to_owned);
    format!("redislock-{}", port.or_else(socket).unwrap_or_default())
}

/// The server calls this periodically.
pub fn cron() {
    if FACTS.with(|facts| facts.next_review) <= state::boot_now() {
        review();
    }
}

/// Reads, creates, checks or removes the file, as the role and the settings demand.
pub fn review() {
    let name = FACTS.with(|facts| facts.name.clone());
    let Some(name) = name.filter(|_| !state::is_stopped()) else { return };
    let began = state::boot_now();
    let Settings { allow_second_holder, confirm_grants, .. } = state::read(|it| *it.settings());
    let is_master = state::is_master();
    let is_following = !is_master && Flags::of_server().has_master_link();
    let result = if allow_second_holder || is_following {
        give_up(&name)
    } else if is_master && confirm_grants {
        // The previous run may have had no confirmed grants.
        read_once(&name).and_then(|()| give_up(&name))
    } else if is_master {
        read_once(&name).and_then(|()| keep(&name))
    } else if state::read(Engine::lease_file) == FileState::On {
        // Until it has the data of its new master, a former master can be promoted again.
        keep(&name)
    } else {
        Ok(())
    };
    // With many holds, each try to create the file stops all clients for a while.
    let now = state::boot_now();
    let pause = if result.is_ok() {
        Millis::ZERO
    } else {
        Millis::new(began.until(now).get() * PAUSE_PER_TRY)
    };
    FACTS.with(|facts| facts.next_review = now.after(pause.clamp(SECOND, MAX_PAUSE)));
    report::file(&name, result);
    report::forgotten_holds();
}

/// Applies the file of the previous run, unless the server has done that already.
fn read_once(name: &str) -> io::Result<()> {
    let Some(previous_run) = FACTS.with(|facts| facts.previous_run) else { return Ok(()) };
    let now = state::boot_now();
    let content = lease_file::read(name, now)?;
    FACTS.with(|facts| facts.previous_run = None);
    let has_aof = Flags::of_server().has_aof();
    match content {
        Content::Whole(file) => {
            inform(FileEvent::Found { file: &file, has_aof });
            report::stop(file.stop);
        }
        Content::Damaged => {
            let file = LeaseFile::damaged(now, state::max_ttl());
            inform(FileEvent::Found { file: &file, has_aof });
            log(Level::Warning, &format!("{name} is damaged, or is from a later release"));
        }
        Content::Nothing if knows_enough(previous_run) => {}
        Content::Nothing => inform(FileEvent::NotFound),
    }
    state::request_work();
    Ok(())
}

/// Returns whether `redislock.complete` can stand in for a lease file.
fn knows_enough(PreviousRun { complete_token, had_confirmed_grants }: PreviousRun) -> bool {
    state::read(|engine| {
        had_confirmed_grants && engine.settings().confirm_grants
            || complete_token == Some(engine.tokens().stored().largest)
    })
}

/// Makes sure that the server has an intact file.
fn keep(name: &str) -> io::Result<()> {
    inform(FileEvent::Review);
    match lease_file::check(name) {
        Ok(()) if state::read(Engine::lease_file) == FileState::On => return Ok(()),
        Ok(()) => {}
        Err(error) => log(Level::Warning, &format!("{name} has failed: {error}")),
    }
    lease_file::close();
    let is_at_start = FACTS.with(|facts| facts.is_starting);
    let fill = |identity| inform(FileEvent::Created { identity, is_at_start });
    lease_file::replace(name, fill).inspect_err(|_| {
        inform(FileEvent::Missing);
        if state::read(|engine| engine.locks() + engine.forgotten() > 0) {
            lease_file::make_sure_of_name(name);
        }
        lease_file::mark_failure(name);
    })
}

/// Removes the file, because the next start must not trust one that lacks changes.
fn give_up(name: &str) -> io::Result<()> {
    FACTS.with(|facts| facts.previous_run = None);
    if state::read(Engine::lease_file) != FileState::Off {
        inform(FileEvent::Off);
        state::request_work();
        if let Err(error) = lease_file::remove(name) {
            let text = format!("cannot remove {name}: {error}. Delete it before the next start");
            log(Level::Warning, &text);
        }
    }
    Ok(())
}

/// Fails while a master cannot read the file of its previous run, because its data may then have
/// holds that have ended.
#[inline]
pub fn check_holds_are_known() -> Result<(), Error> {
    match FACTS.with(|facts| facts.previous_run) {
        Some(_) => Err(Error::Refused(Refusal::NoLeaseFile)),
        None => Ok(()),
    }
}

/// Records that the file is exact on every machine. The server is about to exit.
pub fn at_exit() {
    inform(FileEvent::Exit);
}

/// Returns the value of `redislock_lease_file`.
pub fn state_name() -> &'static str {
    // A server that still loads its data needs no file yet.
    let needs_file = state::is_master() && !FACTS.with(|facts| facts.is_starting);
    match state::read(Engine::lease_file) {
        FileState::On => "on",
        FileState::Missing if needs_file => "missing",
        FileState::Missing | FileState::Off => "off",
    }
}
