//! Each part of the protocol is needed. Without the part, a search finds a broken promise. With the
//! part, the same search finds none. `assert_quoted` also compares the sequence with
//! `sequences.txt`.

mod doubt;
mod groups;
mod memory;
mod merge;
mod replies;
mod stamps;
mod takeover;
