//! Tests BLOCK, and the option SESSION, which ends a hold when its connection closes.

mod at_once;
mod connections;
mod crowd;
mod order;
mod same_owner;
mod server_states;
mod session;
mod shutdown;
mod timeouts;
mod vanishing;
