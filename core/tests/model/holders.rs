//! With `redislock.quarantine` and `min-replicas-to-write`, no failure makes two owners count on holds
//! that exclude each other. This needs no witnesses.

use super::KEY;
use crate::support::request::{Action, Request};
use crate::support::server::Server;
use crate::support::{at, client_id};
use redis_lock_core::{
    Event, FileEvent, HoldSpec, Look, Millis, Mode, Options, Promotion, Refusal, Reply, Settings,
    SuccessionEvent, Token, Wait, Witnesses,
};
use stateright::{Checker, Model, Property};
use std::cmp::Ordering;
use std::hash::{Hash, Hasher};

const ONE_HOLDER: &str = "an exclusive holder is alone";
const MODES: [Mode; 2] = [Mode::EXCLUSIVE, Mode::SHARED];
/// The time after which a master that has lost its replica stops accepting writes.
const MAX_LAG_MS: u64 = 1_000;
/// The longest pause that a server does not notice.
const MAX_PAUSE_MS: u64 = 2_000;
/// The longest time for which an old master can still grant locks after a failover.
const CUT_OFF_MS: u64 = MAX_LAG_MS + MAX_PAUSE_MS;
/// The length of all leases. It is short, so that the search can visit every state.
const TTL_MS: u64 = 5_000;
const SESSION: u64 = 1;

/// The actions that a search adds to a failover. One search with all turns would take too long.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Story {
    /// The original master can restart and pause. All holds are exclusive.
    Failures,
    /// Ann switches her hold between exclusive and shared, and follows the rules in
    /// docs/COMMANDS.md. Ben requests the lock from both servers. The network can lose any reply.
    Changes,
}

