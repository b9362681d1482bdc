//! Loads the module in `neighbour.c`.

use crate::support::compile;
use crate::support::config::loadable;
use std::sync::LazyLock;

/// Returns the line of redis.conf that loads the neighbour.
pub fn neighbour() -> &'static str {
    static LINE: LazyLock<String> = LazyLock::new(|| {
        let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR")).expect("a directory");
        let module = compile("tests/server/guard/neighbour.c", &directory.keep());
        format!("loadmodule {}", loadable(&module).display())
    });
    &LINE
}

/// Returns the settings of a server with the neighbour. Each blocked write takes several turns of
/// the event loop, which I/O threads make slow on a busy machine. `blocked.rs` keeps the I/O
/// threads.
pub fn beside() -> [&'static str; 2] {
    [neighbour(), "io-threads 1"]
}
