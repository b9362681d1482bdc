//! Fencing tokens: numbers that increase with every grant of the same key.
//!
//! The upper bits of a token are the timestamp of the grant, in units of 1/512 ms since the start
//! of 2024. The lowest three bits are a generation number, which changes with each promotion.
//! Therefore, an old master and its successor never issue the same token.

use crate::containers::bytes::hash;
use crate::time::{Millis, WallTime};
use std::num::NonZeroU64;

/// A fencing token. The largest token is 2^53 - 1, so that Lua and JavaScript can represent all
/// tokens exactly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Token(NonZeroU64);

impl Token {
    pub(crate) const FIRST: Self = Self(NonZeroU64::MIN);
    /// The largest token.
    pub const MAX: u64 = (1 << 53) - 1;

    /// Returns the token with this number, or `None` if the number is out of range.
    pub const fn new(number: u64) -> Option<Self> {
        match NonZeroU64::new(number) {
            Some(number) if number.get() <= Self::MAX => Some(Self(number)),
            _ => None,
        }
    }

    /// Returns the number that clients see.
    pub const fn get(self) -> u64 {
        self.0.get()
    }

    /// Returns the timestamp of the token, which can be later than the grant, for example after
    /// RAISE.
    pub const fn issued_at(self) -> WallTime {
        WallTime::from_unix_ms(EPOCH_MS + self.get() / (STEPS_PER_MS * GENERATIONS))
    }

    const fn step(self) -> u64 {
        self.get() / GENERATIONS
    }
}

/// 2024-01-01 00:00 UTC.
const EPOCH_MS: u64 = 1_704_067_200_000;
const STEPS_PER_MS: u64 = 512;
const GENERATIONS: u64 = 8;
/// The number of buckets that keys are hashed to. A token with a timestamp in the future affects
/// only later tokens of keys in the same bucket.
const BUCKETS: usize = 1_024;
/// With RAISE, LOCK.EXTEND accepts tokens up to one hour ahead of the clock.
const MAX_RAISE: Millis = Millis::new(3_600_000);
/// With RAISE, LOCK.ACQUIRE ignores tokens that are more than ten seconds ahead of the clock.
const MAX_PROPOSAL: Millis = Millis::new(10_000);
/// How far the timestamp of a token in RESTORE can be ahead of the clock. RAISE, restarts and wrong
/// clocks of other servers can put the timestamp of a valid token hours ahead of the clock.
const MAX_RESTORED: Millis = Millis::new(24 * 3_600_000);

/// The data about fencing tokens that an RDB file contains.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct StoredTokens {
    /// The largest token that the server has seen, or zero.
    pub largest: u64,
    /// The generation number in the tokens that the server issues.
    pub generation: u8,
}

/// Issues the fencing tokens of a server.
#[derive(Debug)]
pub struct Tokens {
    /// For each hash bucket of keys, the timestamp of the largest token.
    last: Box<[u64; BUCKETS]>,
    /// The timestamp that every new token must exceed.
    floor: u64,
    largest: u64,
    generation: u8,
}

impl Default for Tokens {
    fn default() -> Self {
        Self { last: Box::new([0; BUCKETS]), floor: 0, largest: 0, generation: 0 }
    }
}

/// Returns the time since the start of 2024 in units of 1/512 ms.
fn steps(clock: WallTime) -> u64 {
    let ns = clock.as_unix_ns().saturating_sub(EPOCH_MS * 1_000_000);
    // One unit of 1/512 ms is 1,953.125 ns, or 15,625 / 8 ns.
    ns.saturating_mul(8) / 15_625
}

fn bucket(key: &[u8]) -> usize {
    (hash(key) >> (u32::BITS - BUCKETS.ilog2())) as usize
}

