//! redis-lock: distributed locks as native commands of Redis and Valkey.
//!
//! The crate `redis-lock-core` makes all decisions about locks. The crate `redis-lock` connects
//! `redis-lock-core` to the server. `docs/ARCHITECTURE.md` explains how the code processes a grant,
//! a hand-over, an expiry and a promotion.
//!
//! | module | content |
//! |---|---|
//! | `server`       | safe wrappers for the server's C API; the only `unsafe` code |
//! | `error`, `reply` | replies to clients |
//! | `state`        | the engine and the role of this server |
//! | `stats`        | the counters of `INFO redislock` |
//! | `waiters`      | clients that wait for a lock |
//! | `listeners`    | owners that want to hear when they lose their lock |
//! | `data_type`    | the value of a lock key: a handle |
//! | `channel`      | messages to the replicas, and their answers |
//! | `effects`      | carries out the effects of the engine |
//! | `features`     | settings, quarantine, confirmed grants, cluster |
//! | `commands`     | one file per command |
//! | `before_sleep` | background work that no command triggers |
//! | `events`, `load` | entry points |
//!
//! Each module imports only from the modules above it in the table.

#![deny(unsafe_code)]

mod before_sleep;
mod channel;
mod commands;
mod data_type;
mod effects;
mod error;
mod events;
mod features;
mod listeners;
mod load;
mod reply;
#[allow(unsafe_code, reason = "the server's API is C")]
mod server;
mod state;
mod stats;
mod waiters;
