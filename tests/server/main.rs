//! Contains most tests that use real servers, because one test program compiles faster than many.
//! Each test starts its own servers, so all tests can run in parallel. Tests that are only a
//! transcript are data files in `tests/transcripts`.
//!
//! To test another server or module, set `REDIS_SERVER` or `REDIS_LOCK_MODULE` to its path.

mod change;
mod cluster;
mod commands;
mod commit;
mod confirmed;
mod corruption;
mod demos;
mod durability;
mod guard;
mod leases;
#[path = "../open_files.rs"]
mod open_files;
mod ports;
mod released;
mod replication;
mod restart;
mod retirement;
mod shared_locks;
mod succession;
mod waiting;

use redis_lock_testkit as support;
