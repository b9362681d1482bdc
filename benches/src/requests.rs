//! The requests for a lock: plain, as the packages send them, and without the module. In the
//! templates, `#` is the number of the key, and `@` is the reply of the request that took the lock.

use crate::{Connection, OWNER};

/// The channel of `NOTIFY`, as a package names it. A process has one channel for all its locks.
pub const CHANNEL: &str = "web-3:4711:grants:7c1e09ab52d4f6a8+next";

/// The words that follow the owner or the ttl in the requests for a lock.
#[derive(Clone, Copy, PartialEq)]
pub enum Form {
    /// No options.
    Plain,
    /// The options of the packages.
    Packages,
}

impl Form {
    /// Returns the template of LOCK.ACQUIRE.
    pub fn acquire(self, ttl_ms: u128) -> String {
        let plain = format!("LOCK.ACQUIRE lock:# {OWNER} {ttl_ms}");
        match self {
            Self::Plain => plain,
            Self::Packages => format!("{plain} QUEUE 5000 NOTIFY {CHANNEL}"),
        }
    }

    /// Returns the template of LOCK.EXTEND.
    pub fn extend(self, ttl_ms: u128) -> String {
        let plain = format!("LOCK.EXTEND lock:# {OWNER} {ttl_ms}");
        match self {
            Self::Plain => plain,
            Self::Packages => format!("{plain} TOKEN @ NOTIFY {CHANNEL}"),
        }
    }

    /// Returns the template of LOCK.RELEASE.
    pub fn release(self) -> String {
        let plain = format!("LOCK.RELEASE lock:# {OWNER}");
        match self {
            Self::Plain => plain,
            Self::Packages => format!("{plain} TOKEN @"),
        }
    }
}

/// The template of a write under a lock.
pub const GUARDED_SET: &str = "LOCK.GUARD lock:# @ SET data value";

/// The same write without a lock.
pub const UNGUARDED_SET: &str = "SET data value";

/// Returns the template of `SET NX PX`.
pub fn set_nx(ttl_ms: u128) -> String {
    format!("SET lock:# {OWNER} NX PX {ttl_ms}")
}

/// Returns the template that extends the TTL of a string only for its owner. It works on the servers
/// that have a [`native_release`].
pub fn native_extend(ttl_ms: u128) -> String {
    format!("SET lock:# {OWNER} IFEQ {OWNER} PX {ttl_ms}")
}

/// Returns the template of the server's own command that deletes a string only for its owner.
/// Redis has one since 8.4, and Valkey since 9.
pub fn native_release(connection: &mut Connection) -> Option<String> {
    let templates = [format!("DELEX lock:# IFEQ {OWNER}"), format!("DELIFEQ lock:# {OWNER}")];
    templates.into_iter().find(|template| {
        let harmless = template.replace("lock:#", "missing");
        connection.call(&harmless.split(' ').collect::<Vec<_>>()).is_ok()
    })
}
