//! Faults of a single server: crashes, pauses, a wrong clock and a lost directory.

use crate::campaign::Campaign;
use crate::clients::{Clients, USUAL};
use crate::clock::WallClock;
use crate::forgetting::lease_file;
use crate::history::Rule;
use crate::support::{Server, pass};
use crate::target::{KEY, LONG_MAX_TTL, LONG_TTL, QUARANTINE, Target, allow_long_ttl};
use std::fs;

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    KillInARow,
    KillWhileItStarts,
    KillWhileItRewritesTheAof,
    Stop,
    SetClock,
    PauseWrites,
    PauseAll,
    Reload,
    CloseConnections,
}

/// With `appendfsync always`, every grant is on disk before the client receives its token.
#[test]
fn a_server_with_a_safe_aof_keeps_all_promises() {
    use Fault::*;
    let faults = [
        Kill,
        KillInARow,
        KillWhileItStarts,
        KillWhileItRewritesTheAof,
        Stop,
        SetClock,
        PauseWrites,
        PauseAll,
        Reload,
        CloseConnections,
    ];
    let mut campaign = Campaign::start(12);
    let settings = [
        "appendonly yes",
        "appendfsync always",
        "auto-aof-rewrite-min-size 1mb",
        "redislock.replicate-queue yes",
    ];
    let (clock, mut server) = WallClock::server(&settings);
    let clients = Clients::start(&[server.port()], USUAL, campaign.random.u64(..));
    while campaign.next_trial() {
        pass(campaign.up_to(200));
        let fault = campaign.choose(&faults);
        inject(fault, &mut campaign, &clock, &mut server);
        clients.await_grants();
    }
    let grants = clients.stop();
    server.assert_healthy();
    campaign.check(&grants, &Rule::ALL);
    aim(&mut server, Server::crash).assert_one_holder();
}

/// Injects a fault just after a grant.
fn aim(server: &mut Server, fault: fn(&mut Server)) -> Target {
    let mut target = Target::acquire(KEY, LONG_TTL, server.port());
    fault(server);
    target.contest(server.port(), &[QUARANTINE]);
    target
}

fn inject(fault: Fault, campaign: &mut Campaign, clock: &WallClock, server: &mut Server) {
    match fault {
        Fault::Kill => server.crash(),
        Fault::KillInARow => {
            for _ in 0..5 {
                server.crash();
                pass(campaign.up_to(20));
            }
        }
        Fault::KillWhileItStarts => {
            server.kill();
            server.start_and_look_away();
            pass(campaign.up_to(30));
            server.crash();
        }
        Fault::KillWhileItRewritesTheAof => {
            // The server rejects BGREWRITEAOF if a rewrite is already running.
            server.client().try_call(&["BGREWRITEAOF"]).ok();
            pass(campaign.up_to(30));
            server.crash();
        }
        Fault::Stop => {
            server.signal("STOP");
            // Some pauses last more than two seconds, to test the tokens after a stall.
            let max_ms = if campaign.random.u8(..4) == 0 { 3_000 } else { 500 };
            pass(campaign.up_to(max_ms));
            server.signal("CONT");
        }
        Fault::SetClock => {
            let offsets = [-3_600, -60, -1, 0, 1, 60, 3_600];
            clock.set_offset(offsets[campaign.random.usize(..offsets.len())]);
            if campaign.random.bool() {
                server.crash();
            }
        }
        Fault::PauseWrites | Fault::PauseAll => {
            let mode = if matches!(fault, Fault::PauseAll) { "ALL" } else { "WRITE" };
            let ms = campaign.random.u32(1..500);
            server.client().say(&format!("CLIENT PAUSE {ms} {mode}"));
        }
        Fault::Reload => drop(server.client().say("DEBUG RELOAD")),
        Fault::CloseConnections => drop(server.client().say("CLIENT KILL TYPE normal")),
    }
}

/// Runs a server that loses its lease file whenever it is killed, as in a container without a volume.
fn server_without_a_volume(settings: &[&str], promised: &[Rule]) -> Target {
    let replace = |server: &mut Server| {
        server.kill();
        fs::remove_file(lease_file(server)).expect("a lease file");
        server.start_again();
    };
    let mut campaign = Campaign::start(4);
    let mut server = Server::with(settings);
    let clients = Clients::start(&[server.port()], USUAL, campaign.random.u64(..));
    while campaign.next_trial() {
        clients.await_grants();
        pass(campaign.up_to(300));
        // A later start can fall into the quarantine of an earlier one.
        for _ in 0..campaign.random.u8(1..4) {
            campaign.record(Fault::Kill);
            replace(&mut server);
            pass(campaign.up_to(50));
        }
    }
    clients.await_grants();
    let grants = clients.stop();
    server.assert_healthy();
    campaign.check(&grants, promised);
    allow_long_ttl(&server);
    server.configure(&[LONG_MAX_TTL]);
    aim(&mut server, replace)
}

#[test]
fn quarantine_protects_the_locks_of_a_lost_directory() {
    let settings = ["redislock.quarantine yes", "redislock.max-ttl-ms 400"];
    server_without_a_volume(&settings, &Rule::OF_FAILOVERS).assert_one_holder();
}

/// Shows that quarantine is necessary: a lost directory looks like a first start.
#[test]
fn without_quarantine_a_lost_directory_gives_a_second_holder() {
    server_without_a_volume(&[], &[Rule::UniqueTokens, Rule::RisingTokens]).assert_two_holders();
}
