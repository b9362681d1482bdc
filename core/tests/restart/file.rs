//! Lease files that are damaged.

use super::machine::Machine;
use redis_lock_core::{Reply, Stop};

const SECTOR: usize = 512;

fn crashed() -> Machine {
    let mut machine = Machine::with_defaults();
    for number in 0..2_000 {
        machine.acquire(&format!("k{number}"), "alice", 30_000);
    }
    machine.stop(Stop::Crash, 0);
    machine
}

#[test]
fn each_bit_of_the_header_is_protected_and_one_whole_copy_is_enough() {
    let mut machine = crashed();
    let whole = machine.read_lease_file().expect("a whole file");
    for bit in 0..SECTOR * 8 {
        let mut flip = |copy: usize| {
            machine.server.disk.cached[copy * SECTOR + bit / 8] ^= 1 << (bit % 8);
            machine.read_lease_file()
        };
        assert!(flip(0).as_ref() == Some(&whole), "bit {bit} of the first copy");
        assert!(flip(1).is_none(), "bit {bit} of both copies");
        assert!(flip(0).as_ref() == Some(&whole), "bit {bit} of the second copy");
        flip(1);
    }
}

#[test]
fn a_file_that_is_cut_short_is_damaged() {
    let mut machine = crashed();
    for bytes in [2 * 65_536 - 1, 65_536, 3 * SECTOR, 100, 0] {
        assert!(bytes < machine.server.disk.cached.len());
        machine.server.disk.cached.truncate(bytes);
        assert!(machine.read_lease_file().is_none(), "{bytes} bytes");
    }
}

#[test]
fn a_damaged_token_uses_up_no_tokens() {
    let mut machine = crashed();
    let largest = redis_lock_core::Token::MAX.to_le_bytes();
    machine.server.disk.cached[2 * SECTOR..][..8].copy_from_slice(&largest);
    machine.start();
    assert!(matches!(machine.acquire("other", "bob", 1_000), Reply::Token(_)));
}
