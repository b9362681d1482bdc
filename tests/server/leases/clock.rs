//! Tests which clock leases use. A test cannot set the machine's clock, but the kernel reports
//! which clock a timer uses.

use crate::support::{Server, eventually};
use std::fs;

/// The kernel's number for `CLOCK_BOOTTIME`.
const BOOT_CLOCK: &str = "7";

/// Returns what the kernel reports about each timer of the server, as lines of `name: value`.
fn timers(server: &Server) -> Vec<String> {
    let descriptors = fs::read_dir(format!("/proc/{}/fdinfo", server.pid())).expect("a process");
    let texts = descriptors.flatten().filter_map(|entry| fs::read_to_string(entry.path()).ok());
    texts.filter(|text| text.contains("clockid:")).collect()
}

fn field<'a>(timer: &'a str, name: &str) -> &'a str {
    let value = timer.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.expect("a timer has this field").trim()
}

/// Returns the number of seconds until a kernel timer fires.
fn seconds_left(timer: &str) -> u64 {
    let value = field(timer, "it_value").trim_start_matches('(');
    value.split(',').next().and_then(|it| it.parse().ok()).expect("a number")
}

#[test]
fn leases_use_a_clock_that_nobody_can_set() {
    let server = Server::start();
    server.client().acquired("k", "alice", 3_600_000);
    let timer = eventually("a timer is set for the lease", || {
        timers(&server).into_iter().find(|timer| seconds_left(timer) > 0)
    });
    assert_eq!(field(&timer, "clockid"), BOOT_CLOCK);
    // The lease lasts one hour. If the module calculated the end of the lease with a clock other
    // than `CLOCK_BOOTTIME`, the timer could fire too early or too late.
    assert!((3_590..=3_600).contains(&seconds_left(&timer)), "{timer}");
}
