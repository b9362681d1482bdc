//! What a released version has stored or offered keeps working.
//!
//! The folders `1` to `4` contain files that the four releases have written. No test changes
//! them, because they must stay exactly as users have them. Only the tests whose names begin with
//! `upgrade` run a released module.

/// Turns functions that take a `Release` into one test for each release.
macro_rules! for_each_release {
    ($($(#[$attribute:meta])* $name:ident,)+) => {$(
        mod $name {
            #[test]
            $(#[$attribute])*
            fn release_1() {
                super::$name(super::Release::FIRST);
            }

            #[test]
            $(#[$attribute])*
            fn release_2() {
                super::$name(super::Release::SECOND);
            }

            #[test]
            $(#[$attribute])*
            fn release_3() {
                super::$name(super::Release::THIRD);
            }

            #[test]
            $(#[$attribute])*
            fn release_4() {
                super::$name(super::Release::FOURTH);
            }
        }
    )+};
}

/// Like `for_each_release`, for the releases whose servers keep notes.
macro_rules! for_each_release_with_notes {
    ($($(#[$attribute:meta])* $name:ident,)+) => {$(
        mod $name {
            #[test]
            $(#[$attribute])*
            fn release_3() {
                super::$name(super::Release::THIRD);
            }

            #[test]
            $(#[$attribute])*
            fn release_4() {
                super::$name(super::Release::FOURTH);
            }
        }
    )+};
}

mod confirmed;
mod freeze;
mod group;
mod installed;
mod kinds;
mod load;
mod names;
mod replies;
mod stored;
mod stream;
mod upgrade;
mod upgrade_conf;
mod upgrade_files;
mod upgrade_steps;

const AOF: &str = "appendonly yes";
const CONFIRM: &str = "redislock.confirm-grants yes";
/// The file in which a server tells its next start what it knows.
const COMPLETE: &str = "redislock.complete";
