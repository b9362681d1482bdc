//! The file `redislock.complete` in the server's directory, which tells the next start that the
//! server has exited cleanly.
//!
//! With `redislock.quarantine` alone, the file contains the largest token as text. With
//! `redislock.confirm-grants`, it contains a [`Memory`], and the word `running` while the server runs.

use crate::server::api::{Level, log};
use redis_lock_core::{MAX_MEMORY, Memory};
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};

/// Every version removes or replaces this file at its start. So a file of an earlier run is never
/// trusted, even after a downgrade and an upgrade.
const NAME: &str = "redislock.complete";

/// What a server has found at its start.
#[derive(Default)]
pub struct Found {
    /// Whether the directory had no file, and now has one.
    pub is_new: bool,
    /// Whether the run before had confirmed grants.
    pub was_marked: bool,
    /// The largest token, if the server's own files were complete.
    pub token: Option<u64>,
    pub memory: Option<Memory>,
}

/// Reads the file, then replaces it if `is_marked`, or else removes it. A file that stays might come
/// from an earlier shutdown, so it does not count.
pub fn take(is_marked: bool) -> Found {
    let mut bytes = Vec::new();
    let read =
        File::open(NAME).and_then(|file| file.take(MAX_MEMORY as u64).read_to_end(&mut bytes));
    let is_changed = match is_marked {
        true => mark_running(),
        false => fs::remove_file(NAME).and_then(|()| sync_directory()).is_ok(),
    };
    if !is_changed {
        if !bytes.is_empty() {
            empty();
        }
        return Found::default();
    }
    let memory = Memory::decode(&bytes);
    let text = || str::from_utf8(&bytes).ok()?.trim().parse::<u64>().ok();
    let token = memory.as_ref().map_or_else(text, |memory| memory.complete);
    let was_marked = read.is_ok() && text().is_none();
    let is_new = read.is_err_and(|error| error.kind() == ErrorKind::NotFound);
    Found { is_new, was_marked, token, memory }
}

/// Makes the next start see that this server is not new. Returns whether that has worked.
pub fn mark_running() -> bool {
    write(b"running\n")
}

/// Makes a file worthless that can be neither replaced nor removed. This works on a full disk.
fn empty() {
    if let Err(error) = File::create(NAME).and_then(|file| file.sync_all()) {
        let text = format!("cannot change {NAME}: {error}. Delete it before the next start");
        log(Level::Warning, &text);
    }
}

/// Writes the file at a clean shutdown, if there is anything to tell.
pub fn leave(token: Option<u64>, memory: Option<Memory>) {
    let bytes = memory.map(|memory| Memory { complete: token, ..memory }.encode());
    if let Some(bytes) = bytes.or(token.map(|token| token.to_string().into_bytes())) {
        write(&bytes);
    }
}

/// After a crash, the file has either its old content or the new one.
fn write(bytes: &[u8]) -> bool {
    let new = format!("{NAME}.new");
    let result = fs::write(&new, bytes)
        .and_then(|()| File::open(&new)?.sync_all())
        .and_then(|()| fs::rename(&new, NAME))
        .and_then(|()| sync_directory());
    if let Err(error) = &result {
        log(
            Level::Warning,
            &format!("cannot write {NAME}, so each start counts as a crash: {error}"),
        );
    }
    result.is_ok()
}

/// Without this, a removed or replaced file could reappear after a power failure.
fn sync_directory() -> io::Result<()> {
    File::open(".")?.sync_all()
}
