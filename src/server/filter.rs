//! A command filter. The server calls it before it checks passwords, permissions and cluster slots.

use super::api::{Context, Name, OwnedName, server};
use super::guarded_callback::{function, guarded};
use redis_module::raw;
use std::ffi::c_int;
use std::ptr::NonNull;

/// The number of words in the commands that a filter examines, such as `RESTORE key ttl value`.
const WORDS: c_int = 4;

/// A filter that the server calls for each command.
#[must_use]
pub struct Filter(NonNull<raw::RedisModuleCommandFilter>);

impl Filter {
    /// Replaces each command of four words by PING if `takes` returns true for its first argument.
    pub fn add<F: Fn(&[u8]) -> bool + Copy>(ctx: Context<'_>, _takes: F) -> Option<Self> {
        let flags = raw::REDISMODULE_CMDFILTER_NOSELF as c_int;
        // SAFETY: `Context` guarantees a valid pointer.
        let filter = unsafe {
            server!(RedisModule_RegisterCommandFilter)(ctx.as_ptr(), Some(filter::<F>), flags)
        };
        NonNull::new(filter).map(Self)
    }

    pub fn remove(self, ctx: Context<'_>) {
        // SAFETY: this method consumes the filter, so the server frees it only once.
        unsafe { server!(RedisModule_UnregisterCommandFilter)(ctx.as_ptr(), self.0.as_ptr()) };
    }
}

unsafe extern "C" fn filter<F: Fn(&[u8]) -> bool + Copy>(
    command: *mut raw::RedisModuleCommandFilterCtx,
) {
    // SAFETY: the server passes a valid command, which has `WORDS` words after the first check.
    // `Filter::add` received a value of `F`. The server owns the string that replaces a word.
    guarded(|| unsafe {
        if server!(RedisModule_CommandFilterArgsCount)(command) != WORDS {
            return;
        }
        let first = Name::from_raw(server!(RedisModule_CommandFilterArgGet)(command, 1));
        if function::<F>()(first.bytes()) {
            for index in (1..WORDS).rev() {
                server!(RedisModule_CommandFilterArgDelete)(command, index);
            }
            let ping = std::mem::ManuallyDrop::new(OwnedName::new(b"PING"));
            server!(RedisModule_CommandFilterArgReplace)(command, 0, ping.name().as_ptr());
        }
    });
}
