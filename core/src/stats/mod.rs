//! The figures of LOCK.STATS. The engine updates the figures, but never bases a decision on them.

pub(crate) mod families;
pub(crate) mod figures;
pub(crate) mod histogram;
pub(crate) mod names;
pub(crate) mod pattern;
pub(crate) mod recorder;
pub(crate) mod stopwatch;
