//! The table of a crowd with confirmed grants. The callers are on loopback.

use crate::Arguments;
use crate::package::Package;
use crate::service::{Load, Round, Service, Work};
use crate::site::Site;
use redis_lock_bench::{Result, median};
use std::time::Duration;

const FEW_CALLERS: u32 = 8;
const MANY_CALLERS: u32 = 200;
/// The delays of each direction between the master and its replicas.
const NEAR: Duration = Duration::from_millis(2);
const FAR: Duration = Duration::from_millis(100);

pub fn print(arguments: &Arguments, packages: &[&Package]) -> Result<()> {
    println!(
        "| package | 8 callers, 100 ms: locks for a round trip | 200 callers, 2 ms: locks a second \
         | with one replica killed | keys still locked |"
    );
    println!("|---|---:|---:|---:|---:|");
    for package in packages {
        let mut site = Site::start(arguments)?;
        let per_trip = locks_per_trip(arguments, package, &site)?;

        site.link.set_delay(NEAR);
        let mut service = start(package, MANY_CALLERS, &site)?;
        service.warm_up(package.crowd_warm_up_seconds)?;
        let both = run(arguments, "two replicas", &mut service, &site)?;
        site.kill_replica();
        let one = run(arguments, "one replica", &mut service, &site)?;

        println!(
            "| {} | {per_trip:.1} | {:.0} | {:.0} | {:.0} |",
            package.name,
            median(both.iter().map(|round| round.locks_per_second)),
            median(one.iter().map(|round| round.locks_per_second)),
            median(one.iter().map(|round| round.still_locked)),
        );
    }
    Ok(())
}

/// The callers mostly wait for the replicas. So a short warm-up and one round are enough.
fn locks_per_trip(arguments: &Arguments, package: &Package, site: &Site) -> Result<f64> {
    // A new process sends its first calls on one connection. With far replicas, a release would
    // wait too long there, and Rust reports that as an error. So the warm-up has near replicas.
    site.link.set_delay(NEAR);
    let mut service = start(package, FEW_CALLERS, site)?;
    service.warm_up(1)?;
    site.link.set_delay(FAR);
    let round = service.run(Duration::from_millis(arguments.confirmed_milliseconds))?;
    site.check()?;
    Ok(round.locks_per_second * 2.0 * FAR.as_secs_f64())
}

fn start(package: &Package, callers: u32, site: &Site) -> Result<Service> {
    let load = Load { port: site.master().port(), callers, work: Work::USUAL_HOLD };
    Service::start(package.worker, "ours", load, site.master())
}

fn run(
    arguments: &Arguments,
    title: &str,
    service: &mut Service,
    site: &Site,
) -> Result<Vec<Round>> {
    let time = Duration::from_millis(arguments.confirmed_milliseconds);
    let mut rounds = Vec::new();
    for _ in 0..arguments.confirmed_rounds {
        rounds.push(service.run(time)?);
        site.check()?;
    }
    let locks = Vec::from_iter(rounds.iter().map(|round| round.locks_per_second));
    let left = Vec::from_iter(rounds.iter().map(|round| round.still_locked));
    eprintln!("{title} {}: locks {locks:.0?}, still locked {left:.0?}", service.name);
    Ok(rounds)
}
