//! Measures the table of coupons in benches/RESULTS.md. It includes events that a commit does not
//! cover, and so checks nothing.

use super::super::events::{Aof, Event, Site};
use super::audit::Damage;
use super::crowd::Way;
use super::{Moment, Setup, in_a_cluster, trial, with_sentinels};
use crate::campaign::Campaign;
use crate::support::random::variable;

/// The servers and the clients of a column.
#[derive(Clone, Copy)]
struct Plan {
    heading: &'static str,
    setup: Setup,
    replicas: usize,
    way: Way,
}

const PLANS: [Plan; 4] = [
    Plan { heading: "default, one replica", setup: Setup::Default, replicas: 1, way: Way::Commit },
    Plan { heading: "default, two replicas", setup: Setup::Default, replicas: 2, way: Way::Commit },
    Plan { heading: "confirmed grants", setup: Setup::WithAof, replicas: 2, way: Way::Commit },
    Plan { heading: "`REPLICAS 0`", setup: Setup::Default, replicas: 1, way: Way::NoReplicas },
];

const WITH_SENTINEL: [(&str, Event); 7] = [
    ("`kill -9`, failover", Event::KILL),
    ("the master's zone is cut off", Event::CUT_ZONE),
    ("planned failover", Event::PlannedFailover),
    ("plain `SENTINEL FAILOVER`", Event::PlainFailover),
    ("`kill -9`, quick restart", Event::Restart(Aof::Whole)),
    ("the same, the AOF lacks 0.5 s", Event::Restart(Aof::Cut)),
    ("the same, no AOF", Event::Restart(Aof::Missing)),
];

const IN_A_CLUSTER: [(&str, Event); 4] = [
    ("cluster: `kill -9`, failover", Event::KILL),
    ("cluster: the master's zone is cut off", Event::CUT_ZONE),
    ("cluster: planned failover", Event::PlannedFailover),
    ("cluster: reshard", Event::Reshard),
];

/// The sums of one plan for each event, and its number of coupons.
struct Column {
    /// A cell is empty if its event needs an AOF, and the servers have none.
    cells: Vec<Option<Damage>>,
    coupons: u64,
}

fn measure(mut site: impl Site, plan: Plan, rows: &[(&str, Event)]) -> Column {
    let mut campaign = Campaign::start(0);
    let mut column = Column { cells: vec![None; rows.len()], coupons: 0 };
    let moments = [Moment::Any, Moment::BeforeWrites].into_iter().cycle();
    for moment in moments.take(variable("TRIALS").unwrap_or(6)) {
        for ((_, event), cell) in rows.iter().zip(&mut column.cells) {
            if matches!(event, Event::Restart(Aof::Whole | Aof::Cut)) && !plan.setup.has_aof() {
                continue;
            }
            let outcome = trial(&mut site, &mut campaign, plan.way, *event, moment);
            if outcome.had_false_alarm {
                eprintln!("  {}, {event:?}: a false alarm, {:?}", plan.heading, outcome.damage);
            }
            *cell.get_or_insert_default() += outcome.damage;
            column.coupons += outcome.coupons;
        }
    }
    column
}

/// Measures the plans side by side, each on its own servers.
fn print_rows<S: Site>(start: fn(Setup, usize) -> S, rows: &[(&str, Event)]) {
    let columns = std::thread::scope(|scope| {
        let threads = PLANS
            .map(|plan| scope.spawn(move || measure(start(plan.setup, plan.replicas), plan, rows)));
        threads.map(|thread| thread.join().expect("a trial has failed"))
    });
    for (index, (name, _)) in rows.iter().enumerate() {
        let cells = columns.each_ref().map(|column| match column.cells[index] {
            Some(Damage { lost, twice, torn }) => format!("{lost} / {twice} / {torn}"),
            None => String::new(),
        });
        println!("| {name} | {} |", cells.join(" | "));
    }
    eprintln!("  coupons: {:?}", columns.map(|column| column.coupons));
}

#[test]
#[ignore = "a measurement: make bench-coupons"]
fn print() {
    let headings = PLANS.map(|plan| plan.heading).join(" | ");
    println!("| coupons lost / given twice / torn | {headings} |");
    println!("|---|{}", "---:|".repeat(PLANS.len()));
    print_rows(with_sentinels, &WITH_SENTINEL);
    print_rows(in_a_cluster, &IN_A_CLUSTER);
}
