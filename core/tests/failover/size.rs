//! A master serves other commands while it merges, so each of its steps must be short.

use crate::server::{Command, Server};
use crate::single::{self, NOW};
use redis_lock_core::{Answer, Effect, Event, Hold, Millis, Note, Recover, Stage, Terms, Token};
use rustix::time::{ClockId, clock_gettime};
use std::ops::Range;
use std::time::Duration;

const NOTES: u64 = 200_000;
/// The limit is too short for a step that handles all notes or all locks.
const MAX_STEP: Duration = Duration::from_millis(50);

fn notes(numbers: Range<u64>) -> Vec<Note> {
    let note = |number: u64| {
        let token = Token::new(8 + number).expect("it is in range");
        let hold = Hold::new(b"owner", token, NOW.boot.after(Millis::new(60_000)), Terms::USUAL);
        Note { db: 0, key: format!("lock:{number}").as_bytes().into(), hold }
    };
    numbers.map(note).collect()
}

fn without_notes(nonce: u64) -> Server {
    let mut server = single::replica(None, nonce);
    server.step(NOW, Event::Recover(Recover::Reset(nonce)));
    server
}

/// Returns a server without a gap that has dropped `NOTES` holds.
fn with_notes() -> Server {
    let mut server = without_notes(1);
    single::load(&mut server, &notes(NOTES / 2..NOTES * 3 / 2));
    server.step(NOW, Event::Recover(Recover::Keep(2)));
    server.execute(NOW, Command::Flush(None));
    server.reclaim(NOW, u32::MAX);
    server
}

/// Measures CPU time, which hardly depends on other programs.
#[derive(Default)]
struct Longest(Duration);

impl Longest {
    fn measure<T>(&mut self, step: impl FnOnce() -> T) -> T {
        let cpu_time = || Duration::try_from(clock_gettime(ClockId::ThreadCPUTime));
        let (start, result, end) = (cpu_time(), step(), cpu_time());
        self.0 = self.0.max(end.expect("a time") - start.expect("a time"));
        result
    }
}

/// Promotes a server that has half of the noted holds, and as many older ones that the notes lack.
fn check_merge(mut master: Server, mut replica: Server) {
    single::load(&mut master, &notes(0..NOTES));
    single::promote(&mut master);
    let mut longest = Longest::default();
    for turn in 0..1_000 {
        let now = single::at(turn * 10);
        for message in longest.measure(|| single::step_of_talk(&mut master, now, turn.into())) {
            for (_, effect) in replica.step(now, Event::Recover(Recover::Message(&message))).1 {
                let Effect::Answer(bytes) = effect else { panic!("{effect:?} is no answer") };
                longest.measure(|| {
                    let answer = Answer::decode(&bytes).expect("the answer is whole");
                    master.step(now, Event::Recover(Recover::Answer(&answer)))
                });
            }
        }
        while longest.measure(|| single::merge_note(&mut master, now)) {}
        // A growing list of commands would add pauses that a real server does not have.
        master.sent.clear();
    }
    println!("the longest step took {:?}", longest.0);
    assert!(longest.0 < MAX_STEP, "a step took {:?}", longest.0);
    assert_eq!(master.engine.quarantine(single::at(10_000)), None);
    let locks = master.keys.values().filter_map(|id| master.engine.lock(*id));
    let live = locks.filter(|lock| lock.holds[0].stage() == Stage::Live).count();
    assert_eq!((master.keys.len() as u64, live as u64), (NOTES * 3 / 2, NOTES / 2));
}

#[test]
fn the_notes_of_a_replica_are_merged_in_short_steps() {
    check_merge(without_notes(3), with_notes());
}

#[test]
fn own_notes_are_merged_in_short_steps() {
    check_merge(with_notes(), without_notes(3));
}
