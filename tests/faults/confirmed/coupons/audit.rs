//! Compares what the clients of a campaign were told with the data at its end.

use std::collections::BTreeSet;
use std::ops::AddAssign;

/// The stock at the start. No trial sells out.
pub const STOCK: u64 = 1_000_000;

/// A coupon that a user has been told of. The coupons are numbered from [`STOCK`] downwards.
pub struct Promise {
    pub user: String,
    pub coupon: u64,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Damage {
    /// The users who were told of a coupon, and are not among the winners.
    pub lost: u64,
    /// The coupons that were promised a second time, and the winners who are listed a second time.
    pub twice: u64,
    /// The difference between the fall of the stock and the number of winners.
    pub torn: u64,
}

impl Damage {
    pub fn of(promises: &[Promise], stock: u64, winners: &[String]) -> Self {
        let listed = BTreeSet::from_iter(winners);
        let coupons = BTreeSet::from_iter(promises.iter().map(|it| it.coupon));
        Self {
            lost: promises.iter().filter(|it| !listed.contains(&it.user)).count() as u64,
            twice: (promises.len() - coupons.len() + winners.len() - listed.len()) as u64,
            torn: (STOCK - stock).abs_diff(winners.len() as u64),
        }
    }
}

impl AddAssign for Damage {
    fn add_assign(&mut self, other: Self) {
        self.lost += other.lost;
        self.twice += other.twice;
        self.torn += other.torn;
    }
}

#[test]
fn the_audit_finds_each_kind_of_damage() {
    let damage = |promises: &[(&str, u64)], sold: u64, winners: &[&str]| {
        let promise =
            |(user, turn): &(&str, u64)| Promise { user: user.to_string(), coupon: STOCK - turn };
        let winners = Vec::from_iter(winners.iter().map(ToString::to_string));
        Damage::of(&Vec::from_iter(promises.iter().map(promise)), STOCK - sold, &winners)
    };
    let none = Damage::default();
    assert_eq!(damage(&[("ann", 0)], 2, &["ann", "ben"]), none, "ben has only lost his reply");
    assert_eq!(damage(&[("ann", 0)], 0, &[]), Damage { lost: 1, ..none });
    assert_eq!(damage(&[("ann", 0), ("ben", 0)], 2, &["ann", "ben"]), Damage { twice: 1, ..none });
    assert_eq!(damage(&[("ann", 0)], 2, &["ann", "ann"]), Damage { twice: 1, ..none });
    assert_eq!(damage(&[], 1, &[]), Damage { torn: 1, ..none });
}
