//! Contains most tests that use real servers, because one test program compiles faster than many.
//! Each test starts its own servers, so all tests can run in parallel.
//!
//! To test another server or module, set `REDIS_SERVER` or `MODULE` to its path.

#[allow(dead_code, unused_imports, reason = "other test programs use the rest of it")]
mod support;

mod change;
mod cluster;
mod commands;
mod confirmed;
mod corruption;
mod durability;
mod guard;
mod leases;
mod positions;
mod race;
mod released;
mod replication;
mod retirement;
mod several;
mod together;
mod waiting;
