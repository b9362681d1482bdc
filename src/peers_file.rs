//! The file `redislock-PORT.peers` in the server's directory. The engine decides its content.
//!
//! It is not a part of the lease file, because a replica needs it too.

use crate::directory;
use crate::server::api::{Level, log};
use crate::server::global::Global;
use redis_lock_core::Peers;
use std::io::{self, ErrorKind, Read};

/// No group has so many replicas that its file would be larger.
const MAX_BYTES: u64 = 1 << 20;

struct Stored {
    name: String,
    /// `None` if the file is damaged, or if the latest write has failed.
    content: Option<Peers>,
    has_failed: bool,
}

/// `None` until the server has read the file.
static STORED: Global<Option<Stored>> = Global::new(None);

/// Reads the file of the previous run.
pub fn read(name: String) -> Peers {
    let mut bytes = Vec::new();
    let result = directory::open(&name).and_then(|it| it.take(MAX_BYTES).read_to_end(&mut bytes));
    let content = match result {
        Err(error) if error.kind() == ErrorKind::NotFound => Some(Peers::default()),
        Err(_) => None,
        Ok(_) => Peers::decode(&bytes),
    };
    let peers = content.clone().unwrap_or_else(|| {
        log(Level::Warning, &format!("{name} is damaged, or is from a later release"));
        Peers::damaged()
    });
    STORED.with(|stored| *stored = Some(Stored { name, content, has_failed: false }));
    peers
}

/// Changes the file if it has another content. Returns whether the disk has `peers` now.
pub fn store(peers: Peers) -> bool {
    STORED.with(|stored| {
        let Some(Stored { name, content, has_failed }) = stored else { return false };
        if content.as_ref() == Some(&peers) {
            return true;
        }
        let result = write(name, &peers);
        if let (Err(error), false) = (&result, *has_failed) {
            let cost = "a restart would forget the sentinels";
            log(Level::Warning, &format!("cannot write {name}, so {cost}: {error}"));
        }
        *has_failed = result.is_err();
        *content = result.is_ok().then_some(peers);
        result.is_ok()
    })
}

fn write(name: &str, peers: &Peers) -> io::Result<()> {
    if *peers != Peers::default() {
        return directory::replace(name, &peers.encode());
    }
    match directory::remove(name) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        result => result.and_then(|()| directory::sync()),
    }
}
