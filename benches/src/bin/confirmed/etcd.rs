//! A cluster of etcd, and its client in benches/etcd.

use crate::Turn;
use crate::pauses::Grants;
use redis_lock_bench::Result;
use redis_lock_testkit::Process;
use redis_lock_testkit::server::free_port;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command as Program, Stdio};
use std::time::Duration;
use tempfile::TempDir;

const CLIENT: &str = "target/etcd-client";

/// An event. Its second argument is the number of the leader.
pub type Event = fn(&mut Etcd, usize) -> Result<()>;

/// Three members of etcd. Dropping this value stops them.
pub struct Etcd {
    members: [Option<Process>; 3],
    programs: Vec<Program>,
    /// The addresses for clients.
    endpoints: String,
    _folder: TempDir,
}

impl Etcd {
    pub fn start(program: &str, option: &str) -> Result<Self> {
        // In some systems, /tmp is not on a disk.
        let folder = tempfile::tempdir_in("target")?;
        let urls = [(); 6].map(|()| format!("http://127.0.0.1:{}", free_port()));
        let (endpoints, peers) = urls.split_at(3);
        let cluster: Vec<String> = (0..3).map(|it| format!("{it}={}", peers[it])).collect();
        let member = |number: usize| {
            let name = number.to_string();
            let endpoint = &endpoints[number];
            let peer = &peers[number];
            let mut member = Program::new(program);
            member.args(["--name", &name, "--logger", "zap", "--log-level", "fatal"]);
            member.arg("--data-dir").arg(folder.path().join(&name));
            member.args(["--listen-client-urls", endpoint, "--advertise-client-urls", endpoint]);
            member.args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer]);
            member.args(["--initial-cluster", &cluster.join(",")]);
            member.args((!option.is_empty()).then_some(option));
            // etcd warns about each request whose client has gone, in spite of its log level.
            member.stdout(Stdio::null()).stderr(Stdio::null());
            member
        };
        let programs = (0..3).map(member).collect();
        let endpoints = endpoints.join(",");
        let mut etcd = Self { members: [None, None, None], programs, endpoints, _folder: folder };
        (0..3).for_each(|member| etcd.start_member(member));
        Ok(etcd)
    }

    fn start_member(&mut self, member: usize) {
        self.members[member] = Some(Process::start(&mut self.programs[member]));
    }

    pub fn take_turns(&self, clients: usize, time: Duration) -> Result<Vec<Turn>> {
        let clients = clients.to_string();
        let time = time.as_millis().to_string();
        let times = run(CLIENT, &[&self.endpoints, "turns", &clients, &time])?;
        let times = times.split_whitespace().map(|it| Ok(it.parse::<f64>()? / 1e3));
        let times = times.collect::<Result<Vec<_>>>()?;
        Ok(times.as_chunks().0.to_vec())
    }

    /// Waits until all members reply, and returns the leader.
    fn leader(&self) -> Result<usize> {
        Ok(run(CLIENT, &[&self.endpoints, "leader"])?.trim().parse()?)
    }

    /// Returns the longest time without a new lock that an event causes.
    pub fn pause_of(&mut self, event: Event) -> Result<Duration> {
        let mut probe = Program::new(CLIENT);
        probe.args([&self.endpoints, "probe"]).stdout(Stdio::piped()).stderr(Stdio::null());
        let mut probe = Process::start(&mut probe);
        let grants = Grants::default();
        let recorder = grants.recorder();
        let lines = BufReader::new(probe.take_output()).lines().map_while(Result::ok);
        std::thread::spawn(move || lines.for_each(|_| recorder.record()));
        grants.await_one()?;
        let leader = self.leader()?;
        grants.pause_of(|| event(self, leader))
    }

    #[allow(clippy::unnecessary_wraps, reason = "it is an `Event`")]
    pub fn crash(&mut self, member: usize) -> Result<()> {
        self.members[member] = None;
        Ok(())
    }

    pub fn revive(&mut self, member: usize) -> Result<()> {
        self.crash(member)?;
        self.start_member(member);
        Ok(())
    }

    pub fn restart(&mut self, member: usize) -> Result<()> {
        let mut process = self.members[member].take().ok_or("the member does not run")?;
        process.signal("TERM");
        process.wait_for_end();
        self.start_member(member);
        self.leader().map(drop)
    }

    /// Restarts the leader last. The leader passes on its leadership before it exits.
    pub fn roll(&mut self, leader: usize) -> Result<()> {
        (1..=3).try_for_each(|step| self.restart((leader + step) % 3))
    }
}

/// Downloads etcd if it is missing, and builds its client. Returns the version of etcd.
pub fn prepare(program: &str) -> Result<String> {
    if !Path::new(program).exists() {
        let folder = "target/conda/etcd";
        run("micromamba", &["create", "-q", "-y", "-p", folder, "-c", "conda-forge", "etcd"])?;
    }
    run("go", &["build", "-C", "benches/etcd", "-o", &format!("../../{CLIENT}")])?;
    let version = run(program, &["--version"])?;
    Ok(version.split_whitespace().nth(2).unwrap_or_default().to_owned())
}

/// Runs a program, and returns its output.
fn run(program: &str, words: &[&str]) -> Result<String> {
    let output = Program::new(program).args(words).output();
    let output = output.map_err(|error| format!("{program}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{program}: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
