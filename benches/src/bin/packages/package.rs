//! The packages, and the locks that they replace.

pub struct Package {
    pub name: &'static str,
    pub peer: &'static str,
    pub language: &'static str,
    pub worker: &'static str,
    /// The length of the warm-up for turns, in rounds.
    pub warm_up: f64,
    /// A crowd leaves a compiler little CPU time, and redis-py opens its connections slowly.
    pub crowd_warm_up_seconds: u32,
}

pub const PACKAGES: [Package; 6] = [
    Package {
        name: "Python",
        peer: "redis-py",
        language: "python",
        worker: "python",
        warm_up: 0.3,
        crowd_warm_up_seconds: 2,
    },
    Package {
        name: "asyncio",
        peer: "redis-py",
        language: "python",
        worker: "asyncio",
        warm_up: 0.3,
        crowd_warm_up_seconds: 2,
    },
    Package {
        name: "TypeScript",
        peer: "redlock 5",
        language: "node",
        worker: "node",
        warm_up: 2.0,
        crowd_warm_up_seconds: 4,
    },
    Package {
        name: "Java",
        peer: "Redisson 4.8 `RLock`",
        language: "java",
        worker: "java",
        warm_up: 8.0,
        crowd_warm_up_seconds: 25,
    },
    Package {
        name: "Go",
        peer: "bsm/redislock 0.10",
        language: "go",
        worker: "go",
        warm_up: 0.3,
        crowd_warm_up_seconds: 1,
    },
    Package {
        name: "Rust",
        peer: "rslock 0.10",
        language: "rust",
        worker: "rust",
        warm_up: 0.3,
        crowd_warm_up_seconds: 1,
    },
];
