//! The tables of crowds and of jobs, beside the peers. Grants are not confirmed.

use crate::Arguments;
use crate::comparison::{Comparison, Figure, PEER};
use crate::link::Link;
use crate::package::Package;
use crate::service::{Load, Round, Service, Work};
use crate::site::start_plain;
use redis_lock_bench::Result;
use redis_lock_testkit::Server;
use std::time::Duration;

pub struct Workload {
    title: &'static str,
    work: Work,
    callers: u32,
    /// The delay of each direction. Without one, the callers need no proxy.
    delay: Option<Duration>,
}

const FAR: Option<Duration> = Some(Duration::from_millis(2));
const NEAR: Option<Duration> = Some(Duration::from_micros(500));

pub const CROWDS: [Workload; 2] = [
    Workload { title: "loopback", work: Work::Hold(Duration::ZERO), callers: 200, delay: None },
    Workload { title: "2 ms", work: Work::USUAL_HOLD, callers: 200, delay: FAR },
];

pub const JOBS: [Workload; 2] = [
    Workload { title: "different keys", work: Work::Job("job:#"), callers: 16, delay: NEAR },
    Workload { title: "one key", work: Work::Job("job"), callers: 16, delay: NEAR },
];

pub fn print(arguments: &Arguments, packages: &[&Package], workloads: &[Workload]) -> Result<()> {
    println!(
        "| package | peer | workload | a second | ratio (range of the rounds) | CPU time of one, µs \
         | connections |"
    );
    println!("|---|---|---|---:|---:|---:|---:|");
    for package in packages {
        for workload in workloads {
            let all = compare(arguments, package, workload)?;
            let locks: Figure<Round> = |round| round.locks_per_second;
            let cells = [
                all.both(0, locks),
                all.ratio_with_range(PEER, locks),
                all.both(0, |round| round.cpu_us_per_lock),
                all.both(0, |round| round.connections),
            ];
            let Package { name, peer, .. } = package;
            println!("| {name} | {peer} | {} | {} |", workload.title, cells.join(" | "));
        }
    }
    Ok(())
}

/// The sides alternate, because the speed of the machine can change.
fn compare(
    arguments: &Arguments,
    package: &Package,
    workload: &Workload,
) -> Result<Comparison<Round>> {
    // Each side has its own server, which counts its connections.
    let groups = [start_plain(arguments)?, start_plain(arguments)?];
    let start = |side, server| start(arguments, package, workload, side, server);
    let mut services =
        [start("ours", &groups[0].servers[0])?, start("peer", &groups[1].servers[0])?];
    let time = Duration::from_millis(arguments.crowd_milliseconds);
    let mut all = Comparison(vec![Vec::new(), Vec::new()]);
    for _ in 0..arguments.rounds {
        for (service, rounds) in services.iter_mut().zip(&mut all.0) {
            rounds.push(service.run(time)?);
        }
    }
    for (service, rounds) in services.iter().zip(&all.0) {
        let locks = Vec::from_iter(rounds.iter().map(|round| round.locks_per_second));
        let cpu = Vec::from_iter(rounds.iter().map(|round| round.cpu_us_per_lock));
        eprintln!("{} {}: locks {locks:.0?}, CPU µs {cpu:.0?}", workload.title, service.name);
    }
    Ok(all)
}

/// Starts a service, and warms it up.
fn start(
    arguments: &Arguments,
    package: &Package,
    workload: &Workload,
    side: &str,
    server: &Server,
) -> Result<Service> {
    let mut port = server.port();
    if let Some(delay) = workload.delay {
        let link = Link::to(port)?;
        link.set_delay(delay);
        port = link.port;
    }
    let load = Load { port, callers: workload.callers * arguments.scale, work: workload.work };
    let mut service = Service::start(package.worker, side, load, server)?;
    service.warm_up(package.crowd_warm_up_seconds)?;
    Ok(service)
}
