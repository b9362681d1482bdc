//! `redis-lock run`
//!
//! Three processes take part. This process holds the lock. The job leads a process group of its
//! own. The watcher ends the job if this process is killed or stopped.

mod acquire;
mod group;
mod job;
mod obstacle;
mod processes;
mod program;
mod receipt;
mod signals;
mod starter;
mod terminal;
mod warnings;
mod watcher;

use crate::address::Address;
use crate::args::Run;
use crate::clock::now;
use crate::connect_timeout;
use crate::failure::{Failure, LOST, Result};
use crate::output::Output;
use crate::server::{explain, masters};
use acquire::acquire;
use job::Job;
use redis_lock_client::redis::cmd;
use redis_lock_client::{ErrorKind, Hold, Owner};
use signals::Signals;
use std::io::PipeWriter;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::sync::Arc;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

const MIN_TTL: Duration = Duration::from_millis(500);
/// How often to check for changes that raise no signal, such as an extended lease.
const TICK: Duration = Duration::from_millis(100);
/// The time for the reply to a release, after its connection is open or a signal has arrived.
const LAST_TRY: Duration = Duration::from_millis(500);
/// The interval after SIGKILL. Each check then reads all processes of the machine.
const AFTER_KILL: Duration = Duration::from_millis(10);

/// Does the work of the starter or the watcher, if this process was started as one of them.
pub fn as_helper() -> Option<u8> {
    let args: Vec<_> = std::env::args_os().skip(1).collect();
    match args.split_first()? {
        (role, rest) if role == starter::ROLE => starter::serve(rest),
        (role, _) if role == watcher::ROLE => {
            watcher::serve();
            Some(0)
        }
        _ => None,
    }
}

