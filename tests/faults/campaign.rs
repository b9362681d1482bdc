//! A fault campaign injects random faults into servers while clients acquire locks. One seed
//! determines all random choices.
//!
//! | variable  | meaning |
//! |---|---|
//! | `SEED`    | another seed than the fixed one |
//! | `TRIALS`  | the number of trials |
//! | `MINUTES` | how long the campaign runs, instead of a number of trials |

use crate::history::Rule;
use crate::open_files::allow_open_files;
use crate::support::grant::{Grant, time};
use crate::support::random::{seed, variable};
use std::collections::BTreeMap;
use std::time::Duration;

/// The open files that the clients and proxies of all campaigns need together.
const MIN_OPEN_FILES: u64 = 4_096;

pub struct Campaign {
    name: String,
    seed: u64,
    pub random: fastrand::Rng,
    trials: u64,
    max_trials: u64,
    end: Option<Duration>,
    /// The injected faults, with their times.
    faults: Vec<(Duration, String)>,
}

impl Campaign {
    /// Starts a campaign. The environment variables `TRIALS` and `MINUTES` override the argument
    /// `trials`.
    pub fn start(trials: u64) -> Self {
        allow_open_files(MIN_OPEN_FILES);
        let seed = seed();
        let minutes = variable("MINUTES").filter(|_| variable::<u64>("TRIALS").is_none());
        Self {
            name: std::thread::current().name().unwrap_or_default().to_owned(),
            seed,
            random: fastrand::Rng::with_seed(seed),
            trials: 0,
            max_trials: variable("TRIALS").unwrap_or(if minutes.is_some() {
                u64::MAX
            } else {
                trials
            }),
            end: minutes.map(|minutes: f64| time() + Duration::from_secs_f64(minutes * 60.0)),
            faults: Vec::new(),
        }
    }

    /// Starts the next trial, or returns false if the campaign is over.
    pub fn next_trial(&mut self) -> bool {
        let is_over = self.trials == self.max_trials || self.end.is_some_and(|end| time() >= end);
        self.trials += u64::from(!is_over);
        !is_over
    }

    /// Returns the name of the test.
    pub fn name(&self) -> &str {
        &self.name
    }

    /// Returns the number of the current trial, starting at 1.
    pub fn trial(&self) -> u64 {
        self.trials
    }

    /// Chooses a random fault, and records it for the output of the test.
    pub fn choose<F: Copy + std::fmt::Debug>(&mut self, faults: &[F]) -> F {
        let fault = self.pick(faults);
        self.record(fault);
        fault
    }

    /// Returns a random item.
    pub fn pick<T: Copy>(&mut self, items: &[T]) -> T {
        items[self.random.usize(..items.len())]
    }

    /// Records a fault for the output of the test.
    pub fn record(&mut self, fault: impl std::fmt::Debug) {
        self.faults.push((time(), format!("{fault:?}")));
    }

    /// Returns a random duration of at most `max_ms` milliseconds.
    pub fn up_to(&mut self, max_ms: u64) -> Duration {
        Duration::from_micros(self.random.u64(..=max_ms * 1_000))
    }

    /// Prints a summary. Panics if the grants violate a rule in `promised`, or if there are fewer
    /// grants than trials.
    pub fn check(&self, grants: &[Grant], promised: &[Rule]) {
        let broken: Vec<_> = promised.iter().flat_map(|rule| rule.violations(grants)).collect();
        let mut counts = BTreeMap::new();
        for (_, fault) in &self.faults {
            let name = fault.split('(').next();
            *counts.entry(name.unwrap_or(fault)).or_insert(0) += 1;
        }
        let Self { name, trials, faults, .. } = self;
        let faults = faults.len();
        let granted = grants.len();
        println!("{name}: {trials} trials, {faults} faults {counts:?}, {granted} grants");
        for line in broken.iter().take(5) {
            println!("  {line}");
        }
        assert!(broken.is_empty(), "{} violations", broken.len());
        assert!(grants.len() as u64 >= self.trials, "too few grants to prove anything");
    }
}

impl Drop for Campaign {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let Self { name, seed, trials, faults, .. } = self;
            println!("The faults of {name}: {faults:?}");
            println!(
                "Repeat it with:  make test-faults CAMPAIGN={name} SEED={seed} TRIALS={trials}"
            );
        }
    }
}
