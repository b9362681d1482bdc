//! Fault injection tests: servers crash, pause, fail over and migrate slots while clients acquire
//! locks. Each test compares the clients' grants with the rules in `history.rs`. After its random
//! faults, a campaign aims one more fault at a grant: see `target.rs`.
//!
//! `make test-faults` runs all fault tests. `make test-faults MINUTES=15` runs each fault test for
//! 15 minutes.

mod campaign;
mod clients;
mod clock;
mod cluster;
mod confirmed;
mod defaults;
mod failover;
mod forgetting;
mod history;
mod one_server;
#[path = "../open_files.rs"]
mod open_files;
mod target;
mod vanishing;

use redis_lock_testkit as support;
