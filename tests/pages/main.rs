//! Checks the Markdown pages: their dialogues, links and figures, and the instructions for
//! installation and monitoring. Also checks the packages' lists of reads and of refusals.

mod dialogues;
mod figures;
mod install;
mod links;
mod monitoring;
mod reads;
mod refusals;
mod start;

use redis_lock_testkit as support;
use std::fs;
use std::path::Path;

const ROOT: &str = env!("CARGO_MANIFEST_DIR");

/// A text file in this repository.
struct Page {
    /// The path of the file, relative to the root of the repository.
    path: String,
    text: String,
}

/// Returns the text of a file. `path` is relative to the root of the repository.
fn read(path: &str) -> String {
    fs::read_to_string(Path::new(ROOT).join(path)).expect(path)
}

/// Returns the text of a file between two marks.
fn read_between(path: &str, start: &str, end: &str) -> String {
    let text = read(path);
    let (_, rest) = text.split_once(start).expect("the first mark");
    let (between, _) = rest.split_once(end).expect("the second mark");
    between.to_owned()
}

fn pages() -> Vec<Page> {
    let mut pages = Vec::new();
    collect(Path::new(ROOT), ".md", &mut pages);
    assert!(pages.iter().any(|page| page.path == "README.md"));
    pages
}

fn collect(folder: &Path, suffix: &str, pages: &mut Vec<Page>) {
    for entry in fs::read_dir(folder).expect("a folder").flatten() {
        let path = entry.path();
        let name = entry.file_name();
        let name = name.to_string_lossy();
        if path.is_dir() && !name.starts_with('.') && name != "target" && name != "node_modules" {
            collect(&path, suffix, pages);
        } else if name.ends_with(suffix) {
            let text = fs::read_to_string(&path).expect("text");
            let path = path.strip_prefix(ROOT).expect("it is below the root");
            pages.push(Page { path: path.to_string_lossy().into_owned(), text });
        }
    }
}
