//! The owner of a lock.

use redis::{RedisWrite, ToRedisArgs, ToSingleRedisArg};
use std::fmt;
use std::path::Path;
use std::sync::{Arc, LazyLock};

#[cfg(unix)]
static HOST: LazyLock<String> =
    LazyLock::new(|| rustix::system::uname().nodename().to_string_lossy().into_owned());

#[cfg(windows)]
static HOST: LazyLock<String> = LazyLock::new(|| std::env::var("COMPUTERNAME").unwrap_or_default());

static PROGRAM: LazyLock<String> = LazyLock::new(|| {
    let program = std::env::args_os().next().unwrap_or_default();
    Path::new(&program).file_name().unwrap_or_default().to_string_lossy().into_owned()
});

/// The name of one unit of work, such as `web-3:4711:booking:7c1e09ab5d20f3e8`. `LOCK.INFO` shows
/// the owner, so that you can find out who holds a lock.
///
/// ```
/// let owner = redis_lock_client::Owner::new("booking");
/// assert!(owner.as_str().contains(":booking:"));
/// ```
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Owner(Arc<str>);

impl Owner {
    /// Creates a unique owner from the host name, the process ID, `name` and a random number.
    ///
    /// # Panics
    ///
    /// Panics if the operating system provides no random numbers.
    pub fn new(name: &str) -> Self {
        let random = getrandom::u64().expect("the operating system provides random numbers");
        Self(format!("{}:{}:{name}:{random:016x}", *HOST, std::process::id()).into())
    }

    /// Returns the owner as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }
}

/// Creates an owner with the name of the program.
impl Default for Owner {
    fn default() -> Self {
        Self::new(&PROGRAM)
    }
}

impl fmt::Display for Owner {
    fn fmt(&self, to: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(to)
    }
}

impl ToRedisArgs for Owner {
    fn write_redis_args<W: ?Sized + RedisWrite>(&self, out: &mut W) {
        self.as_str().write_redis_args(out);
    }
}

impl ToSingleRedisArg for Owner {}
