//! Containers that stay fast with millions of entries. They know nothing about locks.

pub(crate) mod bytes;
pub(crate) mod index;
pub(crate) mod slots;
pub(crate) mod timers;
