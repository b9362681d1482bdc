//! Features that have their own state.

pub mod cluster;
pub mod complete;
pub mod config;
pub mod confirm;
pub mod quarantine;
pub mod recovery;
pub mod retirement;
