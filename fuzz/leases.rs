//! Starts a server with a lease file that the input has changed. Its state must stay consistent,
//! and it must be able to read the file that it then writes.
//!
//! The input is a kind of stop, and changes of four bytes each: a sector, two bytes of an offset,
//! and a mask for the byte there. A fuzzer cannot guess a CRC, so the header gets a new one.

#![no_main]

#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../core/tests/restart/machine.rs"]
mod machine;
#[allow(dead_code, reason = "the tests use the rest")]
#[path = "../core/tests/support/mod.rs"]
mod support;

use machine::Machine;
use redis_lock_core::{BootTime, LeaseFile, Settings, Stop};
use support::client_id;
use support::request::{Mix, Request};
use support::server::all_of;

const SECTOR: usize = 512;
/// The header, the largest token and the first entries.
const SECTORS: usize = 5;

libfuzzer_sys::fuzz_target!(|input: &[u8]| {
    LeaseFile::decode(input, None, BootTime::ZERO);
    let [kind, changes @ ..] = input else { return };
    let mut machine = Machine::new(Settings::default(), kind & 4 != 0);
    let mut random = fastrand::Rng::with_seed(u64::from(kind >> 3));
    work(&mut machine, &mut random);
    machine.save();
    work(&mut machine, &mut random);
    machine
        .stop([Stop::Exit, Stop::Crash, Stop::Crash, Stop::MachineCrash][usize::from(kind & 3)], 1);

    let file = &mut machine.server.disk.cached;
    for &[sector, high, low, mask] in changes.as_chunks().0 {
        let offset = usize::from(u16::from_be_bytes([high, low])) % SECTOR;
        file[usize::from(sector) % SECTORS * SECTOR + offset] ^= mask;
    }
    let (content, crc) = file[..SECTOR].split_at_mut(SECTOR - 4);
    crc.copy_from_slice(&crc32fast::hash(content).to_le_bytes());
    if machine.read_lease_file().is_none() {
        return;
    }
    for _ in 0..2 {
        machine.start();
        work(&mut machine, &mut random);
        machine.stop(Stop::Crash, 0);
    }
});

fn work(machine: &mut Machine, random: &mut fastrand::Rng) {
    let mix = Mix { known: 0.0, ..Mix::usual(&["a", "b", "c", "d"], &["ann", "ben"]) };
    for _ in 0..12 {
        machine.pass(1);
        let Machine { server, now, .. } = machine;
        let client = client_id(random.u64(1..u64::MAX));
        let request = Request::draw(random, &mix, *now, client, &[]);
        server.send(*now, &request);
        server.turn(*now);
        all_of(|| server.expire(*now, 8));
        all_of(|| server.grant_next(*now));
        server.engine.check_invariants();
    }
}
