//! Failovers with `redislock.confirm-grants`: no lock ever has two holders, and a new master soon
//! grants locks.

mod cluster;
mod everyday;
mod network;
mod script;
mod sentinel;

use crate::campaign::Campaign;
use crate::clients::{Clients, Habits, USUAL};
use crate::history::{Grant, Rule, time};
use crate::support::server::module;
use crate::support::{Client, Release, Server, eventually, pass};
use network::{Gate, Network};
use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::time::Duration;
use tempfile::TempDir;

/// With a short maximum ttl, a server is not in doubt for long.
const SETTINGS: [&str; 5] = [
    "redislock.max-ttl-ms 1000",
    "redislock.replicate-queue yes",
    "repl-diskless-sync-delay 0",
    "repl-ping-replica-period 1",
    // A master that stops waits so long for a replica that is cut off.
    "shutdown-timeout 1",
];

/// Many clients still hold a lock when a server fails.
const HABITS: Habits =
    Habits { ttl_ms: 1_000, max_hold_ms: 1_200, long_holds: 3, has_sessions: true, ..USUAL };

/// The file by which a server knows that it is not new.
const COMPLETE: &str = "redislock.complete";

/// How the servers are set up.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Setup {
    /// Without confirmed grants.
    Control,
    WithAof,
    WithoutAof,
    /// Every other start loads the released module, which needs an AOF. The names of these tests
    /// contain `mixed_versions`, so that `make test-faults` can skip them without the git history.
    MixedVersions,
}

impl Setup {
    fn settings(self) -> &'static [&'static str] {
        match self {
            Self::Control => &["appendonly yes"],
            Self::WithoutAof => &["redislock.confirm-grants yes"],
            Self::WithAof | Self::MixedVersions => {
                &["appendonly yes", "redislock.confirm-grants yes"]
            }
        }
    }
}

/// What happens to a host, such as that of the master before a replica replaces it.
#[derive(Clone, Copy, Debug)]
enum Fault {
    /// The server shuts down cleanly.
    Stops,
    Dies,
    LosesItsDisk,
    Freezes,
    /// The host loses its links to the other hosts, but not to its clients.
    IsCutOff,
    /// The host can send to the other hosts, but does not hear of them.
    IsDeaf,
    /// The host hears of the other hosts, but cannot send to them.
    IsMute,
    /// Nothing happens, but a replica is promoted.
    FalseAlarm,
    /// Nothing happens. An administrator makes another server the master.
    Planned,
}

/// Servers that are connected by a network with faults. Server `n` is host `n` of the network.
struct Hosts {
    servers: Vec<Server>,
    gates: Vec<Gate>,
    network: Network,
    states: Vec<State>,
    failovers: Vec<Failover>,
    setup: Setup,
    /// Has a link to the module of each host.
    modules: TempDir,
    starts: usize,
    /// The latest time at which each host has started without the file [`COMPLETE`].
    new_at: Vec<Duration>,
    longest_lease: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq)]
enum State {
    #[default]
    Runs,
    Frozen,
    Dead,
}

/// A failover whose duration is measured.
struct Failover {
    fault: String,
    /// The time of the fault.
    at: Duration,
    /// The ports of the old master.
    old: [u16; 2],
    /// The locks that the old master has served.
    locks: Vec<u32>,
}

impl Hosts {
    fn start(count: usize, setup: Setup, settings: &[&str]) -> Self {
        let mut hosts = Self {
            servers: Vec::new(),
            gates: Vec::new(),
            network: Network::default(),
            states: vec![State::Runs; count],
            failovers: Vec::new(),
            setup,
            modules: tempfile::tempdir().expect("a directory for temporary files"),
            starts: 0,
            new_at: Vec::new(),
            longest_lease: Duration::ZERO,
        };
        for host in 0..count {
            let (gate, bus) = (hosts.network.open_gate(host), hosts.network.open_gate(host));
            let place = [
                network::source(host),
                "replica-announce-ip 127.0.0.1".to_owned(),
                format!("replica-announce-port {}", gate.port),
                "cluster-announce-ip 127.0.0.1".to_owned(),
                format!("cluster-announce-port {}", gate.port),
                format!("cluster-announce-bus-port {}", bus.port),
            ];
            let place = place.each_ref().map(String::as_str);
            let settings = [&SETTINGS, setup.settings(), settings, &place].concat();
            let server = Server::with_module(hosts.install(host), &settings);
            bus.lead_to(server.port() + 10_000);
            gate.lead_to(server.port());
            hosts.servers.push(server);
            hosts.gates.push(gate);
            hosts.new_at.push(time());
        }
        let max_ttl = hosts.servers[0].client().texts("CONFIG GET redislock.max-ttl-ms");
        let max_ttl = Duration::from_millis(max_ttl[1].parse().expect("a number"));
        Self { longest_lease: max_ttl + Duration::from_secs(2), ..hosts }
    }

