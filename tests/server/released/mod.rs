//! What a released version has stored or offered keeps working.
//!
//! Each row of `releases.txt` names a folder with files that the release has written. No test
//! changes them, because they must stay exactly as users have them. Only the tests whose names begin
//! with `upgrade` run a released module.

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

/// Turns functions that take a `Release` into one test for each release. With `since V0_2_0:` before
/// the functions, the earlier releases get no tests.
macro_rules! for_each_release {
    (since $first:ident: $($(#[$attribute:meta])* $name:ident,)+) => {$(
        mod $name {
            crate::support::releases_since!($first, release_test, $(#[$attribute])* $name);
        }
    )+};
    ($($(#[$attribute:meta])* $name:ident,)+) => {
        for_each_release! { since V0_1_0_EARLY: $($(#[$attribute])* $name,)+ }
    };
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
mod table;
mod upgrade;
mod upgrade_conf;
mod upgrade_files;
mod upgrade_reports;
mod upgrade_steps;

const AOF: &str = "appendonly yes";
const CONFIRM: &str = "redislock.confirm-grants yes";
/// The file in which a server tells its next start what it knows.
const COMPLETE: &str = "redislock.complete";
