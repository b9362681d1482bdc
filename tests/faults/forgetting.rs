//! Faults that take holds from one server: crashes, restarts and evictions. The module has its
//! default settings, so only the lease file prevents a second holder.
//!
//! Each fault hits a crowd, and is also aimed at one grant. After it, Alice must be able to hand her
//! lock over to Bob, and the crowd must get each of its locks again.

use crate::campaign::Campaign;
use crate::clients::{Clients, Habits, USUAL};
use crate::history::Rule;
use crate::support::grant::{Grant, lock};
use crate::support::{Server, pass, until};
use crate::target::{KEY, LONG_TTL, OPT_OUT, Target};
use std::fs::{self, File};
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

/// Most locks are held at any time, and many holds outlast a restart.
const HABITS: Habits =
    Habits { clients: 12, keys: 6, ttl_ms: 1_000, max_hold_ms: 400, long_holds: 2, ..USUAL };

/// A flood has this much memory. Its values grow until one alone needs more.
const FLOOD_BYTES: u64 = 256 << 10;

#[derive(Clone, Copy, Debug)]
enum Storage {
    Nothing,
    Snapshots,
    Aof,
}

#[derive(Clone, Copy, Debug)]
enum Fault {
    Kill,
    KillInARow,
    KillWhileItStarts,
    /// The data has holds that have ended since.
    KillAfterSave,
    KillAndCutAof,
    Restart,
    CutConnections,
    /// The server runs on, and is killed once it has replaced the file.
    CutLeaseFile,
    CrashOfTheMachine,
    /// Writes data until the server has evicted Alice's lock under this policy.
    Flood(&'static str),
    FloodAndKill,
}

const FLOODS: [Fault; 3] =
    [Fault::Flood("allkeys-lru"), Fault::Flood("allkeys-lfu"), Fault::Flood("allkeys-random")];

impl Storage {
    fn settings(self) -> &'static [&'static str] {
        match self {
            Self::Nothing => &[],
            Self::Snapshots => &["save 3600 1 300 100 60 10000"],
            // A rewrite would replace the file that a fault is about to cut.
            Self::Aof => &["appendonly yes", "auto-aof-rewrite-percentage 0"],
        }
    }

    /// Returns the faults that end the process.
    fn crashes(self) -> Vec<Fault> {
        use Fault::*;
        let special: &[Fault] = match self {
            Self::Nothing => &[],
            Self::Snapshots => &[KillAfterSave],
            Self::Aof => &[KillAfterSave, KillAndCutAof],
        };
        [&[Kill, KillInARow, KillWhileItStarts, Restart], special].concat()
    }

    fn all_faults(self) -> Vec<Fault> {
        use Fault::*;
        let others = [CutConnections, CutLeaseFile, CrashOfTheMachine, FloodAndKill];
        [&self.crashes()[..], &others, &FLOODS].concat()
    }
}

/// Returns the path of a server's lease file.
pub fn lease_file(server: &Server) -> PathBuf {
    server.directory().join(format!("redislock-{}.leases", server.port()))
}

struct Site {
    campaign: Campaign,
    server: Server,
    storage: Storage,
}

impl Site {
    /// Aims a fault at a new grant. Returns the grants of Alice and Bob.
    fn aim(&mut self, fault: Fault) -> Vec<Grant> {
        let port = self.server.port();
        let key = KEY - u32::try_from(self.campaign.trial()).expect("few trials");
        let aof_bytes = self.open_aof().map_or(0, |aof| length(&aof));
        let mut target = Target::acquire(key, LONG_TTL, port);
        self.campaign.record(fault);
        self.inject(fault, &lock(key), aof_bytes);
        target.contest(port, &[]);
        target.hand_over(port);
        target.grants
    }

    /// Alice has just got the lock `key`. Before that, the AOF had `aof_bytes`.
    fn inject(&mut self, fault: Fault, key: &str, aof_bytes: u64) {
        match fault {
            Fault::Kill => self.server.crash(),
            Fault::KillInARow => {
                for _ in 0..4 {
                    self.server.crash();
                    pass(self.campaign.up_to(20));
                }
            }
            Fault::KillWhileItStarts => {
                self.server.kill();
                self.server.start_and_look_away();
                pass(self.campaign.up_to(30));
                self.server.crash();
            }
            Fault::KillAfterSave => {
                self.save();
                pass(self.campaign.up_to(200));
                self.server.crash();
            }
            Fault::KillAndCutAof => {
                self.server.kill();
                let aof = self.open_aof().expect("an AOF");
                // The file can also end in the middle of a command.
                let bytes = aof_bytes + self.campaign.random.u64(..20);
                aof.set_len(bytes.min(length(&aof))).expect("our own file");
                self.server.start_again();
            }
            Fault::Restart => {
                self.server.stop();
                self.server.start_again();
            }
            Fault::CutConnections => drop(self.server.client().say("CLIENT KILL TYPE normal")),
            Fault::CutLeaseFile => {
                self.cut_lease_file();
                self.server.crash();
            }
            Fault::CrashOfTheMachine => self.crash_machine(),
            Fault::Flood(policy) => self.flood(policy, key),
            Fault::FloodAndKill => {
                self.flood("allkeys-random", key);
                self.server.crash();
            }
        }
    }

