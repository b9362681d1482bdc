//! Reproducible random numbers.

use std::str::FromStr;

/// Returns the environment variable `SEED`, or else a fixed seed. `make test-release` gets fresh
/// seeds by setting `SEED_OFFSET`.
pub fn seed() -> u64 {
    variable("SEED").unwrap_or_else(|| 1 + variable::<u64>("SEED_OFFSET").unwrap_or(0))
}

/// Returns a random number generator, and prints its seed. To repeat a run, set the environment
/// variable `SEED` to the printed seed.
pub fn random() -> fastrand::Rng {
    let seed = seed();
    println!("repeat this run with SEED={seed}");
    fastrand::Rng::with_seed(seed)
}

/// Returns the number in an environment variable, unless the variable is missing or empty.
pub fn variable<T: FromStr>(name: &str) -> Option<T> {
    let text = std::env::var(name).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{name}={text}: not a number")))
}
