//! The file `redislock-PORT.leases` in the server's directory. The engine decides its content.

use crate::directory;
use crate::server::global::Global;
use crate::server::mapping::{self, Mapping};
use redis_lock_core::{BootTime, Disk, Engine, LeaseFile};
use rustix::fs::{FlockOperation, fcntl_lock};
use rustix::io::Errno;
use std::fs::{self, File};
use std::io::{self, ErrorKind, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// The file that gets the engine's changes.
static OPEN: Global<Option<Open>> = Global::new(None);
/// Why the latest store has failed, until [`check`] reports it.
static FAILURE: Global<Option<io::Error>> = Global::new(None);

struct Open {
    name: String,
    file: File,
    /// `None` while the file is empty.
    mapping: Option<Mapping>,
}

impl Disk for Open {
    /// Writes the zeros, which reserves their space on most disks.
    fn grow(&mut self, bytes: usize) -> io::Result<()> {
        static ZEROS: [u8; 1 << 16] = [0; _];
        // Growth would hide that the file has been cut short.
        self.check_size(self.file.metadata()?.len())?;
        for offset in (self.bytes()..bytes).step_by(ZEROS.len()) {
            self.file.write_all_at(&ZEROS[..ZEROS.len().min(bytes - offset)], offset as u64)?;
        }
        self.mapping = Some(Mapping::new(&self.file, bytes)?);
        Ok(())
    }

    #[inline]
    fn write(&mut self, first: usize, words: &[u64]) -> io::Result<()> {
        self.mapping.as_ref().ok_or(ErrorKind::UnexpectedEof)?.store(first, words)
    }

    fn sync(&mut self) -> io::Result<()> {
        self.file.sync_data()
    }
}

impl Open {
    fn bytes(&self) -> usize {
        self.mapping.as_ref().map_or(0, Mapping::bytes)
    }

    fn check_size(&self, size: u64) -> io::Result<()> {
        match size == self.bytes() as u64 {
            true => Ok(()),
            false => Err(io::Error::other("another program has changed its size")),
        }
    }
}

/// The content of the file at the start.
pub enum Content {
    Nothing,
    Damaged,
    Whole(LeaseFile),
}

/// Reads the file, unless another server uses it.
pub fn read(name: &str, now: BootTime) -> io::Result<Content> {
    let Some(mut file) = open_unused(name)? else { return Ok(Content::Nothing) };
    let mut bytes = Vec::new();
    file.read_to_end(&mut bytes)?;
    Ok(LeaseFile::decode(&bytes, identity(&file), now).map_or(Content::Damaged, Content::Whole))
}

/// Opens the file if it exists, and fails if another server uses it.
fn open_unused(name: &str) -> io::Result<Option<File>> {
    let file = match directory::open(name) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
        file => file?,
    };
    lock(&file, FlockOperation::NonBlockingLockShared)?;
    Ok(Some(file))
}

/// A child process does not inherit this kind of lock, so it cannot delay the next start.
fn lock(file: &File, kind: FlockOperation) -> io::Result<()> {
    match fcntl_lock(file, kind) {
        Err(Errno::AGAIN | Errno::ACCESS) => {
            let text = "another server with the same port number uses this directory";
            Err(io::Error::new(ErrorKind::ResourceBusy, text))
        }
        // Some file systems have no locks.
        _ => Ok(()),
    }
}

/// Returns a number that stays the same as long as the file has the same page cache and clock.
fn identity(file: &File) -> Option<u64> {
    let mut text = fs::read("/proc/sys/kernel/random/boot_id").ok()?;
    text.extend(fs::read("/proc/self/timens_offsets").unwrap_or_default());
    Some(xxh3_64_with_seed(&text, file.metadata().ok()?.ino()))
}

/// Replaces the file. `fill` gets the identity of the new file, and must let the engine store it.
/// After a crash, the file has either its old or its new content.
pub fn replace(name: &str, fill: impl FnOnce(Option<u64>)) -> io::Result<()> {
    let new = format!("{name}.new");
    let file = directory::open_or_create(&new)?;
    // The lock moves to `name` with the file, so of two servers, one fails here or just below.
    lock(&file, FlockOperation::NonBlockingLockExclusive)?;
    let publish = || {
        open_unused(name)?;
        file.set_len(0)?;
        let identity = identity(&file);
        OPEN.with(|open| *open = Some(Open { name: name.to_owned(), file, mapping: None }));
        fill(identity);
        take_failure()?;
        directory::rename(&new, name)?;
        directory::sync()
    };
    publish().inspect_err(|_| {
        // A full disk needs the space.
        let _ = directory::remove(&new);
        close();
    })
}

/// Stores the changes of the engine's latest step. Returns false if that has failed.
#[inline]
pub fn store(engine: &mut Engine, now: BootTime) -> bool {
    // The changes of a debugged script must not reach the server's file.
    if mapping::is_child() {
        return true;
    }
    let result = OPEN.with(|open| engine.store(now, open.as_mut().ok_or(ErrorKind::NotFound)?));
    result.map_err(fail).is_ok()
}

#[cold]
fn fail(error: io::Error) {
    FAILURE.with(|failure| *failure = Some(error));
    if let Some(Open { name, .. }) = OPEN.with(Option::take) {
        mark_failure(&name);
    }
}

/// Creates an empty file if there is none, so that the next start does not look like the first.
/// An empty file needs no free space.
pub fn make_sure_of_name(name: &str) {
    // The server has logged the first error already.
    let _ = directory::open_or_create(name);
}

/// Tells the next start that the file lacks changes. On most disks, this needs no free space.
pub fn mark_failure(name: &str) {
    // The server has logged the first error already.
    let _ = directory::open_to_change(name).and_then(|file| {
        lock(&file, FlockOperation::NonBlockingLockExclusive)?;
        file.write_all_at(&[1], LeaseFile::FAILURE_BYTE as u64)
    });
}

fn take_failure() -> io::Result<()> {
    FAILURE.with(Option::take).map_or(Ok(()), Err)
}

/// Fails if a store has failed, or if the next start would not find the open file.
pub fn check(name: &str) -> io::Result<()> {
    take_failure()?;
    OPEN.with(|open| {
        let Some(open) = open else { return Ok(()) };
        let (named, own) = (directory::status(name)?, open.file.metadata()?);
        if named.st_ino != own.ino() {
            return Err(io::Error::other("another program has replaced it"));
        }
        open.check_size(own.len())
    })
}

pub fn close() {
    OPEN.with(|open| *open = None);
}

/// Removes the file, unless another server uses it.
pub fn remove(name: &str) -> io::Result<()> {
    close();
    match open_unused(name) {
        Ok(None) => Ok(()),
        Err(error) if error.kind() == ErrorKind::ResourceBusy => Ok(()),
        _ => directory::remove(name).and_then(|()| directory::sync()),
    }
}
