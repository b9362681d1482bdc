//! The events of everyday operation in a group of three servers with sentinels. The fault campaigns
//! check what each event does to locks, and the benchmark of events measures it.

use super::Stream;

/// How a server ends.
#[derive(Clone, Copy)]
pub enum End {
    /// It shuts down cleanly.
    Stops,
    Dies,
    /// It dies, and its files are deleted.
    LosesItsDisk,
}

/// The steps that events consist of. They identify each server by its index. A campaign takes them
/// on a network with faults, and the benchmark on servers with the recommended settings.
pub trait Operator {
    fn port(&self, server: usize) -> u16;

    /// Waits until the group has recovered from the latest step. Returns the master.
    fn settle(&mut self) -> usize;

    fn end(&mut self, server: usize, end: End);

    /// Starts a server that has ended, in its latest role.
    fn start_again(&mut self, server: usize);

    /// Waits until Sentinel has replaced a master that has ended.
    fn await_successor(&mut self, master: usize);

    /// Sends SENTINEL FAILOVER, and waits until the master is replaced.
    fn fail_over(&mut self, master: usize);

    /// Like [`Operator::fail_over`], after CLIENT PAUSE.
    fn pause_and_fail_over(&mut self, master: usize);

    /// Freezes the master until Sentinel has promoted a replica, and waits until it is replaced.
    fn cause_false_alarm(&mut self, master: usize);

    /// Kills a replica. An empty server gets the setting by CONFIG SET, and takes its place.
    fn switch_in_spare(&mut self, replica: usize, master: usize);
}

/// All events, in the order in which a campaign causes them.
pub const EVENTS: [Event; 18] = {
    use Event::*;
    [
        MasterEmptyRestart,
        SentinelFailover,
        FalseAlarm,
        MasterCrash,
        ReplicaRestart,
        PausedFailover,
        MasterKilledRestart,
        RollingRestart,
        BackupSnapshots,
        MasterRestart,
        RollingNoFailover,
        CrashAfterCrashes,
        AllRestart,
        BackupStream,
        BackupThenFailover,
        RestartOneDown,
        ReplacedReplica,
        SwitchedSpare,
    ]
};

#[derive(Clone, Copy, Debug)]
pub enum Event {
    MasterCrash,
    ReplicaRestart,
    /// SENTINEL FAILOVER after CLIENT PAUSE.
    PausedFailover,
    MasterRestart,
    MasterKilledRestart,
    /// The master is killed, and starts again at once without its files.
    MasterEmptyRestart,
    /// The steps of an upgrade.
    RollingRestart,
    /// Both replicas restart, then the master stops.
    RollingNoFailover,
    /// Each replica is killed and returns, then the master crashes.
    CrashAfterCrashes,
    /// The planned failover: SENTINEL FAILOVER alone.
    SentinelFailover,
    /// The master freezes until a replica is promoted.
    FalseAlarm,
    AllRestart,
    /// A tool fetches three snapshots from the master.
    BackupSnapshots,
    /// A tool follows the master, and reports no offsets.
    BackupStream,
    /// A tool fetches a snapshot from each replica before a planned failover.
    BackupThenFailover,
    /// One replica is down, and the other one restarts.
    RestartOneDown,
    /// A replica is killed, and returns without its files.
    ReplacedReplica,
    /// A replica is killed. An empty server gets the setting by CONFIG SET, and takes its place.
    SwitchedSpare,
}

impl Event {
    /// Returns whether the master is killed, or two servers are away. In both cases, a RELEASE can
    /// be lost.
    pub fn may_do_harm(self) -> bool {
        use Event::*;
        matches!(
            self,
            MasterCrash
                | MasterKilledRestart
                | MasterEmptyRestart
                | CrashAfterCrashes
                | RestartOneDown
        )
    }

    /// Causes the event. An event that needs one replica takes the first one. Returns the stream of a
    /// tool that follows the master until the caller drops the stream.
    pub fn cause(
        self,
        group: &mut impl Operator,
        master: usize,
        replicas: [usize; 2],
    ) -> Option<Stream> {
        match self {
            Self::MasterCrash => replace(group, master, End::Dies),
            Self::PausedFailover => group.pause_and_fail_over(master),
            Self::SentinelFailover => group.fail_over(master),
            Self::MasterRestart => restart(group, master, End::Stops),
            Self::MasterKilledRestart => restart(group, master, End::Dies),
            Self::MasterEmptyRestart => restart(group, master, End::LosesItsDisk),
            Self::ReplicaRestart => restart(group, replicas[0], End::Stops),
            Self::ReplacedReplica => restart(group, replicas[0], End::LosesItsDisk),
            Self::SwitchedSpare => group.switch_in_spare(replicas[0], master),
            Self::RollingRestart => {
                let master = restart_replicas(group, End::Stops);
                group.fail_over(master);
                restart(group, master, End::Stops);
            }
            Self::RollingNoFailover => {
                let master = restart_replicas(group, End::Stops);
                replace(group, master, End::Stops);
            }
            Self::CrashAfterCrashes => {
                let master = restart_replicas(group, End::Dies);
                replace(group, master, End::Dies);
            }
            Self::FalseAlarm => group.cause_false_alarm(master),
            Self::AllRestart => {
                (0..3).for_each(|server| group.end(server, End::Stops));
                (0..3).for_each(|server| group.start_again(server));
            }
            Self::BackupSnapshots => (0..3).for_each(|_| drop(back_up(group, master))),
            Self::BackupStream => return Some(back_up(group, master)),
            Self::BackupThenFailover => {
                replicas.into_iter().for_each(|replica| drop(back_up(group, replica)));
                let master = group.settle();
                group.fail_over(master);
            }
            Self::RestartOneDown => {
                group.end(replicas[1], End::Dies);
                restart(group, replicas[0], End::Stops);
            }
        }
        None
    }
}

/// Returns the two other servers of a group.
pub fn replicas_of(master: usize) -> [usize; 2] {
    [(master + 1) % 3, (master + 2) % 3]
}

/// Ends a server, and starts it again at once.
fn restart(group: &mut impl Operator, server: usize, end: End) {
    group.end(server, end);
    group.start_again(server);
}

/// Restarts one replica after the other. Returns the master.
fn restart_replicas(group: &mut impl Operator, end: End) -> usize {
    let master = group.settle();
    for replica in replicas_of(master) {
        restart(group, replica, end);
        group.settle();
    }
    group.settle()
}

/// Ends the master, and leaves it down.
fn replace(group: &mut impl Operator, master: usize, end: End) {
    group.end(master, end);
    group.await_successor(master);
}

/// Fetches a snapshot as a backup tool does. The tool follows the server until the returned stream is
/// dropped.
fn back_up(group: &impl Operator, server: usize) -> Stream {
    Stream::of(group.port(server))
}