impl Tokens {
    /// Issues one token for all `keys`. The new token is larger than every earlier token of `keys`,
    /// and at least as large as `proposal`.
    ///
    /// Returns `None` if no tokens are left, which will happen in 2093.
    pub fn issue<'a>(
        &mut self,
        keys: impl Iterator<Item = &'a [u8]> + Clone,
        clock: WallTime,
        proposal: Option<Token>,
    ) -> Option<Token> {
        let mut last = steps(clock).max(self.floor);
        // Read the buckets only if a known token has a later timestamp, because each read usually
        // causes a CPU cache miss.
        if last < self.largest / GENERATIONS {
            last = keys.clone().map(|key| self.last[bucket(key)]).fold(last, u64::max);
        }
        let own = Token::new((last + 1) * GENERATIONS + u64::from(self.generation))?;
        let token = proposal.map_or(own, |token| token.max(own));
        keys.for_each(|key| self.last[bucket(key)] = token.step());
        self.largest = self.largest.max(token.get());
        Some(token)
    }

    /// Records a token of `key` that was issued by another server or raised by a client.
    pub fn observe(&mut self, key: &[u8], token: Token) {
        let last = &mut self.last[bucket(key)];
        *last = (*last).max(token.step());
        self.largest = self.largest.max(token.get());
    }

    /// Makes all new tokens larger than the largest token of another data set.
    pub fn pass(&mut self, token: u64) {
        self.largest = self.largest.max(token.min(Token::MAX));
        self.floor = self.floor.max(token.min(Token::MAX) / GENERATIONS);
    }

    /// Returns the largest token that LOCK.EXTEND can set at the time `clock`.
    pub fn max_raise(clock: WallTime) -> Token {
        let number = (steps(clock) + MAX_RAISE.get() * STEPS_PER_MS) * GENERATIONS;
        Token::new(number.clamp(1, Token::MAX)).unwrap_or(Token::FIRST)
    }

    /// Returns whether the timestamp of a token is at most ten seconds ahead of the clock.
    /// LOCK.ACQUIRE ignores the option RAISE if the proposed token is further ahead.
    pub fn is_near(token: Token, clock: WallTime) -> bool {
        token.step() <= steps(clock) + MAX_PROPOSAL.get() * STEPS_PER_MS
    }

    /// Returns whether RESTORE may add a lock with this token. A token close to the maximum would
    /// leave no larger tokens for later grants.
    pub fn is_restorable(token: Token, clock: WallTime) -> bool {
        token.step() <= steps(clock) + MAX_RESTORED.get() * STEPS_PER_MS
    }

    /// Makes the timestamp of the next token at least `jump` ahead of the clock, because the server
    /// may not know all earlier tokens. If the largest known token is already that far ahead, the
    /// new timestamps begin at least `jump` after that token.
    pub fn jump(&mut self, clock: WallTime, jump: Millis) {
        let jump = jump.get() * STEPS_PER_MS;
        let floor = steps(clock) + jump;
        let known = self.largest / GENERATIONS;
        // A server that crashes repeatedly can lose its latest grants each time, so its largest
        // known token can stay the same. To exceed the lost tokens, the timestamp of the first new
        // token increases by one second per hour. Tokens can still decrease if the largest known
        // timestamp is within seconds of the clock, or more than two hours ahead of it.
        self.floor = self.floor.max(match known.checked_sub(floor) {
            None => floor,
            Some(ahead) => known + jump + (2_000 * STEPS_PER_MS).saturating_sub(ahead / 3_600),
        });
    }

    /// Returns the generation number, which is part of each token that this server issues.
    pub fn generation(&self) -> u8 {
        self.generation
    }

    /// Sets the generation number of new tokens to `generation` modulo 8.
    pub fn set_generation(&mut self, generation: u8) {
        self.generation = generation % GENERATIONS as u8;
    }

    /// Returns the [`StoredTokens`] for an RDB file.
    pub fn stored(&self) -> StoredTokens {
        StoredTokens { largest: self.largest, generation: self.generation }
    }

    /// Applies the [`StoredTokens`] of an RDB file.
    pub fn load(&mut self, stored: StoredTokens) {
        self.largest = self.largest.max(stored.largest.min(Token::MAX));
        self.set_generation(stored.generation);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeMap;

    /// The server crashes every second and loses all its grants, so it knows the same largest token
    /// at every start. At the first start, the timestamp of this token is two hours ahead of the
    /// clock.
    #[test]
    fn tokens_rise_even_if_each_start_loses_the_previous_grants() {
        let at = |s: u64| WallTime::from_unix_ms(EPOCH_MS + s * 1_000);
        let ahead = Token::new((steps(at(7_200)) + 1) * GENERATIONS).expect("in range");
        let mut last = None;
        for second in 0..7_190 {
            let mut tokens = Tokens::default();
            tokens.observe(b"other", ahead);
            tokens.jump(at(second), Millis::new(2_000));
            for _ in 0..100 {
                let token = tokens.issue([&b"k"[..]].into_iter(), at(second), None);
                assert!(token > last.max(Some(ahead)), "{second} s");
                last = token;
            }
        }
    }

    #[test]
    fn numbered_keys_are_spread_over_the_buckets() {
        for name in ["", "seat:", "order-000000", "user:profile:lock:"] {
            let mut sizes = BTreeMap::new();
            for number in 100_000..100_000 + 4 * BUCKETS {
                *sizes.entry(bucket(format!("{name}{number}").as_bytes())).or_insert(0) += 1;
            }
            let largest = sizes.values().max();
            assert!(largest.is_some_and(|&largest| largest < 20), "{name}: {largest:?} of 4");
        }
    }
}
