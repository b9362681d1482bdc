//! Which server has loaded the module.

use super::api::{Context, server};
use std::fmt::{self, Display, Formatter};
use std::sync::OnceLock;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Product {
    Redis,
    Valkey,
}

/// The major and minor versions that CI tests. `scripts/download` gets these servers, and the
/// workflow has the images of the newest ones.
const TESTED: [(Product, [u8; 2]); 11] = [
    (Product::Redis, [7, 0]),
    (Product::Redis, [7, 2]),
    (Product::Redis, [7, 4]),
    (Product::Redis, [8, 0]),
    (Product::Redis, [8, 6]),
    (Product::Redis, [8, 8]),
    (Product::Redis, [8, 12]),
    (Product::Valkey, [8, 1]),
    (Product::Valkey, [9, 0]),
    (Product::Valkey, [9, 1]),
    (Product::Valkey, [9, 2]),
];

#[derive(Clone, Copy, Debug)]
pub struct Version {
    pub product: Product,
    pub number: [u8; 3],
    /// Whether CI tests this minor version. On any other, propagation uses only the documented API.
    pub is_tested: bool,
}

static VERSION: OnceLock<Version> = OnceLock::new();

impl Version {
    pub fn new(product: Product, number: [u8; 3]) -> Self {
        let [major, minor, _] = number;
        Self { product, number, is_tested: TESTED.contains(&(product, [major, minor])) }
    }

    pub fn is_valkey(self) -> bool {
        self.product == Product::Valkey
    }

    /// Returns whether a start runs the AOF's transactions with the rights of the user `default`.
    pub fn loads_aof_as_default(self) -> bool {
        match (self.product, self.number) {
            (Product::Redis, number) => number < [8, 4, 4],
            (Product::Valkey, [8, 0, patch]) => patch < 11,
            (Product::Valkey, [8, 1, patch]) => patch < 10,
            (Product::Valkey, [9, 0, patch]) => patch < 6,
            (Product::Valkey, number) => number < [9, 1, 2],
        }
    }

    /// Returns whether this minor version is newer than all tested versions of its product.
    pub fn is_newer(self) -> bool {
        let [major, minor, _] = self.number;
        let mut tested = TESTED.iter().filter(|(product, _)| *product == self.product);
        tested.all(|(_, number)| *number < [major, minor])
    }
}

impl Display for Version {
    fn fmt(&self, f: &mut Formatter<'_>) -> fmt::Result {
        let [major, minor, patch] = self.number;
        write!(f, "{:?} {major}.{minor}.{patch}", self.product)
    }
}

impl Context<'_> {
    pub fn version(self) -> Version {
        *VERSION.get_or_init(|| {
            let is_valkey = self.server_info(c"server", c"valkey_version").is_some();
            let product = if is_valkey { Product::Valkey } else { Product::Redis };
            // SAFETY: `RedisModule_GetServerVersion` takes no pointers.
            let [_, number @ ..] = unsafe { server!(RedisModule_GetServerVersion)() }.to_be_bytes();
            Version::new(product, number)
        })
    }
}

/// Returns [`Version::is_tested`] to callers without a context. The module reads the version when
/// it loads.
pub fn is_tested() -> bool {
    VERSION.get().is_some_and(|version| version.is_tested)
}

/// Returns [`Version::is_newer`] to callers without a context.
pub fn is_newer() -> bool {
    VERSION.get().is_some_and(|version| version.is_newer())
}

#[cfg(test)]
mod tests {
    use super::Product::{Redis, Valkey};
    use super::Version;

    #[test]
    fn only_the_minor_versions_of_ci_count_as_tested() {
        for (product, number) in [(Redis, [7, 0, 15]), (Redis, [8, 8, 9]), (Valkey, [9, 1, 2])] {
            assert!(Version::new(product, number).is_tested, "{number:?}");
        }
        for (product, number) in [(Redis, [8, 10, 0]), (Redis, [9, 1, 0]), (Valkey, [9, 3, 0])] {
            assert!(!Version::new(product, number).is_tested, "{number:?}");
        }
    }

    #[test]
    fn only_a_minor_version_after_all_tested_ones_of_its_product_is_newer() {
        for (product, number) in [(Redis, [8, 14, 0]), (Redis, [9, 0, 0]), (Valkey, [9, 3, 0])] {
            assert!(Version::new(product, number).is_newer(), "{number:?}");
        }
        for (product, number) in [(Redis, [8, 4, 0]), (Redis, [8, 8, 9]), (Valkey, [8, 0, 9])] {
            assert!(!Version::new(product, number).is_newer(), "{number:?}");
        }
    }
}
