//! Measures the table of coupons in benches/RESULTS.md. It includes events that a commit does not
//! cover, and so checks nothing.

use super::audit::Damage;
use super::crowd::Way;
use super::events::{Aof, Event, Site};
use super::{Cluster, Moment, Setup, trial, with_sentinels};
use crate::campaign::Campaign;
use crate::support::random::variable;

const WAYS: [Way; 3] = [Way::TwoGuards, Way::Commit, Way::BothReplicas];

const WITH_SENTINEL: [(&str, Event); 7] = [
    ("`kill -9`, failover", Event::Kill),
    ("the master's zone is cut off", Event::CutZone),
    ("planned failover", Event::PlannedFailover),
    ("plain `SENTINEL FAILOVER`", Event::PlainFailover),
    ("`kill -9`, quick restart", Event::Restart(Aof::Whole)),
    ("the same, the AOF lacks 0.5 s", Event::Restart(Aof::Cut)),
    ("the same, no AOF", Event::Restart(Aof::Missing)),
];

const IN_A_CLUSTER: [(&str, Event); 4] = [
    ("cluster: `kill -9`, failover", Event::Kill),
    ("cluster: the master's zone is cut off", Event::CutZone),
    ("cluster: planned failover", Event::PlannedFailover),
    ("cluster: reshard", Event::Reshard),
];

/// The sums of one way for each event, and its number of coupons.
struct Column {
    cells: Vec<Damage>,
    coupons: u64,
}

fn measure(mut site: impl Site, way: Way, rows: &[(&str, Event)]) -> Column {
    let mut campaign = Campaign::start(0);
    let mut column = Column { cells: vec![Damage::default(); rows.len()], coupons: 0 };
    let moments = [Moment::Any, Moment::BeforeWrites].into_iter().cycle();
    for moment in moments.take(variable("TRIALS").unwrap_or(6)) {
        for ((_, event), cell) in rows.iter().zip(&mut column.cells) {
            let outcome = trial(&mut site, &mut campaign, way, *event, moment);
            if outcome.had_false_alarm {
                eprintln!("  {way:?}, {event:?}: a false alarm, {:?}", outcome.damage);
            }
            *cell += outcome.damage;
            column.coupons += outcome.coupons;
        }
    }
    column
}

/// Measures the three ways side by side, each on its own servers.
fn print_rows<S: Site>(start: fn() -> S, rows: &[(&str, Event)]) {
    let columns = std::thread::scope(|scope| {
        let threads = WAYS.map(|way| scope.spawn(move || measure(start(), way, rows)));
        threads.map(|thread| thread.join().expect("a trial has failed"))
    });
    for (index, (name, _)) in rows.iter().enumerate() {
        let cells = columns.each_ref().map(|column| {
            let Damage { lost, twice, torn } = column.cells[index];
            format!("{lost} / {twice} / {torn}")
        });
        println!("| {name} | {} |", cells.join(" | "));
    }
    eprintln!("  coupons: {:?}", columns.map(|column| column.coupons));
}

#[test]
#[ignore = "a measurement: make bench-coupons"]
fn print() {
    println!(
        "| coupons lost / given twice / torn | two guards | commit | commit with `REPLICAS 2` |"
    );
    println!("|---|---:|---:|---:|");
    print_rows(with_sentinels, &WITH_SENTINEL);
    print_rows(|| Cluster::start(Setup::WithAof), &IN_A_CLUSTER);
}
