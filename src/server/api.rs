//! Safe wrappers for the server's contexts, strings and keys.

use super::request::Request;
use redis_module::raw;
use std::cell::Cell;
use std::ffi::{CStr, c_char, c_int, c_longlong, c_void};
use std::marker::PhantomData;
use std::num::NonZeroU64;
use std::ptr::NonNull;
use std::sync::atomic::{AtomicPtr, AtomicU64, Ordering};

/// Returns a function of the module API.
macro_rules! server {
    ($name:ident) => {{
        // SAFETY: the module looks up all API functions before any of its other code runs.
        #[allow(unused_unsafe, reason = "most calls are inside a block already")]
        let function = unsafe { redis_module::raw::$name };
        match function {
            Some(function) => function,
            None => $crate::server::api::missing(),
        }
    }};
}
pub(crate) use server;

/// Aborts the process if the module calls an API function that the server lacks. The module refuses
/// to load on a server that lacks a function of the list in `required.rs`.
#[cold]
pub(super) fn missing() -> ! {
    std::process::abort()
}

/// The number of values of the module's data type that the server has not freed.
pub(super) static VALUES: AtomicU64 = AtomicU64::new(0);

pub(super) const OK: c_int = raw::REDISMODULE_OK as c_int;
pub(super) const ERR: c_int = raw::REDISMODULE_ERR as c_int;

/// The severity of a line in the server log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Normal operation.
    Notice,
    /// A problem that an operator should know about.
    Warning,
}

/// Writes a line to the server log. The server truncates log lines to about one kilobyte.
pub fn log(level: Level, message: &str) {
    let level = match level {
        Level::Notice => c"notice",
        Level::Warning => c"warning",
    };
    let length = c_int::try_from(message.len().min(1_000)).unwrap_or_default();
    // SAFETY: `RedisModule_Log` accepts a null context, and `%.*s` reads only `length` bytes of the
    // message.
    unsafe {
        server!(RedisModule_Log)(
            std::ptr::null_mut(),
            level.as_ptr(),
            c"<redislock> %.*s".as_ptr(),
            length,
            message.as_ptr().cast::<c_char>(),
        );
    }
}

/// Returns whether writes are paused by CLIENT PAUSE, FAILOVER or SHUTDOWN. If a module propagates
/// a command while writes are paused, the server crashes.
pub fn is_write_paused() -> bool {
    // SAFETY: `RedisModule_AvoidReplicaTraffic` takes no pointers.
    unsafe { server!(RedisModule_AvoidReplicaTraffic)() != 0 }
}

/// Returns whether `notify-keyspace-events` enables module events (class `d`).
pub fn has_event_listeners() -> bool {
    // SAFETY: `RedisModule_GetNotifyKeyspaceEvents` takes no pointers.
    let classes = unsafe { server!(RedisModule_GetNotifyKeyspaceEvents)() };
    classes & raw::REDISMODULE_NOTIFY_MODULE != 0
}

/// Returns bytes that nobody can guess.
pub fn random<const N: usize>() -> [u8; N] {
    let mut bytes = [0; N];
    // SAFETY: the server writes `N` bytes.
    unsafe { server!(RedisModule_GetRandomBytes)(bytes.as_mut_ptr(), N) };
    bytes
}

pub fn add_latency_sample(event: &CStr, ms: u64) {
    // SAFETY: the server copies the event name.
    unsafe { server!(RedisModule_LatencyAddSample)(event.as_ptr(), long(ms)) };
}

/// Flags that describe the server and the current command.
#[derive(Clone, Copy, Debug)]
pub struct Flags(u32);

impl Flags {
    /// Returns only the flags that describe the server, without those of the current command.
    pub fn of_server() -> Self {
        // SAFETY: `RedisModule_GetContextFlags` accepts a null context, and then returns only the
        // server's flags.
        Self(unsafe { server!(RedisModule_GetContextFlags)(std::ptr::null_mut()) } as u32)
    }

    fn has(self, flag: u32) -> bool {
        self.0 & flag != 0
    }

    pub fn is_loading(self) -> bool {
        self.has(raw::REDISMODULE_CTX_FLAGS_LOADING)
    }

