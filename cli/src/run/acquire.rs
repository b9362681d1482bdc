//! Waits for the lock, and says why it was not granted.

use super::obstacle::{self, Obstacle};
use super::warnings;
use crate::address::{Address, Kind};
use crate::args::{CONFLICT, Run};
use crate::clock::now;
use crate::connect_timeout;
use crate::failure::{Failure, NO_SERVER, Result};
use crate::forgotten;
use crate::output::Output;
use crate::server::{check_login, find_masters};
use redis_lock_client::{Error, ErrorKind, Guard, Lock};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio::time::{sleep, timeout};

const PAUSE: Duration = Duration::from_millis(100);
const MAX_FAILOVER: Duration = Duration::from_secs(20);
/// The time for finding the cause of a refusal, because a wait must end within 4 s of its limit.
const MAX_INQUIRY: Duration = Duration::from_secs(3);
/// How often a refused request is repeated if nobody holds the lock.
const MAX_REPEATS: u32 = 5;
const NO_LOCK: &str = "the key holds another value than a lock (WRONGTYPE)";

pub async fn acquire(address: &Arc<Address>, args: &Run, out: Output) -> Result<Guard> {
    let mut warnings = warnings::listen();
    let explain_wait = async {
        sleep(Duration::from_millis(500)).await;
        // The package would wait until the key is deleted, whatever data it holds.
        let has_named_value = match obstacle::find(address, &args.keys).await {
            Some(Obstacle::Data(kind)) => return holds_data(&kind),
            Some(Obstacle::Value) if !args.no_wait => {
                out.warn(&format!("{}: waiting, but {NO_LOCK}", args.keys.join(" ")));
                true
            }
            Some(Obstacle::Holder(owner)) if forgotten::is_owner(&owner) && !args.no_wait => {
                let keys = args.keys.join(" ");
                out.warn(&format!("{keys}: waiting, because {}", forgotten::EXPLANATION));
                false
            }
            _ => false,
        };
        let progress = out.progress("waiting for the lock");
        while let Some(warning) = warnings.recv().await {
            if !(has_named_value && warning.contains("WRONGTYPE")) {
                progress.suspend(|| out.warn(&warning));
            }
        }
        std::future::pending().await
    };
    tokio::select! {
        biased;
        acquired = request(address, args, out) => acquired,
        failure = explain_wait => Err(failure),
    }
}

fn lock(address: &Address, args: &Run) -> Result<Lock> {
    let program = Path::new(&args.job[0]).file_name().unwrap_or_default().to_string_lossy();
    let client = address.client()?.connect_timeout(connect_timeout::of_lock());
    let mut lock = client.locks(&args.keys).ttl(args.ttl).waits_once();
    lock = lock.name(args.owner.as_deref().unwrap_or(&program));
    lock = lock.at_least(args.at_least.unwrap_or_default());
    lock = lock.at_most(args.at_most.unwrap_or(Duration::MAX));
    if let Some(limit) = args.limit {
        lock = lock.limit(limit);
    }
    Ok(if args.shared { lock.shared() } else { lock })
}

async fn request(address: &Arc<Address>, args: &Run, out: Output) -> Result<Guard> {
    let lock = lock(address, args)?;
    let wait = args.wait.or(args.no_wait.then_some(Duration::ZERO));
    // The package gives up at once if its first connection is refused, but a failover may be under
    // way.
    let can_fail_over = matches!(address.kind, Kind::Sentinel { .. } | Kind::Cluster);
    let patience = if can_fail_over { MAX_FAILOVER } else { Duration::ZERO };
    let patience = wait.unwrap_or(patience).min(patience);
    let start = now();
    let mut repeats = 0;
    loop {
        let left = wait.map(|wait| wait.saturating_sub(now() - start));
        let error = match left.map_or(lock.clone(), |left| lock.clone().wait(left)).acquire().await
        {
            Ok(guard) => return Ok(guard),
            Err(error) => error,
        };
        // At the start, connections may take as long as the user has allowed.
        let limit = MAX_INQUIRY.max(connect_timeout::of_query().saturating_sub(now() - start));
        let obstacle = timeout(limit, obstacle::find(address, &args.keys));
        let explain = async |check: fn(&Address) -> Result, limit| {
            let address = Arc::clone(address);
            match timeout(limit, spawn_blocking(move || check(&address))).await {
                Ok(Ok(Err(cause))) => Err(cause),
                _ => Err(error.clone().into()),
            }
        };
        match error.kind() {
            ErrorKind::Unavailable if now() - start < patience => sleep(PAUSE).await,
            ErrorKind::NotAcquired => match obstacle.await.unwrap_or(None) {
                Some(Obstacle::NoHolder) if repeats < MAX_REPEATS => {
                    repeats += 1;
                    // Pause for a random time, so that hosts that each won a minority do not
                    // collide again.
                    sleep(PAUSE * (now().subsec_micros() % 100) / 100).await;
                }
                obstacle => return Err(refusal(obstacle, &error, address, args, out)),
            },
            // The address may be that of a sentinel, which `find_masters` explains.
            ErrorKind::ModuleNotLoaded => {
                return explain(|it| find_masters(it).map(drop), limit).await;
            }
            ErrorKind::Refused => return explain(check_login, limit).await,
            // A dead host can hide that another one has refused the password.
            ErrorKind::Unavailable if can_fail_over => {
                // The package may have used most of the time.
                return explain(check_login, MAX_INQUIRY / 3).await;
            }
            _ => return Err(error.into()),
        }
    }
}

/// The exit code 0 prints no message. So it is returned only if somebody seems to hold the lock.
fn refusal(
    obstacle: Option<Obstacle>,
    error: &Error,
    address: &Address,
    args: &Run,
    out: Output,
) -> Failure {
    let code = args.conflict_exit_code;
    let not_zero = if code == 0 { CONFLICT } else { code };
    // `error.server()` is set after an error reply such as WRONGTYPE, but not after nil. If
    // LOCK.INFO has given no `obstacle`, nil from a single master is the best evidence of a holder.
    // With `Kind::Majority`, it is not enough: competing requests may each have won a minority.
    let is_plain = error.server().is_none() && !matches!(address.kind, Kind::Majority);
    match obstacle {
        Some(Obstacle::Holder(owner)) if forgotten::is_owner(&owner) => {
            Failure::new(code, forgotten::EXPLANATION)
        }
        Some(Obstacle::Holder(_)) => Failure::new(code, "others hold the lock"),
        Some(Obstacle::ExpiringString) => {
            let text = "the key holds a string that expires: a client of another kind may hold it";
            if code == 0 {
                out.warn(&format!("{}: {text}", args.keys.join(" ")));
            }
            Failure::new(code, text)
        }
        Some(Obstacle::Value) => Failure::new(not_zero, NO_LOCK),
        Some(Obstacle::Data(kind)) => holds_data(&kind),
        Some(Obstacle::NoHolder) => {
            Failure::new(not_zero, "no holder was found, but other requests block the lock")
        }
        None if is_plain => Failure::new(code, error),
        None => Failure::new(not_zero, format!("{error}; LOCK.INFO cannot confirm that")),
    }
}

fn holds_data(kind: &str) -> Failure {
    Failure::new(NO_SERVER, format!("the key holds a {kind}, not a lock: choose another key"))
}
