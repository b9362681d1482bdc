//! The sequences that `docs/PROTOCOL.md` quotes are those that the model finds.
//!
//! The tests in `parts/` call [`assert_quoted`], so that no search runs twice. If the model finds
//! another sequence, copy it from the failure into the page, and check the words around it.

use crate::failover::model::{Part, Setup, search};
use std::fs;

const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../docs/PROTOCOL.md");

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

/// The opening `HELD`, for which the page writes "…".
const HELD: &str =
    "M grants to Alice. R1 stores Alice's hold. M replies to Alice, confirmed by R1.";

/// Returns the steps of each quotation, in one line and without emphasis. A quotation begins with
/// a label in italics that ends with a colon.
fn quotations() -> Vec<String> {
    let page = fs::read_to_string(PAGE).expect("the page exists");
    let steps = |quotation: &str| {
        let (_label, steps) = quotation.split_once(":*").expect("a quotation has a label");
        let words: Vec<&str> = steps.split_whitespace().filter(|it| *it != ">").collect();
        words.join(" ").replace("**", "")
    };
    page.split("\n\n").filter(|it| it.starts_with('>')).map(steps).collect()
}

/// Asserts that the search finds two holders without this part, by the steps that the page quotes.
pub fn assert_quoted(part: Part, setup: Setup) {
    let outcome = search(&Setup { without: Some(part), ..setup });
    let failure = outcome.failure.unwrap_or_else(|| panic!("nothing fails without {part:?}"));
    let found = format!("{}.", failure.story.join(". ")).replace(HELD, "…");
    println!("without {part:?}: {}: {found}", failure.harm);
    assert_eq!(failure.harm, "two holders");
    let index = QUOTED.iter().position(|it| *it == part).expect("QUOTED lists the part");
    assert_eq!(quotations().get(index), Some(&found), "docs/PROTOCOL.md, without {part:?}");
}

#[test]
fn the_page_quotes_no_other_sequence() {
    assert_eq!(quotations().len(), QUOTED.len());
}
