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
        median(self.ratios(team, figure))
    }

    /// Returns a cell with that ratio, and with those of the lowest and the highest round.
    pub fn ratio_with_range(&self, team: usize, figure: Figure<Round>) -> String {
        let lowest = self.ratios(team, figure).fold(f64::INFINITY, f64::min);
        let highest = self.ratios(team, figure).fold(0.0, f64::max);
        format!("{:.2} ({lowest:.2} to {highest:.2})", self.ratio(team, figure))
    }

    fn ratios(&self, team: usize, figure: Figure<Round>) -> impl Iterator<Item = f64> {
        let rounds = self.0[OURS].iter().zip(&self.0[team]);
        rounds.map(move |(ours, other)| figure(ours) / figure(other))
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