    fn is_next_start_released(&self) -> bool {
        self.setup == Setup::MixedVersions && self.starts.is_multiple_of(2)
    }

    /// Chooses the module for the next start of a host. Returns the path of its link.
    fn install(&mut self, host: usize) -> PathBuf {
        let module =
            if self.is_next_start_released() { Release::SECOND.module() } else { module() };
        self.starts += 1;
        let link = self.modules.path().join(format!("{host}.so"));
        fs::remove_file(&link).ok();
        std::os::unix::fs::symlink(module, &link).expect("our own folder");
        link
    }

    /// Sends a command. Ignores errors, and does not wait for a server that cannot answer.
    fn order(&self, host: usize, command: &str) {
        if self.states[host] == State::Runs {
            let words: Vec<&str> = command.split(' ').collect();
            self.servers[host].client().try_call(&words).ok();
        }
    }

    fn freeze(&mut self, host: usize) {
        self.heal_server(host);
        self.servers[host].signal("STOP");
        self.states[host] = State::Frozen;
    }

    /// Shuts a server down cleanly.
    fn stop(&mut self, host: usize) {
        self.heal_server(host);
        // A server refuses to exit while it writes its first AOF.
        eventually("the server shuts down", || {
            let Some(mut client) = Client::try_connect(self.servers[host].port()) else {
                return Some(());
            };
            client.try_call(&["SHUTDOWN"]).is_err_and(|it| it.is_io_error()).then_some(())
        });
        self.servers[host].wait_for_end();
        self.states[host] = State::Dead;
    }

    /// Kills a server with SIGKILL, and deletes the files that it has written unless it `keeps_disk`.
    fn kill(&mut self, host: usize, keeps_disk: bool) {
        self.servers[host].kill();
        self.states[host] = State::Dead;
        if !keeps_disk {
            let folder = self.servers[host].directory();
            fs::remove_dir_all(folder.join("appendonlydir")).ok();
            fs::remove_file(folder.join("dump.rdb")).ok();
            fs::remove_file(folder.join(COMPLETE)).ok();
        }
    }

    /// Cuts the links between a host and the others, in one direction or in both.
    fn isolate(&self, host: usize, (can_send, can_receive): (bool, bool)) {
        for other in (0..self.servers.len()).filter(|&other| other != host) {
            self.network.set_cut((host, other), !can_send);
            self.network.set_cut((other, host), !can_receive);
        }
    }

    fn inject(&mut self, fault: Fault, host: usize) {
        match fault {
            Fault::Stops => self.stop(host),
            Fault::Dies => self.kill(host, true),
            Fault::LosesItsDisk => self.kill(host, false),
            Fault::Freezes => self.freeze(host),
            Fault::IsCutOff => self.isolate(host, (false, false)),
            Fault::IsDeaf => self.isolate(host, (true, false)),
            Fault::IsMute => self.isolate(host, (false, true)),
            Fault::FalseAlarm | Fault::Planned => {}
        }
    }

    /// Injects a fault into a master, and sometimes another one into its replica. Returns the fault
    /// of the master.
    fn strike(
        &mut self,
        master: usize,
        replica: usize,
        locks: Vec<u32>,
        campaign: &mut Campaign,
    ) -> Fault {
        use Fault::*;
        let is_double = campaign.random.u8(..3) == 0;
        if is_double {
            let fault = campaign.choose(&[Stops, Dies, LosesItsDisk, Freezes]);
            self.inject(fault, replica);
            pass(campaign.up_to(500));
        }
        let all =
            [Stops, Dies, LosesItsDisk, Freezes, IsCutOff, IsDeaf, IsMute, FalseAlarm, Planned];
        let fault = campaign.choose(&all);
        let name =
            format!("{fault:?}{}", if is_double { " after a fault of a replica" } else { "" });
        let old = [self.servers[master].port(), self.gates[master].port];
        self.failovers.push(Failover { fault: name, at: time(), old, locks });
        self.inject(fault, master);
        if is_double {
            pass(campaign.up_to(500));
            self.heal_server(replica);
        }
        fault
    }

    /// Starts a killed server again, and lets a frozen one continue.
    fn heal_server(&mut self, host: usize) {
        match std::mem::take(&mut self.states[host]) {
            State::Dead => self.start_again(host),
            State::Frozen => self.servers[host].signal("CONT"),
            State::Runs => {}
        }
    }

    fn start_again(&mut self, host: usize) {
        let is_new = self.setup != Setup::Control
            && !self.is_next_start_released()
            && !self.servers[host].directory().join(COMPLETE).exists();
        if is_new {
            self.avoid_three_new_servers(host);
        }
        self.install(host);
        // Sentinel changes redis.conf.
        assert_eq!(self.servers[host].start_on_file_or_end(), None);
        if is_new {
            self.new_at[host] = time();
        }
    }

