//! Checks `redislock.confirm-grants` without servers: a lock never has two holders.
//!
//! | file | content |
//! |---|---|
//! | `parts/`   | for each part of the protocol, a search that breaks a promise without it |
//! | `page`     | compares some of these sequences with `sequences.txt` |
//! | `searches` | searches with all parts, which find nothing |
//! | `wide`     | some of these searches with shorter openings |
//! | `setups`   | the openings and assertions that these searches share |
//! | `model/`   | the three servers of these searches, which decide with `Recovery` and `Merge` |
//! | `walks/`   | long random sequences on three whole engines, and chosen ones in `scenes/` |
//! | `formats`  | damaged, oversized and frozen messages, answers and files |
//! | `size`     | the largest step of a master that takes over many notes |
//! | `single`   | the single engine that `formats` and `size` use |
//!
//! ```sh
//! cargo test -p redis-lock-core --test engine -- --nocapture failover::parts  # the sequences
//! cargo test -p redis-lock-core --test engine -- --ignored --skip wide_  # long searches and walks
//! SEED=7 cargo test -p redis-lock-core --test engine -- --nocapture walks::no_lock
//! ```
//!
//! Nothing here covers clocks of different speed, cluster slots, a fourth server, or grants by a
//! master that runs a release without notes.

mod formats;
mod model;
mod page;
mod parts;
mod searches;
mod setups;
mod single;
mod size;
mod walks;
mod wide;
