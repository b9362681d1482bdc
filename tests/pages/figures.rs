//! Checks that the figures of the README are those of benches/RESULTS.md, and that the pages which
//! each user reads stay short.

use crate::read;

/// The limit for the README, the page that all packages share, and the page of one package.
const MAX_WORDS: usize = 4_000;

/// The first table under a heading of RESULTS.
struct Table {
    columns: Vec<String>,
    rows: Vec<String>,
}

impl Table {
    fn under(heading: &str) -> Self {
        let page = read("benches/RESULTS.md");
        let (_, section) = page.split_once(&format!("\n## {heading}\n")).expect(heading);
        let table = section.split("\n\n").find(|part| part.starts_with('|')).expect("a table");
        let mut lines = table.lines();
        let header = lines.next().expect("a header");
        let columns = header.split('|').map(|name| name.trim().to_owned()).collect();
        Self { columns, rows: lines.skip(1).map(str::to_owned).collect() }
    }

    /// Returns the figures of one cell, such as `106 / 2215` or `1.46 (1.20 to 1.65)`.
    fn figures(&self, row: &str, column: &str) -> Vec<f64> {
        let position = self.columns.iter().position(|name| name == column).expect(column);
        let cell = row.split('|').nth(position).expect("a cell");
        let cell = cell.split_once('(').map_or(cell, |(median, _range)| median);
        cell.split('/').map(|figure| figure.trim().parse().expect(cell)).collect()
    }

    /// Returns a figure of the first row that has the text `name`.
    fn figure(&self, name: &str, column: &str) -> f64 {
        let row = self.rows.iter().find(|row| row.contains(name)).expect(name);
        self.figures(row, column)[0]
    }

    /// Returns the smallest and the largest figure of a column, on one side of the slash.
    fn range(&self, column: &str, side: usize) -> (f64, f64) {
        let mut all = Vec::from_iter(self.rows.iter().map(|row| self.figures(row, column)[side]));
        all.sort_by(f64::total_cmp);
        (all[0], all[all.len() - 1])
    }
}

const OURS: usize = 0;
const PEER: usize = 1;

#[track_caller]
fn assert_said(words: &str) {
    assert!(read("README.md").contains(words), "README.md should say: {words}");
}

#[test]
fn the_readme_has_the_measured_waits() {
    let packages = Table::under("A busy lock");
    let (_, ours_ms) = packages.range("longest wait at 2 ms, ms", OURS);
    let (best_ms, worst_ms) = packages.range("longest wait at 2 ms, ms", PEER);
    assert_said(&format!("a longest wait of {:.1} s", ours_ms / 1e3));
    assert_said(&format!("against {:.1} to {:.1} s", best_ms / 1e3, worst_ms / 1e3));
}

#[test]
fn the_readme_has_the_measured_costs_of_a_free_lock() {
    let server = Table::under("Beside the server's own commands");
    let ratio = |row| server.figure(row, "as the packages send it");
    assert_said(&format!("| {:.2} times the CPU time", ratio("no pipeline")));
    assert_said(&format!("({:.2} in a pipeline)", ratio("in a pipeline")));
    assert_said(&format!(", {:.1} times the memory", ratio("memory")));
    assert_said(&format!("({:.1} in a container)", ratio("names of a pod")));
}

#[test]
fn the_readme_has_the_measured_ratios_of_the_packages() {
    let span = |heading: &str, columns: &[&str]| {
        let table = Table::under(heading);
        let ranges = columns.iter().map(|column| table.range(column, OURS));
        let (low, high) = ranges.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1))).expect("a column");
        format!("{low:.1} to {high:.1}")
    };
    assert_said(&format!(
        "| {} times the jobs; {} on one key",
        span("A job", &["ratio on different keys"]),
        span("A job", &["ratio on one key"])
    ));
    let crowds = span("Callers on different keys", &["ratio on loopback", "ratio at 2 ms"]);
    assert_said(&format!("| many keys | the same | {crowds} times"));
    let alone = span("A free lock", &["ratio", "with a GET: ratio"]);
    assert_said(&format!("one caller | the same | {alone} times"));
}

#[test]
fn the_readme_has_the_measured_comparisons_with_etcd() {
    let grants = Table::under("Confirmed grants");
    let rate = |clients, way| grants.figure(&format!("| {clients} | {way}"), "locks per second");
    let ratio = |clients| rate(clients, "`confirm-grants yes`") / rate(clients, "etcd");
    assert_said(&format!("| {:.0} to {:.0} times the locks", ratio(1), ratio(16)));

    let events = Table::under("Time without new locks");
    // The formatter would round 1.15 down, because its binary form is a little smaller.
    let pause_s = |column| (events.figure("milliseconds 3000", column) * 10.0).round() / 10.0;
    assert_said(&format!(
        "stops grants for {:.1} s, against {:.1} s with etcd",
        pause_s("median, s"),
        pause_s("etcd: median, s")
    ));
}

#[test]
fn the_path_of_a_reader_is_short() {
    for package in ["go", "java", "node", "python", "rust"] {
        let path = ["README.md", "clients/README.md", &format!("clients/{package}/README.md")];
        let words: usize = path.iter().map(|page| read(page).split_whitespace().count()).sum();
        assert!(
            words <= MAX_WORDS,
            "{path:?} have {words} words: apply CONTRIBUTING's rule for limits, and drop no warning"
        );
    }
}
