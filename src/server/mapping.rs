//! A file in memory. A store reaches the page cache at once, so it outlasts the process.
//!
//! A store raises SIGBUS if the file was cut short, the disk fails, or a copy-on-write disk is full.
//! The handler then puts plain memory in place of the file, so that the server keeps running.

use std::ffi::{c_int, c_void};
use std::fs::File;
use std::io;
use std::os::fd::AsRawFd;
use std::ptr::{null, null_mut};
use std::sync::Once;
use std::sync::atomic::Ordering::{Relaxed, Release, SeqCst};
use std::sync::atomic::{AtomicBool, AtomicPtr, AtomicU64, AtomicUsize, compiler_fence};

// The signal handler can run on any thread, so it reads only atomics.
static START: AtomicPtr<c_void> = AtomicPtr::new(null_mut());
static BYTES: AtomicUsize = AtomicUsize::new(0);
static HAS_FAULT: AtomicBool = AtomicBool::new(false);
/// The server's handler of SIGBUS.
static PREVIOUS: AtomicPtr<libc::sigaction> = AtomicPtr::new(null_mut());
static IS_CHILD: AtomicBool = AtomicBool::new(false);

const ACCESS: c_int = libc::PROT_READ | libc::PROT_WRITE;

/// The handler knows only the newest mapping, so no older one may be used.
pub struct Mapping {
    start: *mut c_void,
    bytes: usize,
}

impl Mapping {
    pub fn new(file: &File, bytes: usize) -> io::Result<Self> {
        // SAFETY: the system chooses a free address.
        let start =
            unsafe { libc::mmap(null_mut(), bytes, ACCESS, libc::MAP_SHARED, file.as_raw_fd(), 0) };
        if start == libc::MAP_FAILED {
            return Err(io::Error::last_os_error());
        }
        START.store(start, Relaxed);
        BYTES.store(bytes, Relaxed);
        HAS_FAULT.store(false, Relaxed);
        catch_faults();
        watch_forks();
        Ok(Self { start, bytes })
    }

    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Stores little-endian words from the index `first` on, the last word first.
    #[inline]
    pub fn store(&self, first: usize, words: &[u64]) -> io::Result<()> {
        // SAFETY: the memory is aligned to a page, and stays mapped until `drop`.
        let all: &[AtomicU64] =
            unsafe { std::slice::from_raw_parts(self.start.cast(), self.bytes / 8) };
        for (place, word) in all[first..][..words.len()].iter().zip(words).rev() {
            place.store(word.to_le(), Release);
        }
        // The handler runs between the stores and the load.
        compiler_fence(SeqCst);
        if HAS_FAULT.load(Relaxed) { Err(fault()) } else { Ok(()) }
    }
}

#[cold]
fn fault() -> io::Error {
    io::Error::other("the file was cut short, or its disk is full or has failed")
}

impl Drop for Mapping {
    fn drop(&mut self) {
        let _ = START.compare_exchange(self.start, null_mut(), Relaxed, Relaxed);
        // SAFETY: `new` has mapped this range, and no reference to it is left.
        unsafe { libc::munmap(self.start, self.bytes) };
    }
}

/// Returns whether this process is a fork, which shares its mappings with the server.
pub fn is_child() -> bool {
    IS_CHILD.load(Relaxed)
}

fn watch_forks() {
    extern "C" fn in_child() {
        IS_CHILD.store(true, Relaxed);
    }
    static ONCE: Once = Once::new();
    // SAFETY: the handler only stores an atomic. A server never unloads a module with a data type.
    ONCE.call_once(|| _ = unsafe { libc::pthread_atfork(None, None, Some(in_child)) });
}

/// Installs the handler while there is a mapping. `CONFIG SET crash-log-enabled` replaces it.
pub fn catch_faults() {
    if START.load(Relaxed).is_null() {
        return;
    }
    // SAFETY: zeros are a valid `sigaction`, and the handler has the signature of SA_SIGINFO.
    unsafe {
        let mut new: libc::sigaction = std::mem::zeroed();
        let mut old = new;
        new.sa_sigaction = on_fault as *const () as usize;
        new.sa_flags = libc::SA_SIGINFO;
        libc::sigaction(libc::SIGBUS, null(), &mut old);
        if old.sa_sigaction != new.sa_sigaction {
            // The memory is never freed, because the handler may be reading it.
            PREVIOUS.store(Box::into_raw(Box::new(old)), SeqCst);
            libc::sigaction(libc::SIGBUS, &new, null_mut());
        }
    }
}

unsafe extern "C" fn on_fault(signal: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    let (start, bytes) = (START.load(Relaxed), BYTES.load(Relaxed));
    let flags = libc::MAP_FIXED | libc::MAP_PRIVATE | libc::MAP_ANONYMOUS;
    // SAFETY: the system passes a valid `info`. The new memory replaces only the mapping.
    // `PREVIOUS` was set before this handler, and is never freed.
    unsafe {
        let is_fault = (*info).si_code > 0;
        let is_own =
            !start.is_null() && (*info).si_addr().addr().wrapping_sub(start.addr()) < bytes;
        if is_fault && is_own && libc::mmap(start, bytes, ACCESS, flags, -1, 0) == start {
            return HAS_FAULT.store(true, Relaxed);
        }
        // A fault happens again after the return, and then reaches the server's handler.
        libc::sigaction(signal, PREVIOUS.load(SeqCst), null_mut());
        if !is_fault {
            libc::raise(signal);
        }
    }
}
