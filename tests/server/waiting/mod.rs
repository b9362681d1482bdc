//! Tests BLOCK, and the option SESSION, which ends a hold when its connection closes.

mod connections;
mod crowd;
mod open_files;
mod order;
mod server_states;
mod session;
mod shutdown;
mod timing;
mod vanishing;
