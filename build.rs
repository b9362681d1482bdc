//! Stops a build of the module for another system than Linux.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    if std::env::var("CARGO_CFG_TARGET_OS").as_deref() != Ok("linux") {
        println!(
            "cargo::error=The module needs Linux. Use Docker, as README.md shows: \
             docker build -t redis-lock ."
        );
    }
}
