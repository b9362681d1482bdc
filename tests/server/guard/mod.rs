//! `LOCK.GUARD` runs a command only if a token is live, and gives the user no additional
//! permissions.
//!
//! Every test also runs beside the module in `neighbour.c`, because a module that listens to
//! keyspace events changes how Valkey replies.

pub mod access;
pub mod blocked;
mod calls;
mod cluster;
pub mod neighbour;
mod owner;
pub mod reads;
mod refusals;
pub mod scan;

use neighbour::{beside, neighbour};

/// Runs a test twice: with the settings of a server without the neighbour, and then with the
/// neighbour.
pub fn alone_and_beside(test: impl Fn(&[&str])) {
    test(&[]);
    test(&beside());
}
