//! Tests the commands on a real server: their replies, their errors, and how other commands affect
//! locks.

mod acl;
mod acquire;
mod breaks;
mod config;
mod contexts;
pub mod documented;
mod errors;
mod events;
mod extend;
mod families;
mod fence;
mod figures;
mod info;
mod keyspace;
mod losses;
mod panics;
mod private_keys;
mod random_calls;
mod refused_calls;
mod stats;
mod usage;
mod watch;
