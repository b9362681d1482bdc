//! Tests restarts: locks survive, ended holds do not come back, and lost grants give no
//! second holder.

mod aof;
pub mod aof_file;
mod crashes;
mod eviction;
mod forced_breaks;
mod loading;
mod persistence;
mod quarantine;
mod rdb;
mod starts;
mod tokens;
mod truncation;
