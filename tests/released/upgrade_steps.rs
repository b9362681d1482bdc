//! The steps of an upgrade and of a downgrade, on a master and two replicas under load, and what
//! each version makes of the other's `redislock.complete`. `make test-upgrade` runs these tests.

use crate::support::overlaps::Overlaps;
use crate::support::server::module;
use crate::support::{Client, Release, Server, eventually, now, pass};
use redis::Value;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// OPERATIONS asks for `io-threads 1` under a released master on Redis 8.6 or newer.
const SETTINGS: [&str; 3] = ["appendonly yes", "repl-diskless-sync-delay 0", "io-threads 1"];
const CONFIRM: &str = "redislock.confirm-grants yes";
const QUARANTINE: &str = "redislock.quarantine yes";

/// The ttl of all leases. Servers start with it as their maximum, so their first gap is short.
const TTL_MS: u64 = 2_000;
/// Far longer than a test waits for a grant, so a server that waits for this time fails the test.
const LONG_MS: u64 = 3_600_000;

/// A server whose module can be replaced, as a package manager does it.
struct Installed {
    server: Server,
    folder: TempDir,
}

impl Installed {
    fn start(module: &Path, settings: &[&str]) -> Self {
        let folder = tempfile::tempdir().expect("a directory for temporary files");
        let mut server = Server::with_module(install(module, &folder), &SETTINGS);
        // This way, `settings` do not stay for later starts.
        server.kill();
        server.start_once_with(settings);
        Self { server, folder }
    }

    fn restart(&mut self, module: &Path, settings: &[&str]) {
        // A server refuses to exit while it writes its first AOF.
        eventually("the server shuts down", || {
            let reply = self.server.client().try_call(&["SHUTDOWN"]);
            reply.is_err_and(|error| error.is_io_error()).then_some(())
        });
        self.server.wait_for_end();
        install(module, &self.folder);
        self.server.start_once_with(settings);
    }

    fn number(&self, field: &str) -> u64 {
        self.server.client().info(field).parse().expect("a number")
    }
}

fn install(module: &Path, folder: &TempDir) -> PathBuf {
    let link = folder.path().join("libredis_lock.so");
    std::fs::remove_file(&link).ok();
    std::os::unix::fs::symlink(module, &link).expect("our own folder");
    link
}

/// What the clients have seen.
#[derive(Default)]
struct Seen {
    overlaps: Overlaps,
    grants: u64,
    latest: Option<Instant>,
    longest_pause: Duration,
    is_over: bool,
}

/// Competes for locks on one server, whatever its role is. Some locks are left to expire, so that
/// locks are held at every step.
fn compete(port: u16, seen: &Mutex<Seen>) {
    let mut link = None;
    for number in 0..1_000_000 {
        pass(Duration::from_millis(5));
        if seen.lock().expect("no panic").is_over {
            return;
        }
        link = link.or_else(|| Client::try_connect(port));
        let Some(client) = &mut link else { continue };
        let (key, owner) = (format!("lock:{}", fastrand::u8(..)), format!("{port}:{number}"));
        let (asked, keeps) = (now(), fastrand::u8(..3) == 0);
        match client.try_call(&["LOCK.ACQUIRE", &key, &owner, &TTL_MS.to_string()]) {
            Ok(Value::Int(_)) => seen.lock().expect("no panic").grant(&key, asked, keeps),
            Err(error) if error.is_io_error() => link = None,
            _ => continue,
        }
        if let Some(client) = link.as_mut().filter(|_| !keeps) {
            client.try_call(&["LOCK.RELEASE", &key, &owner]).ok();
        }
    }
}

impl Seen {
    fn grant(&mut self, key: &str, asked: Instant, keeps: bool) {
        if let Some(latest) = self.latest.replace(now()) {
            self.longest_pause = self.longest_pause.max(latest.elapsed());
        }
        self.grants += 1;
        // A reply that arrives after the end of its lease makes nobody a holder.
        if asked.elapsed() < Duration::from_millis(TTL_MS) {
            self.overlaps.granted(key, asked, TTL_MS);
            if !keeps {
                self.overlaps.released(key);
            }
        }
    }
}

/// A master and two replicas with clients.
struct Group {
    hosts: [Installed; 3],
    master: usize,
    /// Whether servers start with confirmed grants.
    confirms: bool,
    seen: Arc<Mutex<Seen>>,
    clients: Vec<JoinHandle<()>>,
}