    /// Three servers that are new within the longest lease look like a first start, which the
    /// promise leaves out. So the third one starts later, unless another one has lost its gap.
    fn avoid_three_new_servers(&self, host: usize) {
        let is_new = |&other: &usize| {
            other != host
                && time() < self.new_at[other] + self.longest_lease
                && (self.states[other] != State::Runs || self.has_gap(other))
        };
        eventually("at most one other server is new", || {
            ((0..self.servers.len()).filter(is_new).count() < 2).then_some(())
        });
    }

    /// Returns whether a server may have forgotten a lease. The released module does not tell.
    fn has_gap(&self, host: usize) -> bool {
        let info = self.servers[host].client().text("INFO redislock");
        info.lines().any(|it| it.strip_prefix("redislock_gap_left_ms:").is_some_and(|ms| ms != "0"))
    }

    /// Ends all faults.
    fn heal(&mut self) {
        self.network.heal();
        (0..self.servers.len()).for_each(|host| self.heal_server(host));
    }

    /// Returns whether a server is a master with this number of connected replicas.
    fn has_replicas(&self, master: usize, count: usize) -> bool {
        let info = self.servers[master].client().text("INFO replication");
        info.contains("role:master") && info.matches("state=online").count() == count
    }

    /// Returns how often a replica has become master.
    fn promotions(&self) -> usize {
        let logs = self.servers.iter().map(Server::log);
        logs.map(|log| log.matches("Setting secondary replication ID").count()).sum()
    }

    /// Prints for each fault how long it took until another server granted a lock.
    fn print_gaps(&self, grants: &[Grant]) {
        println!("  {} promotions", self.promotions());
        let servers = self.servers.iter().map(Server::port);
        // A load balancer has a port of its own, and can lead to the old master.
        let places: Vec<u16> = servers.chain(self.gates.iter().map(|gate| gate.port)).collect();
        let mut gaps: BTreeMap<&str, Vec<u128>> = BTreeMap::new();
        for Failover { fault, at, old, locks } in &self.failovers {
            let by_another = |it: &&Grant| places.contains(&it.server) && !old.contains(&it.server);
            let later = grants.iter().filter(|it| it.answered > *at && locks.contains(&it.key));
            let later = later.filter(by_another);
            let gap = later.map(|grant| (grant.answered - *at).as_millis()).min();
            gaps.entry(fault).or_default().extend(gap);
        }
        for (fault, mut gaps) in gaps {
            gaps.sort_unstable();
            let (median, max) = (gaps[gaps.len() / 2], gaps[gaps.len() - 1]);
            let count = gaps.len();
            println!("  {fault}: first new grant after {median} ms, at most {max} ms ({count}x)");
        }
    }
}

/// Waits for up to three seconds before the faults end. In long campaigns, sometimes waits longer.
fn pass_outage(campaign: &mut Campaign) {
    let is_long = campaign.trial() > 8 && campaign.random.u8(..20) == 0;
    let max_ms = if is_long { 30_000 } else { 3_000 };
    pass(campaign.up_to(max_ms));
}

/// Servers that replace a failed master.
trait Deployment {
    const HABITS: Habits = HABITS;

    fn hosts(&mut self) -> &mut Hosts;

    /// Injects faults, then repairs everything.
    fn fail(&mut self, campaign: &mut Campaign, clients: &Clients);
}

/// Returns the grants that the clients received while servers failed.
fn run<D: Deployment>(
    deployment: &mut D,
    campaign: &mut Campaign,
    trusts_replies: bool,
) -> Vec<Grant> {
    let habits = Habits { trusts_replies, ..D::HABITS };
    let hosts = deployment.hosts();
    let mut ports: Vec<u16> = hosts.servers.iter().map(Server::port).collect();
    ports.push(network::open_front(&hosts.network, ports.clone()));
    let clients = Clients::start(&ports, habits, campaign.random.u64(..));
    clients.await_grants();
    while campaign.next_trial() {
        pass(campaign.up_to(300));
        deployment.fail(campaign, &clients);
        clients.await_grants();
    }
    let grants = clients.stop();
    let hosts = deployment.hosts();
    hosts.servers.iter_mut().for_each(Server::assert_healthy);
    hosts.print_gaps(&grants);
    grants
}

fn expect_one_holder(mut deployment: impl Deployment, mut campaign: Campaign, promised: &[Rule]) {
    let grants = run(&mut deployment, &mut campaign, true);
    campaign.check(&grants, promised);
}

/// Shows that the faults would give a lock to two clients without `redislock.confirm-grants`.
fn expect_two_holders(mut deployment: impl Deployment, mut campaign: Campaign) {
    let grants = run(&mut deployment, &mut campaign, false);
    let count = Rule::OneHolder.violations(&grants).len();
    println!("  {count} locks had two holders");
    assert!(count > 0, "the faults prove nothing");
    campaign.check(&grants, &[Rule::UniqueTokens]);
}
