//! All tests of the engine. They are one program, so that `support` is compiled once.
//!
//! | module | content |
//! |---|---|
//! | `scripts`  | one short story for each guarantee and feature |
//! | `random`   | random requests and failures, compared with a naive model |
//! | `restart`  | one server that crashes, evicts and loses unsynced pages |
//! | `model`    | all short sequences of failures of a master and its replica |
//! | `succession` | failovers with default settings, under Sentinel and in a cluster |
//! | `failover` | three servers with confirmed grants |
//! | `stats`    | LOCK.STATS, compared with the records of clients |
//! | `limits`   | the work of one step, with thousands of locks and waiters |
//! | `demotion` | a master that is demoted, and may be promoted again |
//!
//! ```sh
//! cargo test -p redis-lock-core --test engine -- random::  # one module
//! ```
//!
//! Add a new command to `support/request.rs` and `support/naive`. Then `random`, the walks of
//! `failover` and `stats` send it too.

mod demotion;
mod failover;
mod limits;
mod model;
mod random;
mod restart;
mod scripts;
mod stats;
mod succession;
mod support;