/// One of the rules that prevent a lock from having two holders.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Rule {
    /// A server that may have lost some holds grants no locks until the leases of the lost holds
    /// have expired.
    Quarantine,
    /// A promoted server does not extend holds that its old master may have ended.
    OldMaster,
    /// After a stall, a server neither grants locks nor extends leases for two seconds, because a
    /// new master may have replaced it.
    Stall,
    /// From a CHANGE until its reply, a client counts on the weaker of both modes.
    WeakerMode,
    /// A client that changes its mode names its latest token in each EXTEND.
    ExtendWithToken,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Side {
    Old,
    New,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Owner {
    Ann,
    Ben,
    /// An owner whose hold ends when its connection to the original master closes.
    Sam,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
enum Turn {
    Acquire(Side, Owner, Mode),
    Extend(Side, Owner),
    /// Ann sends CHANGE.
    Change {
        side: Side,
        mode: Mode,
        has_reply: bool,
    },
    /// Sam disconnects, and no longer relies on the lock.
    Disconnect,
    /// The replication link breaks.
    Cut,
    Promote,
    /// The original master restarts without its data.
    Restart,
    /// The original master is paused until the turn `WakeUp`.
    Sleep,
    WakeUp,
    /// One second passes.
    Pass,
}

/// A mode and the rest of a lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
struct Lease {
    mode: Mode,
    left_ms: u64,
}

const NO_LEASE: Lease = Lease { mode: Mode::EXCLUSIVE, left_ms: 0 };

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct HoldView {
    owner: u8,
    lease: Lease,
    has_session: bool,
    /// How the token compares to the one that Ann names, if she names one.
    token: Option<Ordering>,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct ServerView {
    holds: Vec<HoldView>,
    quarantine_left_ms: u64,
    /// The time since the latest stall has ended, as long as the stall has an effect.
    since_stall_ms: Option<u64>,
}

/// The state of the two servers and their clients. It has no absolute times and no tokens, so that
/// the model checker recognizes equal states. Each time stops growing when it no longer matters.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
struct View {
    servers: [ServerView; 2],
    /// The lease on which each owner counts.
    beliefs: [Lease; 3],
    /// The mode of a CHANGE that Ann must repeat.
    open_change: Option<Mode>,
    cut_for_ms: Option<u64>,
    promoted_for_ms: Option<u64>,
    /// The time since the original master has last completed an iteration of its event loop.
    still_for_ms: u64,
    is_asleep: bool,
    has_slept: bool,
    has_restarted: bool,
    /// Whether the original master accepts writes immediately after a pause, because it does not
    /// know yet that its replica is gone.
    is_unaware: bool,
}

impl View {
    fn may_write(&self, side: Side) -> bool {
        match side {
            Side::New => self.promoted_for_ms.is_some(),
            Side::Old if self.is_asleep => false,
            Side::Old => self.is_unaware || self.cut_for_ms.is_none_or(|ms| ms < MAX_LAG_MS),
        }
    }
}

/// A list of turns, and the state after the last one. If several lists lead to the same state, the
/// model checker continues with only one of them.
#[derive(Clone, Debug)]
struct Known {
    history: Vec<Turn>,
    view: View,
}

impl PartialEq for Known {
    fn eq(&self, other: &Self) -> bool {
        self.view == other.view
    }
}

impl Hash for Known {
    fn hash<H: Hasher>(&self, state: &mut H) {
        self.view.hash(state);
    }
}

#[derive(Clone, Copy)]
struct HolderModel {
    story: Story,
    without: Option<Rule>,
}

impl HolderModel {
    fn has(&self, rule: Rule) -> bool {
        self.without != Some(rule)
    }

    fn play(self, history: Vec<Turn>) -> Known {
        let mut scene = Scene::new(self);
        history.iter().for_each(|turn| scene.take(*turn));
        scene.view.servers = scene.servers.each_ref().map(|server| scene.view_of(server));
        Known { history, view: scene.view }
    }
}

/// Two servers with the real engine, and their clients.
struct Scene {
    model: HolderModel,
    ms: u64,
    servers: [Server; 2],
    /// The latest token that Ann has received, if she changes her mode.
    token: Option<Token>,
    view: View,
}

/// Returns a master and its replica, without data.
fn start_servers(ms: u64) -> [Server; 2] {
    let mut servers = [Server::default(), Server::default()];
    let max_ttl = Millis::new(TTL_MS);
    let settings = Settings { timed_quarantine: true, max_ttl, ..Settings::default() };
    for server in &mut servers {
        server.step(at(ms), Event::Configure(settings));
    }
    servers[0].start(at(ms));
    servers[1].turn(at(ms));
    servers
}

impl Scene {
    fn new(model: HolderModel) -> Self {
        let view = View {
            servers: [ServerView::default(), ServerView::default()],
            beliefs: [NO_LEASE; 3],
            open_change: None,
            cut_for_ms: None,
            promoted_for_ms: None,
            still_for_ms: 0,
            is_asleep: false,
            has_slept: false,
            has_restarted: false,
            is_unaware: false,
        };
        let ms = 100_000;
        Self { model, ms, servers: start_servers(ms), token: None, view }
    }

    fn take(&mut self, turn: Turn) {
        match turn {
            Turn::Acquire(side, owner, mode) => self.acquire(side, owner, mode),
            Turn::Extend(side, owner) => self.extend(side, owner),
            Turn::Change { side, mode, has_reply } => self.change(side, mode, has_reply),
            Turn::Disconnect => {
                self.view.beliefs[Owner::Sam as usize] = NO_LEASE;
                self.servers[0].step(at(self.ms), Event::Closed(client_id(SESSION)));
                self.servers[0].expire(at(self.ms), 10);
            }
            Turn::Cut => self.view.cut_for_ms = Some(0),
            Turn::Promote => self.promote(),
            Turn::Restart => {
                self.view.has_restarted = true;
                self.view.still_for_ms = 0;
                self.view.beliefs[Owner::Sam as usize] = NO_LEASE;
                self.servers = start_servers(self.ms);
                if self.model.has(Rule::Quarantine) {
                    self.servers[0].step(at(self.ms), Event::File(FileEvent::NotFound));
                }
            }
            Turn::Sleep => {
                self.view.is_unaware = self.view.may_write(Side::Old);
                self.view.is_asleep = true;
                self.view.has_slept = true;
            }
            Turn::WakeUp => self.view.is_asleep = false,
            Turn::Pass => self.pass_a_second(),
        }
        for command in std::mem::take(&mut self.servers[0].sent) {
            if self.view.cut_for_ms.is_none() {
                self.servers[1].execute(at(self.ms), command);
            }
        }
    }

    fn send(&mut self, side: Side, owner: Owner, action: Action) -> Reply {
        let name = ["ann", "ben", "sam"][owner as usize];
        self.servers[side as usize].send(at(self.ms), &Request::new(&[KEY], name, action)).0
    }

    fn acquire(&mut self, side: Side, owner: Owner, mode: Mode) {
        let ttl = Millis::new(TTL_MS);
        let session = (owner == Owner::Sam).then(|| client_id(SESSION));
        let spec = HoldSpec { ttl, options: Options { mode, session, ..Options::USUAL } };
        if let Reply::Token(token) = self.send(side, owner, Action::acquire(spec, Wait::No)) {
            self.view.beliefs[owner as usize] = Lease { mode, left_ms: ttl.get() };
            if owner == Owner::Ann && self.model.story == Story::Changes {
                self.token = Some(token);
            }
        }
    }

    fn extend(&mut self, side: Side, owner: Owner) {
        let ttl = Millis::new(TTL_MS);
        let token = self.token.filter(|_| self.model.has(Rule::ExtendWithToken));
        if self.send(side, owner, Action::extend(ttl, token)) == Reply::Yes {
            self.view.beliefs[owner as usize].left_ms = ttl.get();
        }
    }

    fn change(&mut self, side: Side, mode: Mode, has_reply: bool) {
        let token = self.token.expect("Ann has acquired the lock");
        let reply = self.send(side, Owner::Ann, Action::Change { token, mode });
        let belief = &mut self.view.beliefs[Owner::Ann as usize];
        if self.model.has(Rule::WeakerMode) {
            belief.mode = belief.mode.max(mode);
        }
        self.view.open_change = Some(mode);
        match reply {
            _ if !has_reply => {}
            Reply::Token(token) => {
                self.token = Some(token);
                belief.mode = mode;
                self.view.open_change = None;
            }
            Reply::Nil => self.view.open_change = None,
            Reply::Refused(Refusal::Stale(_)) => belief.left_ms = 0,
            _ => {}
        }
    }

    fn promote(&mut self) {
        self.view.cut_for_ms.get_or_insert(0);
        self.view.promoted_for_ms = Some(0);
        // The short patience of a cluster keeps the search small. The server then finds no witnesses.
        let node_timeout = Millis::new(6_000);
        let promotion = Promotion {
            node_timeout: Some(node_timeout),
            has_master_failed: true,
            max_lag: Millis::new(MAX_LAG_MS),
            ..Promotion::default()
        };
        let witnesses = Witnesses::Cluster { node_timeout, silences: &[], has_replica: false };
        let look = SuccessionEvent::Look(Look { replicas: &[], witnesses });
        let [now, end] = [0, CUT_OFF_MS + TTL_MS].map(|ms| at(self.ms + ms));
        let server = &mut self.servers[1];
        server.step(now, Event::Promoted(promotion));
        server.step(now, Event::Succession(look));
        if !self.model.has(Rule::OldMaster) {
            server.step(now, Event::TimedQuarantine(Some(end.boot)));
        }
    }

    fn pass_a_second(&mut self) {
        self.ms += 1_000;
        let view = &mut self.view;
        view.is_unaware &= view.is_asleep;
        view.cut_for_ms = view.cut_for_ms.map(|ms| (ms + 1_000).min(MAX_LAG_MS));
        let quarantine_ms = CUT_OFF_MS + TTL_MS;
        view.promoted_for_ms = view.promoted_for_ms.map(|ms| (ms + 1_000).min(quarantine_ms));
        for belief in &mut view.beliefs {
            belief.left_ms = belief.left_ms.saturating_sub(1_000);
        }
        if view.is_asleep && self.model.has(Rule::Stall) {
            view.still_for_ms = view.still_for_ms.min(MAX_PAUSE_MS) + 1_000;
        } else {
            view.still_for_ms = 0;
            self.servers[0].turn(at(self.ms));
        }
        self.servers[1].turn(at(self.ms));
    }

    fn view_of(&self, server: &Server) -> ServerView {
        let now = at(self.ms);
        let held_by = server.engine.info(now.boot, &server.at(0, KEY), None, usize::MAX).held_by;
        let holds = held_by.iter().map(|hold| HoldView {
            owner: hold.owner[0],
            lease: Lease { mode: hold.mode(), left_ms: now.boot.until(hold.until).get() },
            has_session: hold.options().session.is_some(),
            token: self.token.map(|token| hold.token.cmp(&token)),
        });
        let since_stall_ms = server.stall_end(now.boot).map(|end| end.until(now.boot).get());
        ServerView {
            holds: holds.collect(),
            quarantine_left_ms: server.engine.quarantine(now).map_or(0, |it| it.left.get()),
            since_stall_ms: since_stall_ms.filter(|ms| *ms < MAX_PAUSE_MS),
        }
    }
}

/// Adds the turns that only [`Story::Failures`] has.
fn add_failures(view: &View, masters: &[Side], turns: &mut Vec<Turn>) {
    for &side in masters {
        let acquire = |owner| Turn::Acquire(side, owner, Mode::EXCLUSIVE);
        turns.extend([acquire(Owner::Ann), acquire(Owner::Ben)]);
        turns.extend([Turn::Extend(side, Owner::Ann), Turn::Extend(side, Owner::Sam)]);
        if side == Side::Old {
            turns.extend([acquire(Owner::Sam), Turn::Disconnect]);
        }
    }
    if !view.has_restarted && view.cut_for_ms.is_none() && !view.is_asleep {
        turns.push(Turn::Restart);
    }
    if !view.has_slept {
        turns.push(Turn::Sleep);
    }
    if view.is_asleep {
        turns.push(Turn::WakeUp);
    }
}

/// Adds the turns that only [`Story::Changes`] has.
fn add_changes(view: &View, masters: &[Side], turns: &mut Vec<Turn>) {
    for &side in masters {
        turns.push(Turn::Extend(side, Owner::Ann));
        for mode in MODES {
            turns.push(Turn::Acquire(side, Owner::Ben, mode));
            if view.open_change.is_none_or(|open| open == mode) {
                turns.extend([true, false].map(|has_reply| Turn::Change { side, mode, has_reply }));
            }
        }
    }
}

impl Model for HolderModel {
    type State = Known;
    type Action = Turn;

    fn init_states(&self) -> Vec<Known> {
        let begin = |mode| self.play(vec![Turn::Acquire(Side::Old, Owner::Ann, mode)]);
        match self.story {
            Story::Failures => vec![self.play(Vec::new())],
            Story::Changes => MODES.map(begin).into(),
        }
    }

    fn actions(&self, Known { history, view }: &Known, turns: &mut Vec<Turn>) {
        let mut masters = vec![Side::Old, Side::New];
        masters.retain(|side| view.may_write(*side));
        match self.story {
            Story::Failures if history.len() == 15 => return,
            Story::Changes if view.beliefs[Owner::Ann as usize].left_ms == 0 => return,
            Story::Failures => add_failures(view, &masters, turns),
            Story::Changes => add_changes(view, &masters, turns),
        }
        if view.cut_for_ms.is_none() {
            turns.push(Turn::Cut);
        }
        if view.promoted_for_ms.is_none() {
            turns.push(Turn::Promote);
        }
        turns.push(Turn::Pass);
    }

    fn next_state(&self, known: &Known, turn: Turn) -> Option<Known> {
        Some(self.play([&known.history[..], &[turn]].concat()))
    }

    fn properties(&self) -> Vec<Property<Self>> {
        vec![Property::always(ONE_HOLDER, |_, known: &Known| {
            let live = || known.view.beliefs.iter().filter(|belief| belief.left_ms > 0);
            live().all(|belief| live().count() <= usize::from(belief.mode.holders()))
        })]
    }
}

fn search(story: Story, without: Option<Rule>) -> impl Checker<HolderModel> {
    let checker = HolderModel { story, without }.checker().spawn_bfs().join();
    println!("without {without:?}: {} states", checker.unique_state_count());
    checker
}

#[test]
fn a_lock_has_one_holder_across_restart_failover_and_stall() {
    search(Story::Failures, None).assert_properties();
}

#[test]
fn a_writer_is_alone_across_changes_and_a_failover() {
    search(Story::Changes, None).assert_properties();
}

#[test]
fn each_rule_of_quarantine_is_needed() {
    use Owner::{Ann, Ben};
    use Side::{New, Old};
    use Turn::{Extend, Pass, Promote, Restart, Sleep, WakeUp};
    let acquire = |side, owner| Turn::Acquire(side, owner, Mode::EXCLUSIVE);
    let needed = |rule, history| {
        search(Story::Failures, Some(rule)).assert_discovery(ONE_HOLDER, history);
    };
    needed(Rule::Quarantine, vec![acquire(Old, Ann), Restart, acquire(Old, Ben)]);
    // The old master is still running when Ann's lease expires there.
    let history = [
        &[acquire(Old, Ann)][..],
        &[Pass; 4],
        &[Promote, Extend(New, Ann), Sleep, Pass, WakeUp, acquire(Old, Ben)],
    ];
    needed(Rule::OldMaster, history.concat());
    let history = [
        &[acquire(Old, Ann), Promote, Sleep][..],
        &[Pass; 4],
        &[WakeUp, Extend(Old, Ann)],
        &[Pass; 4],
        &[acquire(New, Ben)],
    ];
    needed(Rule::Stall, history.concat());
}

#[test]
fn each_rule_for_a_client_that_changes_is_needed() {
    for rule in [Rule::WeakerMode, Rule::ExtendWithToken] {
        search(Story::Changes, Some(rule)).assert_any_discovery(ONE_HOLDER);
    }
}
