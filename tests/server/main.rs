//! Contains most tests that use real servers, because one test program compiles faster than many.
//! Each test starts its own servers, so all tests can run in parallel. Tests that are only a
//! transcript are data files in `transcripts/`.
//!
//! To test another server or module, set `REDIS_SERVER` or `MODULE` to its path.

mod change;
mod cluster;
mod commands;
mod confirmed;
mod corruption;
mod durability;
mod guard;
mod leases;
mod race;
mod released;
mod replication;
mod retirement;
mod together;
mod waiting;

use redis_lock_testkit as support;
