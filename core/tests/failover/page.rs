//! The sequences in `sequences.txt`, to which `docs/PROTOCOL.md` links, are those that the model
//! finds.
//!
//! The tests in `parts/` call [`assert_quoted`], so that no search runs twice. If the model finds
//! another sequence, copy it from the failure into the page, and check the words around it.

use crate::failover::model::{Part, Setup, search};
use std::fs;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/failover/sequences.txt");

/// The parts that the page leaves out, in the order of its quotations.
const QUOTED: [Part; 9] = [
    Part::GrantWaits,
    Part::Notes,
    Part::Gap,
    Part::SpareIsNew,
    Part::DoubtAtFullJoin,
    Part::ChangesCount,
    Part::OwnNotes,
    Part::ClearOnlyWithoutDoubt,
    Part::ReadsWhileOff,
];

/// The steps of the opening `HELD`.
const HELD: &str = "M grants to Alice\nR1 stores Alice's hold\nM replies to Alice, confirmed by R1";

const SERVERS: [&str; 3] = ["M", "R1", "R2"];

/// Returns the numbered list of each quotation, without emphasis. The list follows a label
/// that ends with a colon.
fn quotations() -> Vec<String> {
    let page = fs::read_to_string(PAGE).expect("the page exists");
    let lists = page.split(":\n\n").skip(1).filter_map(|rest| rest.split("\n\n").next());
    lists.map(|list| list.trim_end().replace("**", "")).collect()
}

/// Returns a story as the page lists it. The opening is one step, and so is a question with its
/// answer. An answer that comes after other events stays a step of its own.
fn numbered_list(story: &[String]) -> String {
    let mut steps = story.join("\n").replace(HELD, "Alice gets her token");
    for master in SERVERS {
        for replica in SERVERS {
            let asked = format!("{master} asks\n{replica} gets the question");
            let answered = format!("{asked}\n{replica} answers");
            steps = steps.replace(&answered, &format!("{master} asks, and {replica} answers"));
            steps = steps.replace(&asked, &format!("{master} asks {replica}"));
        }
    }
    let lines = (1..).zip(steps.lines()).map(|(number, step)| format!("{number}. {step}."));
    lines.collect::<Vec<_>>().join("\n")
}

/// Asserts that the search finds two holders without this part, by the steps that the page quotes.
pub fn assert_quoted(part: Part, setup: Setup) {
    let outcome = search(&Setup { without: Some(part), ..setup });
    let failure = outcome.failure.unwrap_or_else(|| panic!("nothing fails without {part:?}"));
    let found = numbered_list(&failure.story);
    println!("without {part:?}: {}:\n{found}", failure.harm);
    assert_eq!(failure.harm, "two holders");
    let index = QUOTED.iter().position(|it| *it == part).expect("QUOTED lists the part");
    assert_eq!(quotations().get(index), Some(&found), "sequences.txt, without {part:?}");
}

#[test]
fn the_page_quotes_no_other_sequence() {
    assert_eq!(quotations().len(), QUOTED.len());
}
