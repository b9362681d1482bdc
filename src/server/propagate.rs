//! Propagation of commands to the AOF and the replicas.

use super::api::{Context, Name, OwnedName, server};
use std::cell::OnceCell;
use std::ffi::{CStr, c_char};

/// A constant text in the commands that the module propagates, such as a command name.
pub struct Word {
    text: &'static CStr,
    /// The text as a `RedisModuleString`, which the module creates at the first use.
    string: OnceCell<OwnedName>,
}

// SAFETY: only the thread that holds the server's global lock propagates commands.
unsafe impl Sync for Word {}

impl Word {
    pub const fn new(text: &'static CStr) -> Self {
        Self { text, string: OnceCell::new() }
    }

    pub fn name(&self) -> Name<'_> {
        self.string.get_or_init(|| OwnedName::new(self.text.to_bytes())).name()
    }

    pub(super) fn as_ptr(&self) -> *const c_char {
        self.text.as_ptr()
    }
}

impl Context<'_> {
    /// Propagates the current command unchanged. If one client command propagates several commands,
    /// the server sends them as a single transaction.
    pub fn replicate_verbatim(self) {
        // SAFETY: only command handlers call this function, so the context belongs to a running
        // command.
        unsafe { server!(RedisModule_ReplicateVerbatim)(self.as_ptr()) };
    }

    /// Propagates a command to the replicas, but not to the AOF. The server must accept writes.
    pub fn replicate_to_replicas(self, command: &CStr, args: &[Name<'_>]) {
        let (command, format, list) = (command.as_ptr(), c"Av".as_ptr(), args.as_ptr());
        // SAFETY: the arguments match the format `v`: a list of strings and its length.
        unsafe { server!(RedisModule_Replicate)(self.as_ptr(), command, format, list, args.len()) };
    }

    /// Propagates `command key arg`, possibly followed by more arguments of the client's command.
    /// `command` must ignore all arguments after `arg`.
    ///
    /// If `key` is the first argument of the client's command, this function edits and propagates
    /// that command. `RedisModule_Replicate` looks up the command and copies the arguments, even if
    /// there is no AOF and no replica. These steps need 2,300 processor instructions, a fifth of a
    /// LOCK.ACQUIRE.
    pub fn replicate(self, command: &Word, key: Name<'_>, arg: Name<'_>) {
        let Some(request) = self.request().filter(|request| request.has_key(key.as_ptr())) else {
            // SAFETY: the arguments match the format `ss`: two server strings.
            unsafe {
                server!(RedisModule_Replicate)(
                    self.as_ptr(),
                    command.as_ptr(),
                    c"ss".as_ptr(),
                    key.as_ptr(),
                    arg.as_ptr(),
                );
            }
            return;
        };
        // SAFETY: `has_key` has checked that `argv` has at least three elements. The caller of
        // `Request::new` guarantees that nothing else uses `argv`. The server retains the
        // propagated strings, so they stay valid after this function has restored `argv`.
        unsafe {
            let (first, third) = (request.argv, request.argv.add(2));
            let before = (*first, *third);
            (*first, *third) = (command.name().as_ptr(), arg.as_ptr());
            server!(RedisModule_ReplicateVerbatim)(self.as_ptr());
            (*first, *third) = before;
        }
    }
}
