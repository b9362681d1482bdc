//! A lock never has two holders, even if a crash loses grants.

use super::aof_file::path;
use crate::support::overlaps::Overlaps;
use crate::support::{Client, Server, now};
use std::fs::File;

const ROUNDS: usize = 6;
const KEYS: [&str; 4] = ["a", "b", "c", "d"];

/// One way in which a crash can lose grants.
struct Loss {
    name: &'static str,
    settings: &'static [&'static str],
    lose: fn(&Server, &mut fastrand::Rng),
}

const LOSSES: [Loss; 3] = [
    Loss { name: "nothing is saved", settings: &[], lose: |_, _| {} },
    Loss { name: "an old RDB file", settings: &["save 1 1", "hz 100"], lose: |_, _| {} },
    Loss { name: "a truncated AOF file", settings: &["appendonly yes"], lose: truncate },
];
const LOST_DISK: Loss =
    Loss { name: "the directory is lost", settings: &[], lose: |server, _| server.lose_data() };

/// Truncates the AOF file at a random position, as a power failure could.
fn truncate(server: &Server, random: &mut fastrand::Rng) {
    let file = File::options().write(true).open(path(server)).expect("an AOF file");
    let length = file.metadata().expect("an AOF file").len();
    file.set_len(random.u64(0..=length)).expect("an AOF file");
}

fn acquire(client: &mut Client, key: &str, owner: &str, ttl_ms: u64, overlaps: &mut Overlaps) {
    let asked = now();
    client.number(&format!("LOCK.ACQUIRE {key} {owner} {ttl_ms} BLOCK 60000"));
    overlaps.granted(key, asked, ttl_ms);
}

/// Crashes a server repeatedly. Returns whether a lock ever had two holders.
fn has_two_holders(loss: &Loss, settings: &[&str], max_ttl_ms: u64) -> bool {
    let max_ttl = format!("redislock.max-ttl-ms {max_ttl_ms}");
    let mut server = Server::with(&[&[&*max_ttl], settings, loss.settings].concat());
    let mut random = fastrand::Rng::with_seed(7);
    let mut overlaps = Overlaps::default();
    for round in 0..ROUNDS {
        let mut client = server.client();
        for key in KEYS {
            let owner = format!("first:{round}");
            acquire(&mut client, key, &owner, random.u64(1..=max_ttl_ms), &mut overlaps);
            if client.release(key, &owner) == 1 {
                overlaps.released(key);
            }
        }
        // The server is killed while every lock still has a holder.
        for key in KEYS {
            let owner = format!("second:{round}");
            acquire(&mut client, key, &owner, max_ttl_ms, &mut overlaps);
        }
        if overlaps.count > 0 {
            break;
        }
        server.kill();
        (loss.lose)(&server, &mut random);
        server.start_again();
    }
    server.assert_healthy();
    overlaps.count > 0
}

#[test]
fn no_lock_has_two_holders_across_crashes() {
    std::thread::scope(|threads| {
        for loss in &LOSSES {
            threads.spawn(|| {
                let name = loss.name;
                assert!(!has_two_holders(loss, &[], 400), "{name}");
                // Check that the test detects two holders.
                assert!(
                    has_two_holders(loss, &["redislock.allow-second-holder yes"], 2_000),
                    "{name}"
                );
            });
        }
    });
}

#[test]
fn only_quarantine_protects_a_server_that_loses_its_directory() {
    assert!(!has_two_holders(&LOST_DISK, &["redislock.quarantine yes"], 400));
    assert!(has_two_holders(&LOST_DISK, &[], 2_000));
}
