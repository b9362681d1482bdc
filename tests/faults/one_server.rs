//! Faults of a single server: crashes, pauses and a wrong clock.

use crate::campaign::Campaign;
use crate::clients::{Clients, USUAL};
use crate::clock::WallClock;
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
    aim(&mut server).assert_one_holder();
}

/// Kills the server just after a grant.
fn aim(server: &mut Server) -> Target {
    allow_long_ttl(server);
    server.configure(&[LONG_MAX_TTL]);
    let mut target = Target::acquire(KEY, LONG_TTL, server.port());
    server.crash();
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

/// Runs a server that loses its latest grants whenever it is killed.
fn forgetful_server(settings: &[&str], promised: &[Rule]) -> Target {
    #[derive(Clone, Copy, Debug)]
    enum End {
        Kill,
        KillInARow,
        KillAndLoseAll,
        KillAfterSave,
        ShutDown,
    }
    use End::*;
    let mut campaign = Campaign::start(8);
    let mut server = Server::with(settings);
    let clients = Clients::start(&[server.port()], USUAL, campaign.random.u64(..));
    while campaign.next_trial() {
        clients.await_grants();
        pass(campaign.up_to(300));
        let end = campaign.choose(&[Kill, KillInARow, KillAndLoseAll, KillAfterSave, ShutDown]);
        match end {
            Kill => {}
            KillInARow => {
                for _ in 0..4 {
                    server.crash();
                    pass(campaign.up_to(50));
                }
            }
            KillAndLoseAll => drop(fs::remove_file(server.directory().join("dump.rdb"))),
            KillAfterSave => {
                server.client().say("SAVE");
                pass(campaign.up_to(100));
            }
            // SHUTDOWN closes the connection without a reply, so the error is ignored.
            ShutDown => drop(server.client().try_call(&["SHUTDOWN", "SAVE"])),
        }
        server.crash();
    }
    clients.await_grants();
    let grants = clients.stop();
    server.assert_healthy();
    campaign.check(&grants, promised);
    aim(&mut server)
}

#[test]
fn quarantine_protects_locks_that_a_server_forgot() {
    let settings = ["redislock.quarantine yes", "redislock.max-ttl-ms 400"];
    forgetful_server(&settings, &Rule::OF_FAILOVERS).assert_one_holder();
}

/// Shows that quarantine is necessary: without it, a crash can give one lock to two clients.
#[test]
fn without_quarantine_forgotten_locks_get_a_second_holder() {
    forgetful_server(&[], &[Rule::UniqueTokens, Rule::RisingTokens]).assert_two_holders();
}
