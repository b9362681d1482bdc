//! The lease file, with which a restart frees no held lock.
//!
//! The file has an entry for each hold of a master. The caller maps it into memory, so it has
//! every change after the death of the process, without an fsync. A crash of the machine loses the
//! latest changes, and all keys then wait for the *gap* in the file's header.
//!
//! | file | content |
//! |---|---|
//! | `ledger` | the entries that are in use, and their changes |
//! | `gap` | how long the gap is, and when a lease needs an fsync |
//! | `writer` | the order in which changes reach the file |

pub(crate) mod gap;
pub(crate) mod ledger;
pub(crate) mod writer;
