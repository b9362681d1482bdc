//! Notes forget no lease: in a second load, beside files, and without the setting.

use crate::failover::single::{self, GROUP, NOW};
use crate::support::server::{Command, Server};
use redis_lock_core::{
    Event, Found, Group, Hold, Memory, Millis, Note, Options, ProtocolEvent, Settings, Status,
    Token,
};

const LEASE_MS: u64 = 30_000;

fn note(key: &str, token: u64, options: Options) -> Note {
    let token = Token::new(token).expect("it is in range");
    let hold = Hold::new(b"ann", token, single::at(LEASE_MS).boot, options);
    Note { db: 0, key: key.as_bytes().into(), hold }
}

/// Returns the file of a replica that has stopped cleanly with one hold.
fn file_with_a_hold() -> Memory {
    let mut server = single::member(1);
    single::begin_term(&mut server, 1, 1);
    single::load(&mut server, &[note("noted", 16, Options::USUAL)]);
    server.step(NOW, Event::Protocol(ProtocolEvent::Keep(2)));
    server.engine.recovery().memory(NOW.boot)
}

#[test]
fn a_start_without_the_setting_turns_notes_into_a_gap() {
    let mut server = Server::default();
    let file = file_with_a_hold();
    server
        .step(NOW, Event::Protocol(ProtocolEvent::Start { found: Found::Memory(&file), nonce: 3 }));
    server.step(NOW, Event::Configure(Settings { confirm_grants: true, ..Settings::default() }));
    server.step(NOW, Event::Protocol(ProtocolEvent::SwitchedOn(4)));
    let status = server.engine.recovery().status(NOW.boot);
    assert_eq!(status, Status { group: Group::New, gap_ms: LEASE_MS });
}

/// With a gap, the hold in the files may be one that the server has forgotten.
#[test]
fn own_notes_replace_the_files_only_without_a_gap() {
    for (gap_ms, expected) in [(0, [true, false]), (LEASE_MS, [true, true])] {
        let status = Some(Status { group: GROUP, gap_ms });
        let mut server = single::replica(&Memory { status, ..file_with_a_hold() }, 3);
        single::load(&mut server, &[note("filed", 8, Options::USUAL)]);
        server.step(NOW, Event::Protocol(ProtocolEvent::FilesLoaded));
        single::promote(&mut server);
        for _ in 0..2 {
            single::advance_and_take_notes(&mut server, NOW, 9);
        }
        assert!(!server.engine.recovery().has_notes());
        let is_locked = |key: &str| server.at(0, key.as_bytes()).lock.is_some();
        assert_eq!(["noted", "filed"].map(is_locked), expected, "a gap of {gap_ms} ms");
    }
}

#[test]
fn a_second_load_keeps_a_note_whose_cooldown_is_longer() {
    let cooldown = Millis::new(5_000);
    let mut server = single::member(1);
    for (nonce, options) in [(2, Options { cooldown, ..Options::USUAL }), (3, Options::USUAL)] {
        single::load(&mut server, &[note("k", 8, options)]);
        server.step(NOW, Event::Protocol(ProtocolEvent::Keep(nonce)));
        server.execute(NOW, Command::Flush(None));
    }
    assert_eq!(server.engine.recovery().notes_until(), single::at(LEASE_MS).boot.after(cooldown));
}
