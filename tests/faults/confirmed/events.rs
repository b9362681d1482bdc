//! The failures, failovers and reshards that a campaign causes.

use super::cluster::Cluster;
use super::sentinel::Watched;
use super::{Deployment, Fault, Hosts};
use crate::campaign::Campaign;
use crate::cluster::move_keys;
use crate::support::cluster::{agree, give, open};
use crate::support::{pass, until};
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Event {
    /// The master suffers a fault, and a replica replaces it.
    Failure(Fault),
    PlannedFailover,
    /// The slot moves to another shard, key by key.
    Reshard,
    /// SENTINEL FAILOVER or CLUSTER FAILOVER FORCE, without a pause of the master.
    PlainFailover,
    /// The master gets `kill -9`, and is back before a sentinel would replace it.
    Restart(Aof),
}

/// The state of a master's AOF at its restart.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Aof {
    Whole,
    /// The last half second is missing, as after a power failure.
    Cut,
    Missing,
}

impl Event {
    pub const KILL: Self = Self::Failure(Fault::Dies);
    pub const CUT_ZONE: Self = Self::Failure(Fault::IsCutOff);

    pub fn promotions(self) -> usize {
        match self {
            Self::Failure(_) | Self::PlannedFailover | Self::PlainFailover => 1,
            Self::Reshard | Self::Restart(_) => 0,
        }
    }
}

/// Servers on which a campaign runs.
pub trait Site: Deployment {
    /// Waits until all servers have recovered. Returns the master of the key.
    fn settle(&mut self, key: &str) -> usize;

    fn replicas(&self, master: usize) -> Vec<usize>;

    /// Causes an event, and repairs nothing. Calls `on_begin` as soon as the event has begun.
    fn cause(&mut self, event: Event, scene: Scene<'_>, on_begin: impl FnOnce());
}

pub struct Scene<'a> {
    pub key: &'a str,
    pub master: usize,
    pub campaign: &'a mut Campaign,
}

/// Injects a fault, and waits until a replica is the master of the others. If the old master came
/// back before that, it could still get confirmations.
fn replace(site: &mut impl Site, master: usize, fault: Fault, on_begin: impl FnOnce()) {
    let replicas = site.replicas(master);
    let hosts = site.hosts();
    hosts.inject(fault, master);
    on_begin();
    until("a replica leads the others", || {
        replicas.iter().any(|&host| hosts.has_replicas(host, replicas.len() - 1))
    });
}

impl Site for Watched {
    fn settle(&mut self, _key: &str) -> usize {
        self.await_health();
        self.hosts.await_all_clear(&Vec::from_iter(0..self.hosts.servers.len()));
        let master = self.await_health();
        self.hosts.await_counted(master, self.replicas(master).len());
        master
    }

    fn replicas(&self, master: usize) -> Vec<usize> {
        self.replicas_of(master)
    }

    fn cause(&mut self, event: Event, scene: Scene<'_>, on_begin: impl FnOnce()) {
        let Scene { master, campaign, .. } = scene;
        match event {
            Event::Failure(fault) => replace(self, master, fault, on_begin),
            Event::PlannedFailover => self.fail_over_as_planned(master, on_begin),
            Event::PlainFailover => {
                on_begin();
                self.replace(master, Fault::FalseAlarm, campaign);
            }
            Event::Restart(aof) => {
                on_begin();
                restart(&mut self.hosts, master, aof);
            }
            Event::Reshard => panic!("only a cluster has slots"),
        }
    }
}

fn restart(hosts: &mut Hosts, master: usize, aof: Aof) {
    let folder = hosts.servers[master].directory().join("appendonlydir");
    let end = (aof == Aof::Cut).then(|| end_of_aof(&folder));
    pass(Duration::from_millis(500));
    hosts.kill(master, true);
    if let Some((file, length)) = end {
        file.set_len(length).expect("our own file");
    }
    if aof == Aof::Missing {
        fs::remove_dir_all(folder).ok();
        // A server that was a replica may have stored the snapshot of its master.
        fs::remove_file(hosts.servers[master].directory().join("dump.rdb")).ok();
    }
    hosts.heal_server(master);
}

/// Returns the part of an AOF to which the server appends, and its length.
fn end_of_aof(folder: &Path) -> (fs::File, u64) {
    let files = fs::read_dir(folder).expect("an AOF").map(|file| file.expect("a file").path());
    let is_open = |path: &PathBuf| path.to_string_lossy().ends_with(".incr.aof");
    let latest = files.filter(is_open).max_by_key(|path| (path.as_os_str().len(), path.clone()));
    let file = fs::File::options().write(true).open(latest.expect("an AOF")).expect("our own file");
    let length = file.metadata().expect("a length").len();
    (file, length)
}

impl Site for Cluster {
    fn settle(&mut self, key: &str) -> usize {
        self.restart_stuck();
        self.await_health();
        self.hosts.await_all_clear(&Vec::from_iter(0..self.hosts.servers.len()));
        let master = self.master_of(key);
        self.hosts.await_counted(master, self.replicas(master).len());
        master
    }

    fn replicas(&self, master: usize) -> Vec<usize> {
        self.replicas_of(master)
    }

    fn cause(&mut self, event: Event, scene: Scene<'_>, on_begin: impl FnOnce()) {
        let Scene { key, master, campaign } = scene;
        match event {
            Event::Failure(fault) => replace(self, master, fault, on_begin),
            Event::PlannedFailover | Event::PlainFailover => {
                let successor = campaign.pick(&self.replicas(master));
                let option = if event == Event::PlainFailover { " FORCE" } else { "" };
                on_begin();
                self.promote(successor, &format!("CLUSTER FAILOVER{option}"));
            }
            Event::Reshard => {
                let slot = self.slot(key);
                let mut others = self.shards().into_iter().map(|(_, host)| host);
                let heir = others.find(|host| *host != master).expect("another shard");
                let heir = &self.hosts.servers[heir];
                let mut source = self.hosts.servers[master].client();
                let mut target = heir.client();
                agree(&mut source, &mut target);
                open(slot, &mut source, &mut target);
                on_begin();
                pass(campaign.up_to(300));
                move_keys(slot, &mut source, heir);
                pass(campaign.up_to(300));
                give(slot, &mut source, &mut target);
            }
            Event::Restart(_) => panic!("only Sentinel has {event:?}"),
        }
    }
}