    /// Returns whether the command came from a master. During a slot import, even a master receives
    /// commands from another master.
    pub fn is_replicated(self) -> bool {
        self.has(raw::REDISMODULE_CTX_FLAGS_REPLICATED)
    }

    /// Returns whether the server is a replica. During a promotion or demotion, the server can
    /// report the wrong role.
    pub fn is_replica(self) -> bool {
        self.has(raw::REDISMODULE_CTX_FLAGS_SLAVE)
    }

    /// Returns whether this replica has loaded its master's data, and is still connected.
    pub fn has_master_link(self) -> bool {
        self.has(raw::REDISMODULE_CTX_FLAGS_REPLICA_IS_ONLINE)
    }

    pub fn has_aof(self) -> bool {
        self.has(raw::REDISMODULE_CTX_FLAGS_AOF)
    }

    pub fn is_cluster(self) -> bool {
        self.has(raw::REDISMODULE_CTX_FLAGS_CLUSTER)
    }

    /// Returns whether the server has reached its memory limit.
    pub fn is_out_of_memory(self) -> bool {
        self.has(raw::REDISMODULE_CTX_FLAGS_OOM)
    }

    /// Returns whether a script, a function or another module called the current command. Does not
    /// recognize a call by another module in a transaction, or with the flag `K`, which allows
    /// blocking.
    pub fn is_called(self) -> bool {
        self.is_script() || self.denies_blocking() && !self.is_transaction()
    }

    /// Returns whether the current command is part of a script or a transaction.
    pub fn is_script_or_transaction(self) -> bool {
        self.is_script() || self.is_transaction()
    }

    pub fn is_script(self) -> bool {
        self.has(raw::REDISMODULE_CTX_FLAGS_LUA)
    }

    pub fn denies_blocking(self) -> bool {
        self.has(raw::REDISMODULE_CTX_FLAGS_DENY_BLOCKING)
    }

    pub fn is_resp3(self) -> bool {
        self.has(raw::REDISMODULE_CTX_FLAGS_RESP3)
    }

    fn is_transaction(self) -> bool {
        self.has(raw::REDISMODULE_CTX_FLAGS_MULTI)
    }

    /// Returns whether the current command may block its client.
    pub fn can_block(self) -> bool {
        !self.is_called() && !self.is_transaction() && !self.is_replicated() && !self.is_loading()
    }
}

/// A `RedisModuleCtx`, which is valid only during one callback.
#[derive(Clone, Copy)]
pub struct Context<'call> {
    raw: NonNull<raw::RedisModuleCtx>,
    request: Option<&'call Request>,
}

impl<'call> Context<'call> {
    /// # Safety
    ///
    /// `raw` must be a context from the server that stays valid for the lifetime `'call`.
    pub(super) unsafe fn from_raw(raw: *mut raw::RedisModuleCtx) -> Option<Self> {
        NonNull::new(raw).map(|raw| Self { raw, request: None })
    }

    /// Attaches the client's request to the context.
    pub(super) fn with_request(self, request: &'call Request) -> Self {
        Self { request: Some(request), ..self }
    }

    /// Returns a context whose propagated commands carry none of the client's arguments.
    pub fn without_request(self) -> Self {
        Self { request: None, ..self }
    }

