//! The table of a crowd without confirmed grants, beside the peers.

use crate::Arguments;
use crate::comparison::{Comparison, Figure, PEER};
use crate::link::Link;
use crate::package::Package;
use crate::service::{Load, Round, Service};
use redis_lock_bench::{Result, config};
use redis_lock_testkit::Server;
use std::time::Duration;

const CALLERS: u32 = 200;
/// The delay of each direction.
const DELAY: Duration = Duration::from_millis(2);

pub fn print(arguments: &Arguments, packages: &[&Package]) -> Result<()> {
    println!("| package | peer | locks a second | ratio | CPU time of a lock, µs | connections |");
    println!("|---|---|---:|---:|---:|---:|");
    for package in packages {
        let all = compare(arguments, package)?;
        let locks: Figure<Round> = |round| round.locks_per_second;
        let cells = [
            all.both(0, locks),
            format!("{:.2}", all.ratio(PEER, locks)),
            all.both(0, |round| round.cpu_us_per_lock),
            all.both(0, |round| round.connections),
        ];
        println!("| {} | {} | {} |", package.name, package.peer, cells.join(" | "));
    }
    Ok(())
}

/// The sides alternate, because the speed of the machine can change.
fn compare(arguments: &Arguments, package: &Package) -> Result<Comparison<Round>> {
    // Each side has its own server, which counts its connections.
    let config = config(&arguments.server, &arguments.module)?;
    let servers = [config.start(), config.start()];
    let mut services = [start(package, "ours", &servers[0])?, start(package, "peer", &servers[1])?];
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
        eprintln!("crowd {}: locks {locks:.0?}, CPU µs {cpu:.0?}", service.name);
    }
    Ok(all)
}

/// Starts a service behind a proxy, and warms it up.
fn start(package: &Package, side: &str, server: &Server) -> Result<Service> {
    let link = Link::to(server.port())?;
    link.set_delay(DELAY);
    let load = Load { port: link.port, callers: CALLERS };
    let mut service = Service::start(package.worker, side, load, server)?;
    service.warm_up(package.crowd_warm_up_seconds)?;
    Ok(service)
}
