//! Replicas and their promotion.

mod promotion;
mod queue;
mod replicas;
mod two_masters;

use crate::support::Client;

/// Returns whether LOCK.INFO lists the owner. LOCK.INFO also works on replicas.
fn is_held_by(client: &mut Client, key: &str, owner: &str) -> bool {
    let info = client.say(&format!("LOCK.INFO {key}"));
    format!("{info:?}").contains(&format!("{owner:?}"))
}

/// Fails unless both servers have the same locks with the same holders and tokens.
fn assert_same(master: &mut Client, replica: &mut Client) {
    crate::support::catch_up(master, replica);
    assert_eq!(replica.text("DEBUG DIGEST"), master.text("DEBUG DIGEST"));
}
