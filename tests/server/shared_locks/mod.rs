//! Locks with several holders (SHARED, LIMIT), and locks with a cooldown (COOLDOWN).

mod cooldown;
mod holders;
mod queue;
