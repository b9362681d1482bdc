//! Gives a server a group or a stamp. `Recovery` has no setters, so this module forges messages.

use super::{Id, M, time};
use redis_lock_core::{
    AllClear, Answer, Content, Details, Dropping, Group, Message, Recovery, Stamp, Status, Summary,
};

/// A nonce that no server draws.
pub const FOREIGN_NONCE: u64 = 63;
/// The first of the terms and IDs that only other groups have.
pub const FOREIGN_TERM: u8 = 200;

/// Returns a question that can begin this term. Its lowest byte names the server that asks.
pub fn question(term: u8, asker: Id) -> u128 {
    u128::from(term) << 64 | u128::from(asker)
}

pub fn asker(question: u128) -> Id {
    question as Id
}

/// Returns the answer of a replica that does not exist, and has neither notes nor a gap.
pub fn answer(question: u128, group: Group) -> Answer {
    let details = Details { status: Status { group, gap_ms: 0 }, ..Details::default() };
    let content = Content::Summary(Summary::default(), Some(details));
    Answer { question, nonce: FOREIGN_NONCE, content }
}

/// Takes a master without doubt through a question, an answer and an all-clear.
pub fn lead_term(recovery: &mut Recovery, term: u8, id: Id) {
    let question = question(term, id);
    recovery.ask(question);
    recovery.hear(time(0), &answer(question, Group::Any));
    recovery.clear(time(0));
}

/// Takes a replica through a question and an all-clear.
pub fn follow_term(recovery: &mut Recovery, nonce: u64, term: u8, group: Group) {
    let all_clear = AllClear { nonces: vec![nonce], terms: Vec::new(), group };
    recovery.receive(time(0), &Message::Ask(question(term, M)));
    recovery.receive(time(0), &Message::Clear(all_clear));
}

/// Returns the stamp of the locks that a server has, as its notes would show it.
pub fn stamp_of_copy(recovery: &Recovery) -> Stamp {
    let mut probe = recovery.clone();
    probe.switch_off(false);
    probe.keep(time(0), Dropping { nonce: FOREIGN_NONCE, token: 0 }, std::iter::empty());
    probe.memory(time(0)).stamp
}

/// Gives this stamp to the locks of a server without notes. Does nothing if the stamp has the
/// change count of a master, which messages cannot forge. Also does nothing if the messages would
/// end a gap.
pub fn set_stamp_of_copy(recovery: &mut Recovery, nonce: u64, stamp: Stamp) {
    let Status { group, gap_ms } = recovery.status(time(0));
    match stamp {
        Stamp::Files => recovery.on_files(),
        Stamp::Frozen(place) if place.changes < u64::MAX && gap_ms == 0 => {
            recovery.receive(time(0), &Message::Ask(u128::from(place.terms[0]) << 64));
            for _ in 0..place.changes {
                recovery.count_change();
            }
            let all_clear = AllClear { nonces: vec![nonce], terms: place.terms, group };
            recovery.receive(time(0), &Message::Clear(all_clear));
            recovery.on_link();
        }
        _ => {}
    }
}