    pub(super) fn request(self) -> Option<&'call Request> {
        self.request
    }

    pub(super) fn as_ptr(self) -> *mut raw::RedisModuleCtx {
        self.raw.as_ptr()
    }

    pub fn flags(self) -> Flags {
        // SAFETY: `Context` guarantees a valid pointer.
        Flags(unsafe { server!(RedisModule_GetContextFlags)(self.as_ptr()) } as u32)
    }

    pub fn db(self) -> u32 {
        // SAFETY: `Context` guarantees a valid pointer.
        let db = unsafe { server!(RedisModule_GetSelectedDb)(self.as_ptr()) };
        u32::try_from(db).unwrap_or_default()
    }

    /// Selects another database. Returns false if the database does not exist.
    pub fn select_db(self, db: u32) -> bool {
        // SAFETY: `Context` guarantees a valid pointer.
        c_int::try_from(db)
            .is_ok_and(|db| unsafe { server!(RedisModule_SelectDb)(self.as_ptr(), db) == OK })
    }

    /// Returns the ID of the client that sent the command, or zero if there is no client.
    pub fn client_id(self) -> u64 {
        // SAFETY: `Context` guarantees a valid pointer.
        unsafe { server!(RedisModule_GetClientId)(self.as_ptr()) }
    }

    /// Returns one field of an INFO section, or `None` if the field does not exist.
    pub fn server_info(self, section: &CStr, field: &CStr) -> Option<String> {
        // SAFETY: `Context` guarantees a valid pointer. This function copies the field before it
        // frees the INFO section.
        unsafe {
            let data = server!(RedisModule_GetServerInfo)(self.as_ptr(), section.as_ptr());
            let text = server!(RedisModule_ServerInfoGetFieldC)(data, field.as_ptr());
            let copy = NonNull::new(text.cast_mut())
                .map(|text| CStr::from_ptr(text.as_ptr()).to_string_lossy().into_owned());
            server!(RedisModule_FreeServerInfo)(self.as_ptr(), data);
            copy
        }
    }

    /// Returns whether a client has sent MODULE LOAD. Only makes sense while the module loads.
    pub fn has_started(self) -> bool {
        self.server_info(c"clients", c"connected_clients").is_some_and(|it| it != "0")
    }

    /// Opens a key. The key does not have to exist.
    pub fn open(self, name: Name<'_>, access: Access) -> Key<'call> {
        let mode = match access {
            Access::Read => raw::REDISMODULE_READ,
            Access::Write => raw::REDISMODULE_READ | raw::REDISMODULE_WRITE,
        };
        // SAFETY: `Context` and `Name` guarantee valid pointers. The server keeps a reference to
        // the key's name while the key is open.
        let raw =
            unsafe { server!(RedisModule_OpenKey)(self.as_ptr(), name.as_ptr(), mode as c_int) };
        Key { raw: Cell::new(raw), call: PhantomData }
    }

    /// Notifies WATCH and client-side caches that a key changed.
    pub fn signal_modified(self, name: Name<'_>) {
        // SAFETY: `Context` and `Name` guarantee valid pointers.
        unsafe { server!(RedisModule_SignalModifiedKey)(self.as_ptr(), name.as_ptr()) };
    }

    /// Publishes a keyspace event of class `d` (module events). No key may be open, see
    /// [`Key::close_during`].
    pub fn notify(self, event: &CStr, name: Name<'_>) {
        // SAFETY: `Context` and `Name` guarantee valid pointers. The server does not keep `event`.
        unsafe {
            server!(RedisModule_NotifyKeyspaceEvent)(
                self.as_ptr(),
                raw::REDISMODULE_NOTIFY_MODULE,
                event.as_ptr(),
                name.as_ptr(),
            );
        }
    }

    /// Publishes a message to a channel, or to a shard channel if `to_shard` is set.
    pub fn publish(self, channel: &[u8], message: &[u8], to_shard: bool) -> usize {
        let channel = OwnedName::new(channel);
        let message = OwnedName::new(message);
        let publish = if to_shard {
            server!(RedisModule_PublishMessageShard)
        } else {
            server!(RedisModule_PublishMessage)
        };
        // SAFETY: `Context` and `OwnedName` guarantee valid pointers.
        let receivers =
            unsafe { publish(self.as_ptr(), channel.name().as_ptr(), message.name().as_ptr()) };
        receivers.try_into().unwrap_or_default()
    }
}

/// Converts a number to the signed type that the server expects. All numbers that the module passes
/// to the server are far below 2^63.
pub(super) fn long(number: u64) -> c_longlong {
    number as c_longlong
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Access {
    /// The key is only read.
    Read,
    /// The key may change.
    Write,
}

/// A server string that is valid during one call, such as a key name or another argument.
#[derive(Clone, Copy)]
#[repr(transparent)]
pub struct Name<'call> {
    raw: *mut raw::RedisModuleString,
    call: PhantomData<&'call ()>,
}

