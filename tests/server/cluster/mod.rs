//! Cluster mode: locks migrate with their slots, and survive failovers and outages.

mod failover;
mod outage;
mod routing;
mod slot_move;
mod slots;
mod waiters;
