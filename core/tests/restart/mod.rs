//! One server that crashes, evicts and loses unsynced pages.

mod file;
mod gap;
mod histories;
mod holders;
mod machine;
