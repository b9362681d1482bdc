//! The tables of one busy lock and one free lock, on loopback and on a network.

use crate::Arguments;
use crate::comparison::{BLOCK, Comparison, Figure, OURS, PEER};
use crate::link::Link;
use crate::package::Package;
use crate::site::start_plain;
use crate::team::{Load, Round, Team};
use redis_lock_bench::{Connect, Connection, Result};
use redis_lock_testkit::Server;
use std::time::Duration;

const WORK: Duration = Duration::from_millis(1);
/// The delays of each direction.
const NEAR: Duration = Duration::from_micros(500);
const FAR: Duration = Duration::from_millis(2);

struct Bench {
    rounds: u32,
    scale: u32,
    time: Duration,
    port: u16,
    server: Connection,
    link: Link,
}

impl Bench {
    fn new(arguments: &Arguments, server: &Server) -> Result<Self> {
        Ok(Self {
            rounds: arguments.rounds,
            scale: arguments.scale,
            time: Duration::from_millis(arguments.milliseconds),
            port: server.port(),
            server: server.connect()?,
            link: Link::to(server.port())?,
        })
    }

    /// Returns the package's row in the table of the free lock.
    fn measure_free(&mut self, package: &Package) -> Result<String> {
        let empty = self.compare_free(package, "turns")?;
        let reading = self.compare_free(package, "reads")?;
        for side in [OURS, PEER] {
            let commands: Figure<Round> = |round| round.commands_per_turn;
            if (reading.median(side, commands) - empty.median(side, commands)).round() != 1.0 {
                return Err(format!("{}: a hold must send one more command", package.worker).into());
            }
        }
        let cells = [&empty, &reading].map(free_cells).join(" | ");
        Ok(format!("| {} | {} | {cells} |", package.name, package.peer))
    }

    fn compare_free(
        &mut self,
        package: &Package,
        workload: &'static str,
    ) -> Result<Comparison<Round>> {
        let sides = [(package.worker, "ours"), (package.worker, "peer")];
        let alone =
            Load { port: self.port, processes: 1, callers_each: 1, work: Duration::ZERO, workload };
        let warm_up = self.time.mul_f64(package.warm_up);
        self.compare(&format!("free {workload}"), &mut start(&sides, alone, warm_up)?)
    }

    /// Returns the package's row in each of the two tables of the busy lock.
    fn measure(&mut self, package: &Package) -> Result<[String; 2]> {
        let sides = [(package.worker, "ours"), (package.worker, "peer"), ("rust", "block")];
        let crowd = Load {
            port: self.port,
            processes: 1,
            callers_each: 16 * self.scale,
            work: WORK,
            workload: "turns",
        };
        let spread =
            Load { port: self.link.port, processes: 4, callers_each: 4 * self.scale, ..crowd };
        let warm_up = self.time.mul_f64(package.warm_up);

        let loopback = self.compare("loopback", &mut start(&sides[..BLOCK], crowd, warm_up)?)?;
        self.link.set_delay(Duration::ZERO);
        let mut teams = start(&sides[..BLOCK], spread, warm_up)?;
        self.link.set_delay(NEAR);
        let near = self.compare("near", &mut teams)?;
        self.link.set_delay(FAR);
        teams.extend(start(&sides[BLOCK..], spread, self.time / 4)?);
        let far = self.compare("far", &mut teams)?;

        let turns: Figure<Round> = |round| round.turns_per_second;
        let networks = [&loopback, &near, &far];
        let ratios = networks.map(|it| format!("{:.2}", it.ratio(PEER, turns))).join(" | ");
        let idle = networks.map(|it| it.both(1, |round| round.idle_ms)).join(" | ");
        let details = [
            format!("{:.2}", far.ratio(BLOCK, turns)),
            far.both(0, |round| round.longest_wait_ms),
            far.both(1, |round| round.commands_per_turn),
        ];
        let Package { name, peer, .. } = package;
        Ok([
            format!("| {name} | {peer} | {ratios} | {idle} |"),
            format!("| {name} | {} |", details.join(" | ")),
        ])
    }

    /// The teams alternate, because the speed of the machine can change.
    fn compare(&mut self, title: &str, teams: &mut [Team]) -> Result<Comparison<Round>> {
        let mut all = Comparison(teams.iter().map(|_| Vec::new()).collect());
        for _ in 0..self.rounds {
            for (team, rounds) in teams.iter_mut().zip(&mut all.0) {
                let round = team.run(&mut self.server, self.time);
                rounds.push(round.map_err(|error| format!("{}: {error}", team.name))?);
            }
        }
        for (number, team) in teams.iter().enumerate() {
            let turns = Vec::from_iter(all.0[number].iter().map(|round| round.turns_per_second));
            let idle = all.median(number, |round| round.idle_ms);
            let work = all.median(number, |round| round.work_ms);
            eprintln!(
                "{title} {}: idle {idle:.2} ms, work {work:.2} ms, turns {turns:.0?}",
                team.name
            );
        }
        Ok(all)
    }
}

/// Returns the three cells of one workload in the table of the free lock.
fn free_cells(free: &Comparison<Round>) -> String {
    let time_us: Figure<Round> = |round| 1e6 / round.turns_per_second;
    let cells = [
        free.ratio_with_range(PEER, |round| round.turns_per_second),
        format!("{:+.0}", free.gap(PEER, time_us)),
        format!("{:.2}", free.ratio(PEER, |round| round.cpu_seconds_per_turn)),
    ];
    cells.join(" | ")
}

/// Starts a team for each worker and side, and warms it up.
fn start(sides: &[(&str, &str)], load: Load, warm_up: Duration) -> Result<Vec<Team>> {
    let mut teams = Vec::new();
    for (worker, side) in sides {
        let mut team = Team::start(worker, side, load)?;
        team.warm_up(warm_up).map_err(|error| format!("{}: {error}", team.name))?;
        teams.push(team);
    }
    Ok(teams)
}

pub fn print(arguments: &Arguments, packages: &[&Package]) -> Result<()> {
    let group = start_plain(arguments)?;
    let mut bench = Bench::new(arguments, &group.servers[0])?;
    println!(
        "| package | peer | turns: loopback | 0.5 ms | 2 ms | idle ms: loopback | 0.5 ms | 2 ms |"
    );
    println!("|---|---|---:|---:|---:|---:|---:|---:|");
    let mut second_table = Vec::new();
    for package in packages {
        let [first, second] = bench.measure(package)?;
        println!("{first}");
        second_table.push(second);
    }
    println!(
        "\n| package | at 2 ms: turns / those of `BLOCK` | longest wait, ms | commands for a turn |"
    );
    println!("|---|---:|---:|---:|\n{}", second_table.join("\n"));
    Ok(())
}

pub fn print_free(arguments: &Arguments, packages: &[&Package]) -> Result<()> {
    let group = start_plain(arguments)?;
    let mut bench = Bench::new(arguments, &group.servers[0])?;
    println!(
        "| package | peer | empty: locks | gap, µs | CPU | with a GET: locks | gap, µs | CPU |"
    );
    println!("|---|---|---:|---:|---:|---:|---:|---:|");
    for package in packages {
        println!("{}", bench.measure_free(package)?);
    }
    Ok(())
}
