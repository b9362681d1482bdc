//! A release cannot drop out of the tests unnoticed.

use crate::support::{Release, in_repository};
use std::fs;

#[test]
fn each_frozen_folder_has_one_row_and_each_row_has_a_folder() {
    let entries = fs::read_dir(in_repository("tests/server/released")).expect("a folder");
    let folders = entries.flatten().filter(|entry| entry.path().is_dir());
    let mut folders: Vec<_> = folders.map(|entry| entry.file_name()).collect();
    let mut rows: Vec<_> = Release::ALL.iter().map(|release| release.folder).collect();
    folders.sort();
    rows.sort();
    assert_eq!(folders, rows, "tests/server/released and releases.txt have different folders");
}
