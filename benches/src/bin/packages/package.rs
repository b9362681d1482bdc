//! The packages, and the locks that they replace.

pub struct Package {
    pub name: &'static str,
    pub peer: &'static str,
    pub language: &'static str,
    pub worker: &'static str,
    /// The length of the warm-up, in rounds.
    pub warm_up: f64,
}

pub const PACKAGES: [Package; 6] = [
    Package {
        name: "Python",
        peer: "redis-py",
        language: "python",
        worker: "python",
        warm_up: 0.3,
    },
    Package {
        name: "asyncio",
        peer: "redis-py",
        language: "python",
        worker: "asyncio",
        warm_up: 0.3,
    },
    Package {
        name: "TypeScript",
        peer: "redlock 5",
        language: "node",
        worker: "node",
        warm_up: 2.0,
    },
    Package {
        name: "Java",
        peer: "Redisson 4.8 `RLock`",
        language: "java",
        worker: "java",
        warm_up: 8.0,
    },
    Package { name: "Go", peer: "bsm/redislock 0.10", language: "go", worker: "go", warm_up: 0.3 },
    Package { name: "Rust", peer: "rslock 0.10", language: "rust", worker: "rust", warm_up: 0.3 },
];