impl Group {
    fn start(module: &Path, confirms: bool) -> Self {
        let max_ttl = format!("redislock.max-ttl-ms {TTL_MS}");
        let settings = if confirms { vec![&max_ttl, CONFIRM] } else { vec![&*max_ttl] };
        let hosts = [(); 3].map(|()| Installed::start(module, &settings));
        let seen = Arc::<Mutex<Seen>>::default();
        let spawn = |host: &Installed| {
            let (port, seen) = (host.server.port(), Arc::clone(&seen));
            std::thread::spawn(move || compete(port, &seen))
        };
        // Until they follow the first server, the others are masters too.
        for replica in &hosts[1..] {
            replica.server.client().say(&format!("REPLICAOF 127.0.0.1 {}", hosts[0].server.port()));
        }
        let clients = hosts.iter().map(spawn).collect();
        let group = Self { hosts, master: 0, confirms, seen, clients };
        group.follow_master();
        group
    }

    fn client(&self, host: usize) -> Client {
        self.hosts[host].server.client()
    }

    fn replicas(&self) -> [usize; 2] {
        [(self.master + 1) % 3, (self.master + 2) % 3]
    }

    fn replicaof(&self) -> String {
        format!("replicaof 127.0.0.1 {}", self.hosts[self.master].server.port())
    }

    /// Waits until both replicas follow the master, and clients get locks.
    fn follow_master(&self) {
        for mut replica in self.replicas().map(|host| self.client(host)) {
            eventually("the replica follows", || {
                replica.try_call(&Vec::from_iter(self.replicaof().split(' '))).ok()?;
                (replica.info("master_link_status") == "up").then_some(())
            });
        }
        let mut master = self.client(self.master);
        eventually("both replicas are online", || {
            (master.text("INFO replication").matches("state=online").count() == 2).then_some(())
        });
        self.await_grants();
    }

    fn await_grants(&self) {
        let grants = || self.seen.lock().expect("no panic").grants;
        let before = grants();
        eventually("clients get locks", || (grants() > before + 50).then_some(()));
    }

    fn set_max_ttl(&self, host: usize, ms: u64) {
        self.client(host).say(&format!("CONFIG SET redislock.max-ttl-ms {ms}"));
    }

    /// Switches confirmed grants on or off without a restart, first on the replicas.
    fn switch(&mut self, confirms: bool) {
        self.confirms = confirms;
        let value = if confirms { "yes" } else { "no" };
        for host in self.replicas().into_iter().chain([self.master]) {
            self.client(host).say(&format!("CONFIG SET redislock.confirm-grants {value}"));
        }
        self.await_grants();
    }

    fn restart_replica(&mut self, host: usize, module: &Path, max_ttl_ms: u64) {
        let (role, max_ttl) = (self.replicaof(), format!("redislock.max-ttl-ms {max_ttl_ms}"));
        let mut settings = vec![&*role, &max_ttl];
        settings.extend(self.confirms.then_some(CONFIRM));
        self.hosts[host].restart(module, &settings);
        self.follow_master();
    }

    fn await_no_gap(&self, host: usize) {
        let has_no_gap = || self.hosts[host].number("redislock_gap_left_ms") == 0;
        eventually("the gap ends", || has_no_gap().then_some(()));
    }

    fn fail_over(&mut self, host: usize) {
        let port = self.hosts[host].server.port();
        self.client(self.master).say(&format!("FAILOVER TO 127.0.0.1 {port}"));
        eventually("it is master", || (self.client(host).info("role") == "master").then_some(()));
        self.master = host;
        self.follow_master();
    }

    /// Replaces the module by the steps of docs/OPERATIONS.md. `before_failover` gets each replica.
    fn roll(&mut self, module: &Path, max_ttl_ms: u64, before_failover: impl Fn(&Self, usize)) {
        let (old, replicas) = (self.master, self.replicas());
        replicas.into_iter().for_each(|host| self.restart_replica(host, module, TTL_MS));
        replicas.into_iter().for_each(|host| before_failover(self, host));
        self.fail_over(replicas[0]);
        self.restart_replica(old, module, max_ttl_ms);
    }

    /// Upgrades to this build. Whichever server is master has the long maximum ttl.
    fn upgrade(&mut self) {
        self.set_max_ttl(self.master, LONG_MS);
        self.roll(&module(), LONG_MS, |group, replica| {
            group.await_no_gap(replica);
            group.set_max_ttl(replica, LONG_MS);
        });
    }

    /// Checks that no lock had two holders since the previous call, and prints the longest pause.
    fn check(&mut self, steps: &str) {
        self.hosts.iter_mut().for_each(|host| host.server.assert_healthy());
        let mut seen = self.seen.lock().expect("no panic");
        let pause = std::mem::take(&mut seen.longest_pause);
        let (twice, grants) = (seen.overlaps.count, seen.grants);
        drop(seen);
        println!("{steps}: longest pause {pause:.2?}, {grants} locks so far");
        assert_eq!(twice, 0, "{steps}: locks with two holders");
    }
}

