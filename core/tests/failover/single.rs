//! One engine with confirmed grants, for the tests of formats and of size.

use crate::server::Server;
use redis_lock_core::{
    BootTime, Effect, Event, Memory, Message, Note, Now, Record, Recover, Settings, WallTime,
};

pub const NOW: Now = at(0);
/// The module drops a note for a database that the server does not have.
const DATABASES: u32 = 16;

pub const fn at(ms: u64) -> Now {
    Now {
        boot: BootTime::from_ns((10_000 + ms) * 1_000_000),
        wall: WallTime::from_unix_ms(1_800_000_000_000 + ms),
    }
}

/// Returns a replica after a clean shutdown, or without `memory` after a crash.
pub fn replica(memory: Option<&Memory>, nonce: u64) -> Server {
    let mut server = Server::default();
    server.step(NOW, Event::Configure(Settings { confirm_grants: true, ..Settings::default() }));
    server.step(NOW, Event::Recover(Recover::Start { memory, is_new: false, nonce }));
    server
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
    server.step(NOW, Event::Promoted { old_master_until: None });
    server.step(NOW, Event::Report { offset: 0, replicas: &[0] });
}

/// Lets a master take its next step, and returns its messages.
pub fn step_of_talk(master: &mut Server, now: Now, question: u128) -> Vec<Message> {
    let (_, effects) = master.step(now, Event::Recover(Recover::Talk(question)));
    let message = |(_, effect)| match effect {
        Effect::Message(bytes) => Message::decode(&bytes),
        _ => None,
    };
    effects.into_iter().filter_map(message).collect()
}

/// Merges the next note. Returns false if there is none.
pub fn merge_note(master: &mut Server, now: Now) -> bool {
    let Some(note) = master.engine.recovery().next_note().cloned() else { return false };
    let at = (note.db < DATABASES).then(|| master.at(note.db, &note.key));
    master.step(now, Event::Recover(Recover::Merge(at)));
    true
}

/// Lets a master take its next step, and merge the open page.
pub fn talk(master: &mut Server, now: Now, question: u128) {
    step_of_talk(master, now, question);
    while merge_note(master, now) {}
}
