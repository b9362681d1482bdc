//! Reads any input as an address of the program, and as lines of redis.conf.
//!
//! The program is no library, so this target includes its parsers by their paths. They open no
//! connection and no file.

#![no_main]

mod address;
mod config_file;
#[allow(dead_code, reason = "the program uses the rest")]
#[path = "../../cli/src/failure.rs"]
mod failure;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    config_file::check(input);
    if let Ok(text) = str::from_utf8(input) {
        address::check(text);
    }
});
