//! The locks, their holds and their tokens. This part knows nothing about waiters.

mod channels;
mod copies;
mod entries;
mod forgotten;
pub(crate) mod hold;
mod listeners;
pub(crate) mod removal;
mod space;
mod stopwatches;
pub(crate) mod store;
pub(crate) mod table;
pub(crate) mod token;
