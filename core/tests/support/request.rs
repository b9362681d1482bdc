//! The requests of clients. Tests build them by hand, and simulators draw them from a [`Mix`].
//!
//! A new command is a variant of [`Action`], with an arm in [`Request::event`], in
//! [`Request::reliance`] and in [`Request::draw`].

use super::server::Key;
use fastrand::Rng;
use redis_lock_core::{
    Acquire, Change, ClientId, Event, Extend, HoldSpec, KeyRef, Millis, Mode, Now, Options,
    Release, Token, Wait,
};
use std::ops::RangeInclusive;
use std::rc::Rc;

/// The name of a key or an owner. Requests share the bytes, because the walks have very long keys.
pub type Name = Rc<[u8]>;

#[derive(Clone, Debug)]
pub struct Request {
    /// The connection, or `None` in a transaction or a script.
    pub client: Option<ClientId>,
    pub db: u32,
    pub keys: Vec<Name>,
    pub owner: Name,
    pub notify: Option<Name>,
    pub action: Action,
}

/// A command and its arguments.
#[derive(Clone, Copy, Debug)]
pub enum Action {
    Acquire { spec: HoldSpec, raise: Option<Token>, wait: Wait },
    Release { token: Option<Token>, cancel: Option<Millis> },
    Extend { ttl: Millis, token: Option<Token>, is_exact: bool, raise: Option<Token> },
    Change { token: Token, mode: Mode },
}

impl Action {
    /// RELEASE without options.
    pub const RELEASE: Self = Self::Release { token: None, cancel: None };

    pub const fn acquire(spec: HoldSpec, wait: Wait) -> Self {
        Self::Acquire { spec, raise: None, wait }
    }

    pub const fn extend(ttl: Millis, token: Option<Token>) -> Self {
        Self::Extend { ttl, token, is_exact: false, raise: None }
    }
}

/// The hold that an owner may rely on after a request, by the rules in docs/COMMANDS.md.
#[derive(Clone, Copy, Debug)]
pub struct Reliance {
    /// From the moment of sending, the owner counts on its lease for at most this time.
    pub limit: Option<Millis>,
    /// From the moment of sending, the owner counts on no stricter mode than this one.
    pub strictest: Mode,
    /// The lease that a positive reply gives. With `None`, the lease stays as it is.
    pub ttl: Option<Millis>,
    /// The mode that a positive reply gives. With `None`, the mode stays as it is.
    pub mode: Option<Mode>,
}

impl Request {
    /// Returns a request in database 0, without a connection.
    pub fn new(keys: &[impl AsRef<[u8]>], owner: impl AsRef<[u8]>, action: Action) -> Self {
        let keys = keys.iter().map(|key| key.as_ref().into()).collect();
        Self { client: None, db: 0, keys, owner: owner.as_ref().into(), notify: None, action }
    }

    /// Returns the same request on a connection.
    pub fn on(self, client: ClientId) -> Self {
        Self { client: Some(client), ..self }
    }

    pub fn full_keys(&self) -> Vec<Key> {
        self.keys.iter().map(|key| (self.db, key[..].into())).collect()
    }

    pub fn is_release(&self) -> bool {
        matches!(self.action, Action::Release { .. })
    }

    pub fn wait(&self) -> Wait {
        if let Action::Acquire { wait, .. } = self.action { wait } else { Wait::No }
    }

    /// Returns the event for the engine. `keys` are the keys of the request on a server.
    pub fn event<'a>(&'a self, keys: &'a [KeyRef<'a>]) -> Event<'a> {
        let client = self.client;
        let owner = &*self.owner;
        let notify = self.notify.as_deref();
        match self.action {
            Action::Acquire { spec, raise, wait } => {
                Event::Acquire(Acquire { client, keys, owner, spec, raise, wait, notify })
            }
            Action::Release { token, cancel } => {
                Event::Release(Release { client, keys, owner, token, cancel })
            }
            Action::Extend { ttl, token, is_exact, raise } => {
                Event::Extend(Extend { client, keys, owner, ttl, token, is_exact, raise, notify })
            }
            Action::Change { token, mode } => {
                Event::Change(Change { client, at: keys[0], owner, token, mode })
            }
        }
    }

    pub fn reliance(&self) -> Reliance {
        let same = Reliance { limit: None, strictest: Mode::EXCLUSIVE, ttl: None, mode: None };
        match self.action {
            Action::Acquire { spec, .. } => {
                Reliance { ttl: Some(spec.ttl), mode: Some(spec.options.mode), ..same }
            }
            Action::Release { .. } => {
                Reliance { limit: Some(Millis::ZERO), ttl: Some(Millis::ZERO), ..same }
            }
            Action::Extend { ttl, is_exact, .. } => {
                Reliance { limit: is_exact.then_some(ttl), ttl: Some(ttl), ..same }
            }
            Action::Change { mode, .. } => Reliance { strictest: mode, mode: Some(mode), ..same },
        }
    }

    /// Returns a random request. The request often uses one of the `known` targets.
    pub fn draw(random: &mut Rng, mix: &Mix, now: Now, client: ClientId, known: &[Target]) -> Self {
        let mut dice = Dice { random, mix, now, client, known };
        if dice.chance(mix.acquire) {
            return dice.acquire();
        }
        match dice.random.u32(..11) {
            0..4 => dice.release(),
            4..8 => dice.extend(),
            _ => dice.change(),
        }
    }
}

