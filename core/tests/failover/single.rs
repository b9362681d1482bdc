//! One engine with confirmed grants, for the tests of formats and of size.

use crate::support::server::{Server, progress};
use redis_lock_core::{
    AllClear, BootTime, Effect, Event, Found, Group, Memory, Message, Note, Now, Promotion,
    ProtocolEvent, Record, Settings, Status, WallTime,
};

pub const NOW: Now = at(0);
pub const GROUP: Group = Group::Id(7);
/// The module drops a note for a database that the server does not have.
const DATABASES: u32 = 16;

pub const fn at(ms: u64) -> Now {
    Now {
        boot: BootTime::from_ns((10_000 + ms) * 1_000_000),
        wall: WallTime::from_unix_ms(1_800_000_000_000 + ms),
    }
}

/// Returns a replica that has started with this file.
pub fn replica(memory: &Memory, nonce: u64) -> Server {
    let mut server = Server::default();
    server.step(NOW, Event::Configure(Settings { confirm_grants: true, ..Settings::default() }));
    server.step(NOW, Event::Protocol(ProtocolEvent::Start { found: Found::Memory(memory), nonce }));
    server
}

/// Returns a replica of [`GROUP`] that has neither notes nor a gap.
pub fn member(nonce: u64) -> Server {
    replica(&Memory::of(Status { group: GROUP, gap_ms: 0 }), nonce)
}

/// Makes a replica begin `term`, which follows all terms with smaller numbers.
pub fn begin_term(replica: &mut Server, nonce: u64, term: u64) {
    let all_clear =
        AllClear { nonces: vec![nonce], terms: (1..=term).rev().collect(), group: GROUP };
    for message in [Message::Ask(u128::from(term) << 64), Message::Clear(all_clear)] {
        replica.step(NOW, Event::Protocol(ProtocolEvent::Message(&message)));
    }
}

/// Gives a replica the holds of these notes.
pub fn load(server: &mut Server, notes: &[Note]) {
    for Note { db, key, hold } in notes {
        let record = Record { hold: hold.clone(), generation: 0 };
        server.step(NOW, Event::ApplyGrant(server.at(*db, key), &record));
    }
}

/// Makes a replica a master that has one replica.
pub fn promote(server: &mut Server) {
    server.step(NOW, Event::Promoted(Promotion::default()));
    server.step(NOW, Event::Report { offset: 0, replicas: &progress(&[0]) });
}

/// Lets a master take its next step, and returns its messages.
pub fn advance(master: &mut Server, now: Now, question: u128) -> Vec<Message> {
    let (_, effects) = master.step(now, Event::Protocol(ProtocolEvent::Advance(question)));
    let message = |(_, effect)| match effect {
        Effect::Message(bytes) => Message::decode(&bytes),
        _ => None,
    };
    effects.into_iter().filter_map(message).collect()
}

/// Applies the next note. Returns false if there is none.
pub fn take_note(master: &mut Server, now: Now) -> bool {
    let Some(takeover) = master.engine.recovery().takeover() else { return false };
    let Some(note) = takeover.next_note().cloned() else { return false };
    let at = (note.db < DATABASES).then(|| master.at(note.db, &note.key));
    master.step(now, Event::Protocol(ProtocolEvent::ApplyNote(at)));
    true
}

/// Lets a master take its next step, and take over the open page.
pub fn advance_and_take_notes(master: &mut Server, now: Now, question: u128) {
    advance(master, now, question);
    while take_note(master, now) {}
}
