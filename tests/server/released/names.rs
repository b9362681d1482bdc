//! Scripts written for a released version find its Make targets and its installed files.

use crate::support::config::module;
use crate::support::{Release, in_repository};
use std::fs;
use std::process::Command;

for_each_release! {
    since V0_3_0:
    each_make_target_of_a_release_exists,
    each_file_that_a_release_installs_with_the_module_is_installed,
}

fn each_make_target_of_a_release_exists(release: Release) {
    let makefile = fs::read_to_string(in_repository("Makefile")).expect("text");
    for target in release.read_text("targets.txt").lines() {
        assert!(makefile.contains(&format!("\n{target}:")), "make {target} is gone");
    }
}

fn each_file_that_a_release_installs_with_the_module_is_installed(release: Release) {
    let root = tempfile::tempdir().expect("a folder");
    let mut make = Command::new("make");
    make.current_dir(in_repository(""))
        .env_remove("MAKEFLAGS")
        .env_remove("PREFIX")
        .arg("install-module");
    make.arg(format!("MODULE={}", module().display()));
    make.arg(format!("DESTDIR={}", root.path().display()));
    let output = make.output().expect("make is installed");
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    for path in release.read_text("installed.txt").lines() {
        assert!(root.path().join(path).is_file(), "{path} is not installed");
    }
}