/// The keys and the owner of a request, and the token of their hold if that is known.
#[derive(Clone, Debug)]
pub struct Target {
    pub db: u32,
    pub keys: Vec<Name>,
    pub owner: Name,
    pub token: Option<Token>,
}

/// The requests that a simulator wants. Each `f64` is a probability.
#[derive(Clone, Debug)]
pub struct Mix {
    pub databases: u32,
    pub keys: Vec<Name>,
    pub owners: Vec<Name>,
    /// The chance that a request is an ACQUIRE. The other commands share the rest.
    pub acquire: f64,
    /// The chance that an ACQUIRE uses a known target.
    pub repeat: f64,
    /// The chance that a RELEASE or an EXTEND uses a known target. A CHANGE always uses a known
    /// target, if one exists.
    pub known: f64,
    pub several_keys: f64,
    pub key_twice: f64,
    /// The chance that a request for a known target uses a random owner.
    pub wrong_owner: f64,
    /// The chance that a request uses the token of a random known target.
    pub wrong_token: f64,
    /// The chance that an ACQUIRE, an EXTEND or a CHANGE has no connection.
    pub in_script: f64,
    pub release_in_script: f64,
    /// The chance that an ACQUIRE is exclusive.
    pub exclusive: f64,
    pub block: f64,
    pub queue: f64,
    /// The chance that a BLOCK has no timeout.
    pub endless: f64,
    pub cooldown: f64,
    pub session: f64,
    pub cancel: f64,
    pub raise: f64,
    pub ttl_ms: RangeInclusive<u64>,
    /// The timeout of BLOCK, and the times of QUEUE and CANCEL.
    pub wait_ms: RangeInclusive<u64>,
    pub cooldown_ms: RangeInclusive<u64>,
    /// The chance that a time is drawn from up to ten seconds, instead of from its range.
    pub long_time: f64,
}

impl Mix {
    /// Returns the mix of clients that make no mistakes, and use only the common options.
    pub fn usual(keys: &[impl AsRef<[u8]>], owners: &[&str]) -> Self {
        Self {
            databases: 1,
            keys: keys.iter().map(|key| key.as_ref().into()).collect(),
            owners: owners.iter().map(|owner| owner.as_bytes().into()).collect(),
            acquire: 0.5,
            repeat: 0.25,
            known: 1.0,
            several_keys: 0.125,
            key_twice: 0.0,
            wrong_owner: 0.0,
            wrong_token: 0.0,
            in_script: 0.0,
            release_in_script: 0.0,
            exclusive: 0.65,
            block: 0.4,
            queue: 0.2,
            endless: 0.0,
            cooldown: 0.25,
            session: 0.0,
            cancel: 0.0,
            raise: 0.0,
            ttl_ms: 1..=40,
            wait_ms: 1..=40,
            cooldown_ms: 1..=40,
            long_time: 0.0,
        }
    }
}

/// Draws the parts of one request.
struct Dice<'a> {
    random: &'a mut Rng,
    mix: &'a Mix,
    now: Now,
    client: ClientId,
    known: &'a [Target],
}

