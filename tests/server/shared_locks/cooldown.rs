//! With COOLDOWN, a key stays locked for a while after its owner has lost the lock.

use crate::support::{check, now};
use std::time::Duration;

#[test]
fn a_cooldown_lasts_as_long_as_it_says() {
    let start = now();
    check(
        "
        LOCK.ACQUIRE k me 100 COOLDOWN 400      -> t1
        you: LOCK.ACQUIRE k you 60000 BLOCK 0   -> t2
        ",
    );
    assert!(start.elapsed() >= Duration::from_millis(500), "{:?}", start.elapsed());
}
