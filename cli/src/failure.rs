//! Why the program ends early. The exit codes are those of `sysexits.h`.

use redis_lock_client::{Error, ErrorKind};
use std::io;

pub const FAILED: u8 = 1;
pub const USAGE: u8 = 64;
pub const NO_SERVER: u8 = 69;
pub const SYSTEM: u8 = 71;
pub const LOST: u8 = 76;

#[derive(Clone)]
pub struct Failure {
    pub code: u8,
    pub message: String,
}

pub type Result<T = ()> = std::result::Result<T, Failure>;

impl Failure {
    pub fn new(code: u8, message: impl ToString) -> Self {
        Self { code, message: message.to_string() }
    }

    pub fn usage(message: impl ToString) -> Self {
        Self::new(USAGE, message)
    }

    /// Adds a consequence or a cure to the message.
    pub fn and(self, more: &str) -> Self {
        Self::new(self.code, format!("{}; {more}", self.message))
    }
}

impl From<Error> for Failure {
    fn from(error: Error) -> Self {
        match error.kind() {
            ErrorKind::InvalidInput => Self::usage(error),
            ErrorKind::Lost => Self::new(LOST, error),
            ErrorKind::Unavailable => {
                Self::new(NO_SERVER, format!("no server is available: {error}"))
            }
            // The package's own advice speaks of unit tests.
            ErrorKind::ModuleNotLoaded => {
                let server = error.server().unwrap_or_default();
                let advice = "add `loadmodule /path/to/libredis_lock.so` to its redis.conf";
                let text = format!("{server}: this server has not loaded redis-lock; {advice}");
                Self::new(NO_SERVER, text)
            }
            _ => Self::new(NO_SERVER, error),
        }
    }
}

impl From<io::Error> for Failure {
    fn from(error: io::Error) -> Self {
        // A reader such as `head` has seen enough.
        Self::new(if error.kind() == io::ErrorKind::BrokenPipe { 0 } else { SYSTEM }, error)
    }
}

impl From<nix::Error> for Failure {
    fn from(error: nix::Error) -> Self {
        Self::new(SYSTEM, error)
    }
}