pub fn run(address: Address, args: &Run, out: Output) -> Result<u8> {
    if args.ttl < MIN_TTL {
        return Err(Failure::usage(format!("--ttl must be at least {MIN_TTL:?}")));
    }
    if let Some(at_most) = args.at_most {
        if at_most < MIN_TTL {
            return Err(Failure::usage(format!("--at-most must be at least {MIN_TTL:?}")));
        }
        if args.at_least > Some(at_most) {
            return Err(Failure::usage("--at-most is shorter than --at-least"));
        }
    }
    // If this host cannot run the job, even a short hold would make the other hosts skip the job
    // silently.
    if args.at_least.is_some() {
        program::check(&args.job[0])?;
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let mut signals = runtime.block_on(async { Signals::listen(args.reload_on_hup) })?;
    let result = runtime.block_on(hold(&Arc::new(address), args, &mut signals, out));
    shut_down(runtime, signals.time_left().max(LAST_TRY));
    match result {
        Ok(status) => Ok(signals.pass_on(status)),
        Err(Failure { code, message }) => {
            Err(Failure::new(code, format!("{}: {message}", args.keys.join(" "))))
        }
    }
}

/// Ends the runtime, which tries an unfinished release once more. Waits at most for `limit`.
fn shut_down(runtime: tokio::runtime::Runtime, limit: Duration) {
    let (running, ended) = std::sync::mpsc::channel::<()>();
    let _ = std::thread::Builder::new().spawn(move || {
        // Do not wait for a name server that does not reply.
        runtime.shutdown_background();
        drop(running);
    });
    let _ = ended.recv_timeout(limit);
}

async fn hold(
    address: &Arc<Address>,
    args: &Run,
    signals: &mut Signals,
    out: Output,
) -> Result<ExitStatus> {
    let guard = tokio::select! {
        biased;
        signal = signals.next_end() => return Ok(ExitStatus::from_raw(signal as i32)),
        acquired = acquire(address, args, out) => acquired?,
    };
    let (result, has_started) = match std::io::pipe() {
        Ok((reader, writer)) => {
            let result = supervise(&guard, args, signals, writer, out).await;
            (result, receipt::has_started(reader))
        }
        Err(error) => (Err(cannot_start(error.into())), false),
    };
    let owner = guard.owner().clone();
    // The repeats of a release end with this process, and a release may need a new connection.
    let limit = connect_timeout::of_lock().min(signals.time_left());
    let mut release = std::pin::pin!(guard.release_within(limit + LAST_TRY));
    let released = tokio::select! {
        released = &mut release => Some(released),
        _ = signals.next_end() => tokio::time::timeout(LAST_TRY, release).await.ok(),
    };
    if !has_started
        && args.at_least.is_some()
        && let Err(failure) = release_early(address, &args.keys, &owner)
    {
        out.warn(&format!("the lock may stay until --at-least ends: {}", failure.message));
    }
    let cause = match released {
        Some(Ok(())) => return result,
        Some(Err(error)) if error.kind() == ErrorKind::Lost => {
            return result.and(Err(error.into()));
        }
        Some(Err(error)) => error.to_string(),
        None => "a signal has ended the wait for it".to_owned(),
    };
    let keys = args.keys.join(" ");
    out.warn(&format!(
        "{keys}: the release failed, so the lock may stay until its lease ends: {cause}"
    ));
    result
}

/// Ends the hold that the package has kept for `--at-least`.
fn release_early(address: &Address, keys: &[String], owner: &Owner) -> Result {
    for mut server in masters(address)? {
        for key in keys {
            match cmd("LOCK.RELEASE").arg(key).arg(owner).exec(&mut server.connection) {
                // Another master of the cluster has the key.
                Err(error) if error.code() == Some("MOVED") => {}
                result => result.map_err(|error| explain(&server.name, &error))?,
            }
        }
    }
    Ok(())
}

fn cannot_start(cause: Failure) -> Failure {
    Failure::new(cause.code, format!("cannot start the job: {}", cause.message))
}

/// Says why the lock is lost, or will be lost when the grace has passed.
async fn explain_loss(hold: &Hold, args: &Run) -> String {
    if hold.is_lost() {
        return hold.lost().await.to_string();
    }
    if let Some(at_most) = args.at_most.filter(|_| hold.has_last_lease()) {
        return format!("the lock is lost: it could be held for at most {at_most:?}");
    }
    let cause = hold.last_error().map(|it| format!("; the last error was: {it}"));
    format!("the lock is lost: no server has extended the lease{}", cause.unwrap_or_default())
}

/// Runs the job until its processes are gone.
async fn supervise(
    hold: &Hold,
    args: &Run,
    signals: &mut Signals,
    receipt: PipeWriter,
    out: Output,
) -> Result<ExitStatus> {
    // The lease is extended after a third of the ttl, and the extension may take another third.
    let ttl = args.ttl.min(args.at_most.unwrap_or(Duration::MAX));
    let last_grace = args.grace.min(ttl / 3);
    // A grant that was read late needs an extension first, or the job would be stopped at once.
    while hold.time_left() < last_grace * 3 / 2 && !hold.has_last_lease() {
        tokio::select! {
            biased;
            signal = signals.next_end() => return Ok(ExitStatus::from_raw(signal as i32)),
            error = hold.lost() => return Err(error.into()),
            () = tokio::time::sleep(TICK) => {}
        }
    }
    signals.refuse_stops()?;
    let mut children = signal(SignalKind::child())?;
    let variables = [
        ("LOCK_KEY", args.keys[0].clone()),
        ("LOCK_OWNER", hold.owner().to_string()),
        ("LOCK_TOKEN", hold.token().to_string()),
    ];
    let deadline = now() + hold.time_left();
    let mut job = Job::start(&args.job, variables, deadline, args.grace, last_grace, receipt, out)
        .map_err(cannot_start)?;
    let mut loss = None;
    let status = loop {
        job.extend(now() + hold.time_left());
        let safe_time = hold.time_left().saturating_sub(last_grace);
        if loss.is_none() && safe_time.is_zero() {
            job.group.end_without_lock();
            loss = Some(explain_loss(hold, args).await);
        }
        if let Some(status) = job.check(out)? {
            break status;
        }
        let until_kill = Some(job.group.time_left()).filter(|it| !it.is_zero());
        tokio::select! {
            (action, signal) = signals.next() => job.obey(action, signal, out),
            _ = children.recv() => {}
            _ = hold.lost(), if loss.is_none() => {}
            () = tokio::time::sleep(safe_time), if loss.is_none() => {}
            () = tokio::time::sleep(until_kill.unwrap_or(AFTER_KILL).min(TICK)) => {}
        }
    };
    let survivors = if job.group.is_ending() { job.group.strays() } else { Vec::new() };
    let outcome = match survivors.first() {
        None => "stopped the job".to_owned(),
        Some(id) => format!("cannot stop the job, whose process {id} belongs to another user"),
    };
    if let Some(loss) = loss {
        return Err(Failure::new(LOST, format!("{outcome}: {loss}")));
    }
    if !survivors.is_empty() {
        out.warn(&outcome);
    }
    Ok(status)
}
