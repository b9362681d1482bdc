//! What a released version has stored or offered keeps working.
//!
//! The folders `1` and `2` contain files that the first and the second release have written. No
//! test changes them, because they must stay exactly as users have them. Only the tests in
//! `upgrade` and `upgrade_steps` run a released module.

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
        }
    )+};
}

mod answers;
mod kinds;
mod stored;
mod stream;
mod upgrade;
mod upgrade_steps;
