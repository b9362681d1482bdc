//! The settings with which a server cannot keep the promise of confirmed grants. Such a server grants
//! nothing as a master, and confirms nothing as a replica.

/// Why a server cannot keep the promise of confirmed grants.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Threat {
    /// The value of `redislock_one_holder`.
    pub verdict: &'static str,
    /// The step with which an operator ends the threat.
    pub cure: &'static str,
}
