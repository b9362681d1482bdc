//! One exclusive lock on three servers, small enough to try every order of events.
//!
//! The servers decide with the engine's `Recovery` and `Merge`. The model adds replication, the
//! clients, and the calls that `core/src/engine` makes. It has no `Pace`, so each call can come at
//! any time. A server that freezes is a server that takes no steps.

mod clients;
mod hold;
mod replication;
mod search;
mod shared;
mod steps;
mod talk;

pub use clients::Kind;
pub use search::search;
pub use steps::{Restart, Step};

use clients::Clients;
use hold::SmallHold;
use redis_lock_core::{BootTime, Millis, Recovery};
use replication::{Link, Server};
use shared::Shared;

/// The number of a server.
pub type Id = u8;
pub const M: Id = 0;
pub const R1: Id = 1;
pub const R2: Id = 2;
const SERVERS: [Id; 3] = [M, R1, R2];

/// The number of ticks of each lease, which is also the length of a doubt and of a gap.
const TTL: u8 = 2;
const TICK_MS: u64 = 1_000;
const LONGEST: Millis = Millis::new(TTL as u64 * TICK_MS);

fn time(tick: u8) -> BootTime {
    BootTime::default().after(Millis::new(u64::from(tick) * TICK_MS))
}

/// A part of the protocol that a search can drop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Part {
    Notes,
    NotesInFile,
    Gap,
    OwnGap,
    /// The file has the name that a release without notes removes at its start.
    SameFile,
    AllThreeNew,
    DoubtAtFullJoin,
    DoubtAtPartialJoinAndPromotion,
    NewQuestion,
    ExtendWaits,
    OwnNotes,
    WithheldRepliesFail,
    Contested,
    ContestedHasNoClient,
    LaterEnd,
    MergedHoldStays,
    ClearOnlyWithoutDoubt,
    ClearOnlyIfNamed,
    NewNonce,
    MissingHoldCools,
    NoRequestDuringMerge,
    /// A refused repeat is taken back to the earlier lease, and no further.
    EarlierLeaseStays,
    /// A refused request is not taken back while another one can tell the owner, or has done so.
    ToldHoldStays,
}

/// What a search can use up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// Requests of new owners.
    Grants,
    /// Repeated ACQUIRE, EXTEND, and EXTEND with EXACT.
    Renewals,
    /// RELEASE, and early refusals.
    Ends,
    /// Replies that stay in an output buffer.
    StuckReplies,
    Ticks,
    Promotions,
    /// REPLICAOF.
    Moves,
    Cuts,
    /// Full joins of which the master learns late.
    Delays,
    Stops,
    Crashes,
    LostDisks,
    /// Restarts into the other release.
    Swaps,
    Asks,
    Clears,
}

const BOUNDS: usize = Bound::Clears as usize + 1;

/// What stays the same in a search.
#[derive(Clone, Debug, Default)]
pub struct Setup {
    pub without: Option<Part>,
    /// How often each kind of step can follow the opening. The default is never.
    pub bounds: Vec<(Bound, u8)>,
    /// The steps with which each sequence begins.
    pub opening: &'static [Step],
    /// The servers that run a release without notes. They never answer, and grant nothing.
    pub old: &'static [Id],
    /// Whether all servers start for the first time. Otherwise R1 and R2 follow M.
    pub is_first_start: bool,
    /// Whether notes have a token, and an owner must not get its token after a later one was told.
    pub has_tokens: bool,
}

impl Setup {
    fn has(&self, part: Part) -> bool {
        self.without != Some(part)
    }
}

#[derive(Clone)]
struct World {
    tick: u8,
    servers: [Shared<Server>; 3],
    clients: Clients,
    left: [u8; BOUNDS],
    /// Whether R1 and R2 have been alike so far. The first step of one of them is then that of R1.
    is_symmetric: bool,
}

/// Lets `?` end a step that is not possible.
fn need(is_true: bool) -> Option<()> {
    is_true.then_some(())
}

impl World {
    fn new(setup: &Setup) -> Self {
        let server = |id: Id| {
            let nonce = talk::first_nonce(id);
            let mut it = Server { nonce, is_old: setup.old.contains(&id), ..Server::default() };
            it.master = (id != M).then_some(M);
            if setup.is_first_start {
                *it.recovery = Recovery::after_crash(time(0), nonce, LONGEST, true);
                it.recovery.doubt(time(0), LONGEST);
            } else {
                *it.recovery = Recovery::new(nonce);
                it.history = Some(0);
                it.link = if id == M { Link::Down } else { Link::Up };
            }
            Shared::new(it)
        };
        Self {
            tick: 0,
            servers: SERVERS.map(server),
            clients: Clients::default(),
            left: [u8::MAX; BOUNDS],
            is_symmetric: setup.old.contains(&R1) == setup.old.contains(&R2),
        }
    }

    fn now(&self) -> BootTime {
        time(self.tick)
    }

    fn at(&self, id: Id) -> &Server {
        &self.servers[usize::from(id)]
    }

    fn edit(&mut self, id: Id) -> &mut Server {
        &mut self.servers[usize::from(id)]
    }

    fn hold(&self, id: Id) -> Option<SmallHold> {
        self.at(id).hold.filter(|it| self.tick < it.until)
    }

    fn left(&self, bound: Bound) -> u8 {
        self.left[bound as usize]
    }
}
