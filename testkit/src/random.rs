//! Reproducible random numbers.

/// Returns the environment variable `SEED`, or else a fixed seed. `make test-release` gets fresh
/// seeds by setting `SEED_OFFSET`.
pub fn seed() -> u64 {
    number("SEED").unwrap_or_else(|| 1 + number("SEED_OFFSET").unwrap_or(0))
}

/// Returns a random number generator, and prints its seed. To repeat a run, set the environment
/// variable `SEED` to the printed seed.
pub fn random() -> fastrand::Rng {
    let seed = seed();
    println!("repeat this run with SEED={seed}");
    fastrand::Rng::with_seed(seed)
}

fn number(variable: &str) -> Option<u64> {
    let text = std::env::var(variable).ok().filter(|text| !text.is_empty())?;
    Some(text.parse().unwrap_or_else(|_| panic!("{variable}={text} is not a number")))
}