impl<'call> Name<'call> {
    /// # Safety
    ///
    /// `raw` must be a `RedisModuleString` that stays valid for the lifetime `'call`.
    pub(super) unsafe fn from_raw(raw: *mut raw::RedisModuleString) -> Self {
        Self { raw, call: PhantomData }
    }

    /// Returns the string up to its first zero byte.
    pub(super) fn up_to_zero(self) -> &'call CStr {
        // SAFETY: `Name` guarantees a valid string, and the server ends each string with a zero.
        unsafe { CStr::from_ptr(server!(RedisModule_StringPtrLen)(self.raw, std::ptr::null_mut())) }
    }

    /// # Safety
    ///
    /// `raw` must point to an array of `count` strings that stay valid for the lifetime `'call`.
    pub(super) unsafe fn all_from_raw(
        raw: *mut *mut raw::RedisModuleString,
        count: c_int,
    ) -> &'call [Self] {
        match usize::try_from(count) {
            Ok(0) | Err(_) => &[],
            // SAFETY: the caller guarantees `count` valid strings, and a `Name` has the same layout
            // as a string pointer.
            Ok(count) => unsafe { std::slice::from_raw_parts(raw.cast::<Self>(), count) },
        }
    }

    pub(super) fn as_ptr(self) -> *mut raw::RedisModuleString {
        self.raw
    }

    pub fn bytes(self) -> &'call [u8] {
        let mut length = 0;
        // SAFETY: `Name` guarantees a valid string, which the server does not change during the
        // lifetime `'call`.
        unsafe {
            let bytes = server!(RedisModule_StringPtrLen)(self.raw, &mut length);
            slice(bytes, length)
        }
    }
}

/// # Safety
///
/// `bytes` must be null, or point to `length` bytes that stay valid for the lifetime `'a`.
pub(super) unsafe fn slice<'a>(bytes: *const c_char, length: usize) -> &'a [u8] {
    if bytes.is_null() {
        return &[];
    }
    // SAFETY: the caller guarantees that `bytes` points to `length` bytes.
    unsafe { std::slice::from_raw_parts(bytes.cast::<u8>(), length) }
}

/// A server string that the module owns.
pub struct OwnedName(*mut raw::RedisModuleString);

impl OwnedName {
    /// Creates a server string that contains `bytes`.
    pub fn new(bytes: &[u8]) -> Self {
        // SAFETY: the server copies the bytes. `RedisModule_CreateString` accepts a null context,
        // and then the module owns the new string.
        let raw = unsafe {
            server!(RedisModule_CreateString)(
                std::ptr::null_mut(),
                bytes.as_ptr().cast::<c_char>(),
                bytes.len(),
            )
        };
        Self(raw)
    }

    pub fn name(&self) -> Name<'_> {
        Name { raw: self.0, call: PhantomData }
    }
}

impl Drop for OwnedName {
    fn drop(&mut self) {
        // SAFETY: `OwnedName::new` created the string, and nothing else frees it.
        unsafe { server!(RedisModule_FreeString)(std::ptr::null_mut(), self.0) };
    }
}

/// The server's pointer to the module's data type.
pub struct ValueType(pub(super) AtomicPtr<raw::RedisModuleType>);

impl ValueType {
    /// Returns a `ValueType` for a data type that is not registered yet.
    pub const fn new() -> Self {
        Self(AtomicPtr::new(std::ptr::null_mut()))
    }

    pub(super) fn as_ptr(&self) -> *mut raw::RedisModuleType {
        self.0.load(Ordering::Relaxed)
    }
}

/// The error for a key that holds a value of another type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OtherType;

pub struct Key<'call> {
    raw: Cell<*mut raw::RedisModuleKey>,
    call: PhantomData<&'call ()>,
}

