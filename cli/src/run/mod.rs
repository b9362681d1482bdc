//! `redis-lock run`
//!
//! Three processes take part. This one holds the lock. The job leads a process group of its own. The
//! watcher ends that group if this process is killed or stopped.

mod group;
mod job;
mod signals;
mod starter;
mod terminal;
mod watcher;

use crate::address::{Address, Kind};
use crate::args::Run;
use crate::clock::now;
use crate::failure::{Failure, LOST, Result};
use crate::output::Output;
use crate::server::find_masters;
use job::Job;
use nix::sys::signal::Signal;
use redis_lock_client::{ErrorKind, Guard, Hold, Lock};
use signals::Signals;
use std::os::unix::process::ExitStatusExt;
use std::path::Path;
use std::process::ExitStatus;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};

const DEFAULT_GRACE: Duration = Duration::from_secs(5);
const MAX_FAILOVER: Duration = Duration::from_secs(20);
const MIN_TTL: Duration = Duration::from_millis(500);
/// The interval of the checks for which there is no signal, such as for a longer lease.
const TICK: Duration = Duration::from_millis(100);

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

pub fn run(address: &Address, args: &Run, out: Output) -> Result<u8> {
    let grace = args.grace.unwrap_or(DEFAULT_GRACE.min(args.ttl / 3));
    if args.ttl < MIN_TTL {
        return Err(Failure::usage(format!("--ttl must be at least {MIN_TTL:?}")));
    }
    if grace > args.ttl / 3 {
        return Err(Failure::usage("--grace must be at most a third of the lease: raise --ttl"));
    }
    let lock = lock(address, args)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let result = runtime.block_on(hold(acquire(lock, address, args), args, grace, out));
    // Do not wait for a name server that does not answer.
    runtime.shutdown_background();
    result
        .map(signals::pass_on)
        .map_err(|it| Failure::new(it.code, format!("{}: {}", args.keys.join(" "), it.message)))
}

fn lock(address: &Address, args: &Run) -> Result<Lock> {
    let program = Path::new(&args.job[0]).file_name().unwrap_or_default().to_string_lossy();
    let mut lock = address.client()?.locks(&args.keys).ttl(args.ttl);
    lock = lock.name(args.owner.as_deref().unwrap_or(&program));
    lock = lock.at_least(args.at_least.unwrap_or_default());
    if let Some(limit) = args.limit {
        lock = lock.limit(limit);
    }
    Ok(if args.shared { lock.shared() } else { lock })
}

async fn acquire(lock: Lock, address: &Address, args: &Run) -> Result<Guard> {
    let wait = args.wait.or(args.no_wait.then_some(Duration::ZERO));
    // The package gives up at once if it has never reached a master, but a failover may be under way.
    let patience = match address.kind {
        Kind::Sentinel { .. } | Kind::Cluster => wait.unwrap_or(MAX_FAILOVER).min(MAX_FAILOVER),
        Kind::Single | Kind::Majority => Duration::ZERO,
    };
    let start = now();
    loop {
        let left = wait.map(|wait| wait.saturating_sub(now() - start));
        let error = match left.map_or(lock.clone(), |left| lock.clone().wait(left)).acquire().await
        {
            Ok(guard) => return Ok(guard),
            Err(error) => error,
        };
        match error.kind() {
            ErrorKind::Unavailable if now() - start < patience => tokio::time::sleep(TICK).await,
            ErrorKind::NotAcquired => return Err(Failure::new(args.conflict_exit_code, error)),
            // The address may be that of a sentinel, which `find_masters` explains.
            ErrorKind::ModuleNotLoaded => return find_masters(address).and(Err(error.into())),
            _ => return Err(error.into()),
        }
    }
}

async fn hold(
    acquire: impl Future<Output = Result<Guard>>,
    args: &Run,
    grace: Duration,
    out: Output,
) -> Result<ExitStatus> {
    let mut signals = Signals::listen()?;
    let show_progress = async {
        tokio::time::sleep(Duration::from_millis(500)).await;
        let _progress = out.progress("waiting for the lock");
        std::future::pending().await
    };
    let guard = tokio::select! {
        biased;
        signal = signals.next() => return Ok(ExitStatus::from_raw(signal as i32)),
        acquired = acquire => acquired?,
        never = show_progress => never,
    };
    let result = supervise(&guard, args, grace, &mut signals, out).await;
    match guard.release().await {
        Err(error) if error.kind() == ErrorKind::Lost => return result.and(Err(error.into())),
        Err(error) => out.warn(&format!("the lock ends with its lease: {error}")),
        Ok(()) => {}
    }
    result
}

/// Runs the job until its process group is empty.
async fn supervise(
    hold: &Hold,
    args: &Run,
    grace: Duration,
    signals: &mut Signals,
    out: Output,
) -> Result<ExitStatus> {
    let mut children = signal(SignalKind::child())?;
    let variables = [
        ("LOCK_KEY", args.keys[0].clone()),
        ("LOCK_OWNER", hold.owner().to_string()),
        ("LOCK_TOKEN", hold.token().to_string()),
    ];
    let mut job = Job::start(&args.job, variables, now() + hold.time_left(), grace, out)?;
    let mut loss = None;
    loop {
        job.extend(now() + hold.time_left());
        let safe_time = hold.time_left().saturating_sub(grace);
        if loss.is_none() && safe_time.is_zero() {
            job.group.end(Signal::SIGTERM);
            loss = Some(match hold.is_lost() {
                true => hold.lost().await.to_string(),
                false => "the lock is lost: no server has extended the lease".to_owned(),
            });
        }
        if let Some(status) = job.check(out)? {
            return loss.map_or(Ok(status), |loss| {
                Err(Failure::new(LOST, format!("stopped the job: {loss}")))
            });
        }
        tokio::select! {
            signal = signals.next() => job.group.end(signal),
            _ = children.recv() => {}
            _ = hold.lost(), if loss.is_none() => {}
            () = tokio::time::sleep(safe_time), if loss.is_none() => {}
            () = tokio::time::sleep(job.group.time_left().clamp(Duration::from_millis(1), TICK)) => {}
        }
    }
}
