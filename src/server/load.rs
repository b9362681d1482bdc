//! The entry point of the module, and its INFO section.

use super::allocator;
use super::api::{self, Context, Level, Name, OK, log, server};
use super::guarded_callback::{function, guarded, log_panics};
use super::required::missing_function;
use redis_module::raw;
use std::ffi::{CStr, CString, c_int};

#[cfg(not(target_pointer_width = "64"))]
compile_error!("a value of the data type needs 64 bits");

/// Returns the version in the format of MODULE LIST: 1.2.3 becomes 10203.
fn version() -> c_int {
    let parts = env!("CARGO_PKG_VERSION").split('.').filter_map(|part| part.parse::<c_int>().ok());
    parts.fold(0, |version, part| version * 100 + part)
}

/// Defines the function that the server calls to load the module. The function `$register` receives
/// the context and the arguments of `loadmodule`.
macro_rules! module {
    ($name:literal, $register:path) => {
        /// Loads the module.
        ///
        /// # Safety
        ///
        /// Only the server may call this function.
        #[unsafe(no_mangle)]
        pub unsafe extern "C" fn RedisModule_OnLoad(
            ctx: *mut redis_module::raw::RedisModuleCtx,
            argv: *mut *mut redis_module::raw::RedisModuleString,
            argc: std::ffi::c_int,
        ) -> std::ffi::c_int {
            // SAFETY: only the server calls this function, and it passes valid arguments.
            unsafe { $crate::server::load::load(ctx, argv, argc, $name, $register) }
        }
    };
}
pub(crate) use module;

/// Loads the module. This is the body of `RedisModule_OnLoad`.
///
/// # Safety
///
/// The arguments must be those that the server passed to `RedisModule_OnLoad`.
pub unsafe fn load(
    ctx: *mut raw::RedisModuleCtx,
    argv: *mut *mut raw::RedisModuleString,
    argc: c_int,
    name: &CStr,
    register: impl FnOnce(Context<'_>, &[Name<'_>]) -> Result<(), String>,
) -> c_int {
    // The module cannot allocate memory before `Export_RedisModule_Init` has looked up the API
    // functions.
    // SAFETY: the caller guarantees that `ctx` comes from the server.
    let init = unsafe {
        let api_version = raw::REDISMODULE_APIVER_1 as c_int;
        raw::Export_RedisModule_Init(ctx, name.as_ptr(), version(), api_version)
    };
    if let Some(missing) = missing_function() {
        // SAFETY: the caller guarantees that `ctx` comes from the server.
        unsafe { refuse(ctx, missing) };
        return api::ERR;
    }
    allocator::measure_padding();
    log_panics();
    let result = guarded(|| {
        // SAFETY: the caller guarantees that `ctx`, `argv` and `argc` come from the server.
        let (ctx, args) = unsafe { (Context::from_raw(ctx), Name::all_from_raw(argv, argc)) };
        let ctx = ctx.ok_or("the server passed no context")?;
        // `Export_RedisModule_Init` fails only if a module with this name is already loaded.
        if init == OK { register(ctx, args) } else { Err(loaded_twice(ctx, name)) }
    });
    match result {
        Some(Ok(())) => OK,
        Some(Err(reason)) => {
            log(Level::Warning, &format!("cannot load the module: {reason}"));
            api::ERR
        }
        None => api::ERR,
    }
}

/// Logs which API function the server lacks. This function must not allocate memory, because
/// `RedisModule_Alloc` may be missing.
///
/// # Safety
///
/// `ctx` must be the context that the server passed to `RedisModule_OnLoad`.
unsafe fn refuse(ctx: *mut raw::RedisModuleCtx, missing: &str) {
    // SAFETY: the caller guarantees a valid context, and `%.*s` reads only `missing.len()` bytes.
    unsafe {
        if let Some(log) = raw::RedisModule_Log {
            let text =
                c"redislock needs Redis 7.0.12, Valkey 8.0 or newer: this server has no %.*s";
            log(ctx, c"warning".as_ptr(), text.as_ptr(), missing.len() as c_int, missing.as_ptr());
        }
    }
}

/// Returns the reason why a second load fails, and the lines to remove.
fn loaded_twice(ctx: Context<'_>, name: &CStr) -> String {
    let from = ctx.module_path(name).map(|path| format!(" from {path}")).unwrap_or_default();
    let file = ctx.server_info(c"server", c"config_file").filter(|file| !file.is_empty());
    let file = file.as_deref().unwrap_or("redis.conf");
    format!(
        "it is already loaded{from}. Keep only one `loadmodule` line for it, in {file}, and \
         remove the other ones from this file, from included files and from the command line"
    )
}

/// Tells the server which optional features the module supports.
pub fn set_options(ctx: Context<'_>, handles_slot_migration: bool) {
    /// Valkey 9 migrates whole slots only if every loaded module sets
    /// `HANDLE_ATOMIC_SLOT_MIGRATION`.
    const HANDLE_ATOMIC_SLOT_MIGRATION: u32 = 1 << 5;
    let slot_migration = if handles_slot_migration { HANDLE_ATOMIC_SLOT_MIGRATION } else { 0 };
    let options = raw::REDISMODULE_OPTIONS_HANDLE_IO_ERRORS
        | raw::REDISMODULE_OPTIONS_HANDLE_REPL_ASYNC_LOAD
        | raw::REDISMODULE_OPTION_NO_IMPLICIT_SIGNAL_MODIFIED
        | slot_migration;
    // SAFETY: `Context` guarantees a valid pointer.
    unsafe { server!(RedisModule_SetModuleOptions)(ctx.as_ptr(), options as c_int) };
}

/// The value of a field in INFO.
#[derive(Clone, Debug)]
pub enum Field {
    Number(u64),
    Text(CString),
}

/// Adds a section to INFO. `fields` returns its content.
pub fn register_info<F: Fn() -> Vec<(&'static CStr, Field)> + Copy>(
    ctx: Context<'_>,
    _fields: F,
) -> bool {
    // SAFETY: `Context` guarantees a valid pointer.
    unsafe { server!(RedisModule_RegisterInfoFunc)(ctx.as_ptr(), Some(info::<F>)) == OK }
}

/// Writes the INFO section, but not in crash reports, because a crash can leave inconsistent data.
unsafe extern "C" fn info<F: Fn() -> Vec<(&'static CStr, Field)> + Copy>(
    ctx: *mut raw::RedisModuleInfoCtx,
    for_crash_report: c_int,
) {
    if for_crash_report != 0 {
        return;
    }
    guarded(|| {
        // SAFETY: the server passes a valid context. `register_info` received a value of `F`.
        unsafe {
            // `RedisModule_InfoAddSection` fails if the client did not request this section.
            if server!(RedisModule_InfoAddSection)(ctx, std::ptr::null()) != OK {
                return;
            }
            for (name, value) in function::<F>()() {
                match value {
                    Field::Number(number) => {
                        server!(RedisModule_InfoAddFieldULongLong)(ctx, name.as_ptr(), number)
                    }
                    Field::Text(text) => {
                        server!(RedisModule_InfoAddFieldCString)(ctx, name.as_ptr(), text.as_ptr())
                    }
                };
            }
        }
    });
}