impl Dice<'_> {
    fn acquire(&mut self) -> Request {
        let mix = self.mix;
        let target = self.target(mix.repeat);
        let has_cooldown = self.chance(mix.cooldown);
        let options = Options {
            mode: self.mode(mix.exclusive),
            cooldown: if has_cooldown { self.time(&mix.cooldown_ms) } else { Millis::ZERO },
            session: self.chance(mix.session).then_some(self.client),
            ..Options::USUAL
        };
        let spec = HoldSpec { ttl: self.time(&mix.ttl_ms), options };
        let raise = self.chance(mix.raise).then(|| self.token_ahead(&[5_000, 15_000]));
        let wait = self.wait();
        let in_script = if matches!(wait, Wait::Block(..)) { 0.0 } else { mix.in_script };
        self.request(target, in_script, Action::Acquire { spec, raise, wait })
    }

    fn release(&mut self) -> Request {
        let mix = self.mix;
        let target = self.target(mix.known);
        let token = self.optional_token(&target);
        let cancel = self.chance(mix.cancel).then(|| self.time(&mix.wait_ms));
        self.request(target, mix.release_in_script, Action::Release { token, cancel })
    }

    fn extend(&mut self) -> Request {
        let mix = self.mix;
        let mut target = self.target(mix.known);
        let ttl = self.time(&mix.ttl_ms);
        // RAISE matters more here than in ACQUIRE.
        let action = if self.chance(6.0 * mix.raise) {
            target.keys.truncate(1);
            let raise = Some(self.token_ahead(&[0, 1_000, 60_000, 4_000_000]));
            Action::Extend { ttl, token: None, is_exact: false, raise }
        } else {
            let token = self.optional_token(&target);
            Action::Extend { ttl, token, is_exact: self.chance(0.25), raise: None }
        };
        self.request(target, mix.in_script, action)
    }

    fn change(&mut self) -> Request {
        let mut target = self.target(1.0);
        target.keys.truncate(1);
        let token = self.token(&target).unwrap_or(Token::new(1).expect("one is a token"));
        let mode = self.mode(0.4);
        self.request(target, self.mix.in_script, Action::Change { token, mode })
    }

    fn request(&mut self, target: Target, in_script: f64, action: Action) -> Request {
        let Target { db, keys, owner, .. } = target;
        let client = (!self.chance(in_script)).then_some(self.client);
        Request { client, db, keys, owner, notify: None, action }
    }

    /// Returns a known target with the probability `known`, and otherwise random keys and a random
    /// owner.
    fn target(&mut self, known: f64) -> Target {
        let mix = self.mix;
        let owner = self.random.choice(&mix.owners).expect("there is an owner").clone();
        if let Some(target) = self.random.choice(self.known)
            && self.chance(known)
        {
            let owner = if self.chance(mix.wrong_owner) { owner } else { target.owner.clone() };
            return Target { owner, ..target.clone() };
        }
        let count = if self.chance(mix.several_keys) { self.random.usize(2..=3) } else { 1 };
        let mut chosen = Vec::from_iter(&mix.keys);
        self.random.shuffle(&mut chosen);
        let mut keys = Vec::from_iter(chosen.into_iter().take(count).cloned());
        if self.chance(mix.key_twice) {
            keys.push(keys[0].clone());
        }
        Target { db: self.random.u32(..mix.databases), keys, owner, token: None }
    }

    fn token(&mut self, target: &Target) -> Option<Token> {
        if self.chance(self.mix.wrong_token) {
            return self.random.choice(self.known)?.token;
        }
        target.token
    }

    fn optional_token(&mut self, target: &Target) -> Option<Token> {
        if self.chance(0.4) { self.token(target) } else { None }
    }

    /// Returns a token whose timestamp is ahead of the clock by one of these times.
    fn token_ahead(&mut self, choices_ms: &[u64]) -> Token {
        let ahead_ms = self.random.choice(choices_ms).expect("there is a choice");
        let since_2024_ms = self.now.wall.as_unix_ms() - 1_704_067_200_000;
        Token::new((since_2024_ms + ahead_ms) * 512 * 8).expect("it is in range")
    }

    fn mode(&mut self, exclusive: f64) -> Mode {
        if self.chance(exclusive) {
            return Mode::EXCLUSIVE;
        }
        match self.random.u32(..6) {
            0..3 => Mode::SHARED,
            3..5 => Mode::limit(2).expect("it is in range"),
            _ => Mode::limit(3).expect("it is in range"),
        }
    }

    fn wait(&mut self) -> Wait {
        let mix = self.mix;
        let time = self.time(&mix.wait_ms);
        let roll = self.random.f64();
        if roll < mix.block {
            let until = (!self.chance(mix.endless)).then_some(self.now.boot.after(time));
            Wait::Block(self.client, until)
        } else if roll < mix.block + mix.queue {
            Wait::Queue { keep: time }
        } else {
            Wait::No
        }
    }

    fn time(&mut self, range_ms: &RangeInclusive<u64>) -> Millis {
        let range_ms = if self.chance(self.mix.long_time) { 1..=10_000 } else { range_ms.clone() };
        Millis::new(self.random.u64(range_ms))
    }

    fn chance(&mut self, probability: f64) -> bool {
        self.random.f64() < probability
    }
}