impl Drop for Group {
    fn drop(&mut self) {
        self.seen.lock().expect("no panic").is_over = true;
        self.hosts.iter_mut().for_each(|host| host.server.kill());
        self.clients.drain(..).for_each(|client| drop(client.join()));
    }
}

#[test]
#[ignore = "needs the git history: make test-upgrade"]
fn with_confirmed_grants_an_upgrade_does_not_wait_and_the_same_steps_lead_back() {
    let released = Release::SECOND.module();
    let mut group = Group::start(&released, true);
    group.upgrade();
    group.check("the upgrade");
    // When both replicas run the released module, nobody answers the master, so it waits.
    (0..3).for_each(|host| group.set_max_ttl(host, TTL_MS));
    group.roll(&released, TTL_MS, |_, _| {});
    group.check("the downgrade, replicas first");
}

#[test]
#[ignore = "needs the git history: make test-upgrade"]
fn with_confirmed_grants_a_downgrade_in_the_reverse_order_does_not_wait() {
    let released = Release::SECOND.module();
    let mut group = Group::start(&module(), true);
    (0..3).for_each(|host| group.await_no_gap(host));
    (0..3).for_each(|host| group.set_max_ttl(host, LONG_MS));
    let [first, _] = group.replicas();
    group.restart_replica(first, &released, TTL_MS);
    // The released module does not show when the doubt of its start and of its load has ended.
    pass(Duration::from_millis(TTL_MS) + Duration::from_secs(3));
    group.set_max_ttl(first, LONG_MS);
    group.fail_over(first);
    group.replicas().into_iter().for_each(|host| group.restart_replica(host, &released, LONG_MS));
    group.check("the downgrade, in the reverse order");
}

#[test]
#[ignore = "needs the git history: make test-upgrade"]
fn confirmed_grants_can_be_switched_on_after_an_upgrade_and_off_for_the_way_back() {
    let released = Release::FIRST.module();
    let mut group = Group::start(&released, false);
    group.upgrade();
    group.switch(true);
    group.fail_over(group.replicas()[0]);
    group.check("the upgrade, the switch and a failover");
    group.switch(false);
    group.roll(&released, TTL_MS, |_, _| {});
    group.check("the switch and the downgrade");
}

for_each_release! {
    #[ignore = "needs the git history: make test-upgrade"]
    a_clean_shutdown_prevents_a_quarantine_in_both_directions,
    #[ignore = "needs the git history: make test-upgrade"]
    the_file_of_a_release_leaves_a_gap,
    #[ignore = "needs the git history: make test-upgrade"]
    a_release_starts_with_the_new_file_and_removes_it,
}

/// Starts a server on which alice holds `seat`.
fn holding(module: &Path) -> Installed {
    let host = Installed::start(module, &[]);
    host.server.client().acquired("seat", "alice", 600_000);
    host
}

fn a_clean_shutdown_prevents_a_quarantine_in_both_directions(release: Release) {
    let mut host = holding(&release.module());
    host.server.client().say(&format!("CONFIG SET {QUARANTINE}"));
    for module in [module(), release.module()] {
        host.restart(&module, &[QUARANTINE]);
        assert_eq!(host.number("redislock_quarantine_left_ms"), 0);
        assert_eq!(host.server.client().acquire("seat", "bob", 1_000), None);
    }
}

/// That file has no notes, and the server may have dropped leases for a snapshot before.
fn the_file_of_a_release_leaves_a_gap(release: Release) {
    let mut host = holding(&release.module());
    host.server.client().say(&format!("CONFIG SET {QUARANTINE}"));
    host.restart(&module(), &[CONFIRM]);
    assert!(host.number("redislock_gap_left_ms") > LONG_MS);
}

fn a_release_starts_with_the_new_file_and_removes_it(release: Release) {
    let mut host = holding(&module());
    host.server.client().say(&format!("CONFIG SET {CONFIRM} {QUARANTINE}"));
    host.restart(&module(), &[CONFIRM, QUARANTINE]);
    assert_eq!(host.number("redislock_gap_left_ms"), 0);
    host.restart(&release.module(), &[]);
    assert_eq!(host.server.client().acquire("seat", "bob", 1_000), None);
    // The release may forget leases, so the next upgrade must not believe the earlier file.
    host.restart(&module(), &[CONFIRM]);
    assert!(host.number("redislock_gap_left_ms") > LONG_MS);
}
