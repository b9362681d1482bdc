//! What a released version has stored or offered keeps working.
//!
//! The folder `1` contains files that the first released version has written. No test changes
//! them, because they must stay exactly as users have them. `scripts/released` builds the module of the
//! released version from the git history, for tests in which both versions run side by side.

mod answers;
mod kinds;
mod stored;
mod stream;
mod upgrade;

use std::fs;
use std::path::{Path, PathBuf};

/// Returns the path of a file from the released version.
fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/released/1").join(name)
}

fn read(name: &str) -> Vec<u8> {
    let path = path(name);
    fs::read(&path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

fn read_text(name: &str) -> String {
    String::from_utf8(read(name)).expect("UTF-8")
}