impl Key<'_> {
    /// Closes the key, calls `run`, and opens the key `name` for writing in its place. `run` must
    /// not use the key.
    ///
    /// An open key points to its value. Another module can free that value when it receives a
    /// keyspace event, and even closing the key would then read freed memory.
    pub fn close_during(&self, ctx: Context<'_>, name: Name<'_>, run: impl FnOnce()) {
        drop(Self { raw: Cell::new(self.raw.take()), call: PhantomData });
        run();
        self.raw.swap(&ctx.open(name, Access::Write).raw);
    }

    /// Returns the value of the key, or `None` if the key does not exist.
    pub fn value(&self, of_type: &ValueType) -> Result<Option<u64>, OtherType> {
        match self.own_value(of_type) {
            None if self.exists() => Err(OtherType),
            value => Ok(value),
        }
    }

    fn exists(&self) -> bool {
        const EMPTY: c_int = raw::REDISMODULE_KEYTYPE_EMPTY as c_int;
        // SAFETY: `Context::open` opened the key. For a missing key, the pointer is null, which the
        // server accepts.
        unsafe { server!(RedisModule_KeyType)(self.raw.get()) != EMPTY }
    }

    /// Returns the value of the key, or `None` if the key does not exist or has another type.
    pub fn own_value(&self, of_type: &ValueType) -> Option<u64> {
        // SAFETY: as in `exists`.
        unsafe {
            let is_own = server!(RedisModule_ModuleTypeGetType)(self.raw.get()) == of_type.as_ptr();
            is_own.then(|| server!(RedisModule_ModuleTypeGetValue)(self.raw.get()) as u64)
        }
    }

    /// Stores a value under the key. Replaces any previous value.
    pub fn store(&self, of_type: &ValueType, value: NonZeroU64) {
        let value = std::ptr::without_provenance_mut::<c_void>(value.get() as usize);
        // SAFETY: the caller has opened the key with `Access::Write`. Nothing dereferences the
        // value.
        let result = unsafe {
            server!(RedisModule_ModuleTypeSetValue)(self.raw.get(), of_type.as_ptr(), value)
        };
        VALUES.fetch_add(u64::from(result == OK), Ordering::Relaxed);
    }

    pub fn delete(&self) {
        // SAFETY: the caller has opened the key with `Access::Write`.
        unsafe { server!(RedisModule_DeleteKey)(self.raw.get()) };
    }

    /// Sets the access frequency of the key, which the LFU policies compare.
    pub fn set_frequency(&self, frequency: u8) {
        // SAFETY: the caller has opened the key with `Access::Write`.
        unsafe { server!(RedisModule_SetLFU)(self.raw.get(), frequency.into()) };
    }

    /// Sets the TTL of the key.
    pub fn expire_in(&self, ms: u64) {
        // SAFETY: the caller has opened the key with `Access::Write`.
        unsafe { server!(RedisModule_SetExpire)(self.raw.get(), long(ms)) };
    }

    /// Returns the Unix time in milliseconds at which the key expires, or `None` without a TTL.
    pub fn expiry_ms(&self) -> Option<u64> {
        if !self.exists() {
            return None;
        }
        // SAFETY: the key has a value. Without one, this call crashes Redis 8.8.
        u64::try_from(unsafe { server!(RedisModule_GetAbsExpire)(self.raw.get()) }).ok()
    }

    /// Sets the Unix time in milliseconds at which the key expires.
    pub fn expire_at(&self, unix_ms: u64) {
        // SAFETY: the caller has opened the key with `Access::Write`. The server ignores a key
        // without a value.
        unsafe { server!(RedisModule_SetAbsExpire)(self.raw.get(), long(unix_ms)) };
    }

    /// Removes the TTL that a client has set on the key with EXPIRE.
    pub fn persist(&self) {
        const NONE: c_longlong = raw::REDISMODULE_NO_EXPIRE as c_longlong;
        // SAFETY: the caller has opened the key with `Access::Write`.
        unsafe {
            if server!(RedisModule_GetExpire)(self.raw.get()) != NONE {
                server!(RedisModule_SetExpire)(self.raw.get(), NONE);
            }
        }
    }
}

impl Drop for Key<'_> {
    fn drop(&mut self) {
        // SAFETY: `Context::open` opened the key, and nothing else closes it.
        // `RedisModule_CloseKey` accepts null.
        unsafe { server!(RedisModule_CloseKey)(self.raw.get()) };
    }
}
