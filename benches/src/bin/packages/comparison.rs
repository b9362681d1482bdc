//! The medians of alternating rounds.

use redis_lock_bench::median;

/// One figure of a round.
pub type Figure<Round> = fn(&Round) -> f64;

/// The rounds of each team: ours, then the peer's, then those of bare `BLOCK`.
pub struct Comparison<Round>(pub Vec<Vec<Round>>);

pub const OURS: usize = 0;
pub const PEER: usize = 1;
pub const BLOCK: usize = 2;

impl<Round> Comparison<Round> {
    pub fn median(&self, team: usize, figure: Figure<Round>) -> f64 {
        median(self.0[team].iter().map(figure))
    }

    /// Returns our figure divided by that of another team.
    pub fn ratio(&self, team: usize, figure: Figure<Round>) -> f64 {
        let rounds = self.0[OURS].iter().zip(&self.0[team]);
        median(rounds.map(|(ours, other)| figure(ours) / figure(other)))
    }

    /// Returns our figure minus that of another team.
    pub fn gap(&self, team: usize, figure: Figure<Round>) -> f64 {
        let rounds = self.0[OURS].iter().zip(&self.0[team]);
        median(rounds.map(|(ours, other)| figure(ours) - figure(other)))
    }

    /// Returns a cell with our figure and the peer's.
    pub fn both(&self, digits: usize, figure: Figure<Round>) -> String {
        format!("{:.digits$} / {:.digits$}", self.median(OURS, figure), self.median(PEER, figure))
    }
}
