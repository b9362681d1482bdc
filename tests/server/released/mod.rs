//! What a released version has stored or offered keeps working.
//!
//! The folders `1` to `6` contain files that the six releases have written. No test changes
//! them, because they must stay exactly as users have them. Only the tests whose names begin with
//! `upgrade` run a released module.

/// Defines one test that calls the function `$name` of the parent module with one release.
macro_rules! release_test {
    ($test:ident, $release:ident, $(#[$attribute:meta])* $name:ident) => {
        #[test]
        $(#[$attribute])*
        fn $test() {
            super::$name(super::Release::$release);
        }
    };
}

/// Turns functions that take a `Release` into one test for each release.
macro_rules! for_each_release {
    ($($(#[$attribute:meta])* $name:ident,)+) => {$(
        mod $name {
            release_test!(release_1, FIRST, $(#[$attribute])* $name);
            release_test!(release_2, SECOND, $(#[$attribute])* $name);
            release_test!(release_3, THIRD, $(#[$attribute])* $name);
            release_test!(release_4, FOURTH, $(#[$attribute])* $name);
            release_test!(release_5, FIFTH, $(#[$attribute])* $name);
            release_test!(release_6, SIXTH, $(#[$attribute])* $name);
        }
    )+};
}

/// Like `for_each_release`, for the releases whose servers keep notes.
macro_rules! for_each_release_with_notes {
    ($($(#[$attribute:meta])* $name:ident,)+) => {$(
        mod $name {
            release_test!(release_3, THIRD, $(#[$attribute])* $name);
            release_test!(release_4, FOURTH, $(#[$attribute])* $name);
            release_test!(release_5, FIFTH, $(#[$attribute])* $name);
            release_test!(release_6, SIXTH, $(#[$attribute])* $name);
        }
    )+};
}

/// Like `for_each_release`, for version 0.3.0 and later.
macro_rules! for_each_release_since_4 {
    ($($(#[$attribute:meta])* $name:ident,)+) => {$(
        mod $name {
            release_test!(release_4, FOURTH, $(#[$attribute])* $name);
            release_test!(release_5, FIFTH, $(#[$attribute])* $name);
            release_test!(release_6, SIXTH, $(#[$attribute])* $name);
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
mod upgrade_reports;
mod upgrade_steps;

const AOF: &str = "appendonly yes";
const CONFIRM: &str = "redislock.confirm-grants yes";
/// The file in which a server tells its next start what it knows.
const COMPLETE: &str = "redislock.complete";
