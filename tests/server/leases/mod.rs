//! Tests leases: they expire on time, never early, and leave nothing behind.

mod expiry;
mod listeners;
mod memory;
mod pauses;