    fn save(&self) {
        let mut admin = self.server.client();
        if matches!(self.storage, Storage::Aof) {
            admin.say("BGREWRITEAOF");
            admin.wait_for("aof_rewrite_in_progress", "0");
        } else {
            admin.insist("SAVE");
        }
    }

    /// Opens the part of the AOF to which the server appends.
    fn open_aof(&self) -> Option<File> {
        let folder = self.server.directory().join("appendonlydir");
        let manifest = fs::read_to_string(folder.join("appendonly.aof.manifest")).ok()?;
        let name = manifest.split_whitespace().rfind(|word| word.ends_with(".incr.aof"))?;
        Some(File::options().write(true).open(folder.join(name)).expect("our own file"))
    }

    /// Cuts the file of the running server, and waits until the server has replaced it.
    fn cut_lease_file(&mut self) {
        let path = lease_file(&self.server);
        let file = File::options().write(true).open(&path).expect("a lease file");
        let bytes = if self.campaign.random.bool() { length(&file) / 2 } else { 0 };
        file.set_len(bytes).expect("our own file");
        let cut = file.metadata().expect("our own file").ino();
        until("the server has a new file", || path.metadata().is_ok_and(|it| it.ino() != cut));
    }

    /// Loses the latest changes of the lease file, as a power loss does. They have needed no fsync,
    /// because the crowd's leases are all alike. The server notices that the file has a new inode.
    fn crash_machine(&mut self) {
        let path = lease_file(&self.server);
        let copy = path.with_extension("copy");
        self.server.signal("STOP");
        fs::copy(&path, &copy).expect("a lease file");
        self.server.signal("CONT");
        pass(self.campaign.up_to(300));
        self.server.kill();
        fs::rename(copy, path).expect("our own file");
        let earlier_log = self.server.log().len();
        self.server.start_again();
        until("the server notices", || self.server.log()[earlier_log..].contains("machine"));
    }

    fn flood(&self, policy: &str, key: &str) {
        let mut admin = self.server.client();
        let used: u64 = admin.info("used_memory").parse().expect("a number");
        admin
            .say(&format!("CONFIG SET maxmemory-policy {policy} maxmemory {}", used + FLOOD_BYTES));
        let mut values = 0;
        until("the server evicts the lock of Alice", || {
            values += 1;
            let bytes = (values * FLOOD_BYTES / 16).min(16 * FLOOD_BYTES);
            // A server that has nothing left to evict replies OOM.
            admin.try_call(&["SETRANGE", &format!("flood:{values}"), &bytes.to_string(), "x"]).ok();
            !admin.exists(key)
        });
        admin.say("CONFIG SET maxmemory 0");
        for value in admin.texts("KEYS flood:*") {
            admin.call(&["DEL", &value]);
        }
    }
}

fn length(file: &File) -> u64 {
    file.metadata().expect("our own file").len()
}

/// Injects each fault once in a round, and checks the rules that are `promised`. Returns the number
/// of second holders.
fn run(storage: Storage, settings: &[&str], faults: &[Fault], promised: &[Rule]) -> usize {
    let mut campaign = Campaign::start(faults.len() as u64);
    let server = Server::with(&[storage.settings(), settings].concat());
    let clients = Clients::start(&[server.port()], HABITS, campaign.random.u64(..));
    let mut site = Site { campaign, server, storage };
    let mut grants = Vec::new();
    let mut round = Vec::new();
    clients.await_grants();
    while site.campaign.next_trial() {
        if round.is_empty() {
            round = faults.to_vec();
            site.campaign.random.shuffle(&mut round);
        }
        grants.extend(site.aim(round.pop().expect("a fault")));
        clients.await_grants();
    }
    grants.extend(clients.stop());
    site.server.assert_healthy();
    site.campaign.check(&grants, promised);
    let taken = Rule::NeverEarly.violations(&grants).len();
    let second_holders = Rule::OneHolder.violations(&grants).len();
    println!("{}: {taken} holds taken, {second_holders} second holders", site.campaign.name());
    second_holders
}

fn expect_one_holder(storage: Storage) {
    run(storage, &[], &storage.all_faults(), &Rule::OF_FAILOVERS);
}

/// A control: shows that the faults are dangerous, and that the rule finds their second holders.
fn expect_second_holders(storage: Storage, faults: &[Fault]) {
    let second_holders =
        run(storage, &[OPT_OUT], faults, &[Rule::UniqueTokens, Rule::RisingTokens]);
    assert!(second_holders > 0, "the faults prove nothing");
}

#[test]
fn a_server_without_data_files_keeps_one_holder() {
    expect_one_holder(Storage::Nothing);
}

#[test]
fn a_server_with_snapshots_keeps_one_holder() {
    expect_one_holder(Storage::Snapshots);
}

#[test]
fn a_server_with_a_cut_aof_keeps_one_holder() {
    expect_one_holder(Storage::Aof);
}

#[test]
fn with_the_opt_out_crashes_give_second_holders() {
    for storage in [Storage::Nothing, Storage::Snapshots, Storage::Aof] {
        expect_second_holders(storage, &storage.crashes());
    }
}

#[test]
fn with_the_opt_out_evictions_give_second_holders() {
    expect_second_holders(Storage::Nothing, &FLOODS);
}
