//! Registration of commands, with their documentation and ACL categories.

use super::api::{Context, Name, OK, server};
use super::guarded_callback::{function, guarded};
use super::reply::Reply;
use super::request::Request;
use redis_module::raw;
use smallvec::SmallVec;
use std::ffi::{CStr, CString, c_int};

pub struct Command {
    /// The command name in lower case.
    pub name: &'static CStr,
    /// The flags, as in COMMAND INFO.
    pub flags: &'static CStr,
    /// The command's arity: the number of arguments, including the command name. A negative arity
    /// is a minimum: -4 means at least four arguments.
    pub arity: i32,
    /// The positions of the keys in the command, and what the command does with the keys.
    pub keys: Keys,
    /// The built-in ACL categories that the command belongs to.
    pub categories: &'static CStr,
    /// Hints for proxies and clients.
    pub tips: &'static CStr,
    /// A short description for COMMAND DOCS.
    pub summary: &'static CStr,
    /// The version that added the command.
    pub since: &'static CStr,
    pub complexity: &'static CStr,
    pub args: &'static [Arg],
}

/// The positions of the keys in a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Keys {
    /// The command has no keys.
    None,
    /// The first argument is the only key.
    First(KeyUse),
    /// All arguments are keys.
    All(KeyUse),
    /// The first argument is the number of keys that follow. In a cluster, some servers check only
    /// whether they serve the first key, so the command itself must check the other keys.
    Counted(KeyUse),
}

/// How a command uses its keys. The ACL rules `%R~` and `%W~` restrict how commands may use keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KeyUse {
    /// The command reads the key.
    Reads,
    /// The command changes the key, and returns data from it.
    Changes,
    /// The command changes the key, and returns no data from it.
    Updates,
    /// The command removes data from the key.
    Removes,
}

impl KeyUse {
    fn flags(self) -> u32 {
        use raw::*;
        match self {
            Self::Reads => REDISMODULE_CMD_KEY_RO | REDISMODULE_CMD_KEY_ACCESS,
            Self::Changes => {
                REDISMODULE_CMD_KEY_RW | REDISMODULE_CMD_KEY_ACCESS | REDISMODULE_CMD_KEY_UPDATE
            }
            Self::Updates => REDISMODULE_CMD_KEY_RW | REDISMODULE_CMD_KEY_UPDATE,
            Self::Removes => REDISMODULE_CMD_KEY_RW | REDISMODULE_CMD_KEY_DELETE,
        }
    }
}

/// An argument of a command, as in COMMAND DOCS.
#[derive(Clone, Copy)]
pub struct Arg {
    /// The name of the argument, unique within the command.
    pub name: &'static CStr,
    /// The argument name that COMMAND DOCS displays, if it differs from `name`.
    pub display: Option<&'static CStr>,
    pub kind: ArgKind,
    /// The keyword before the argument.
    pub token: Option<&'static CStr>,
    pub is_optional: bool,
    pub is_multiple: bool,
}

/// The type of an argument.
#[derive(Clone, Copy)]
pub enum ArgKind {
    Key,
    String,
    Integer,
    /// A keyword without a value.
    Flag,
    /// Exactly one argument from a list.
    OneOf(&'static [Arg]),
    /// A group of arguments in a fixed order.
    Block(&'static [Arg]),
}

impl Arg {
    pub const fn new(name: &'static CStr, kind: ArgKind) -> Self {
        let is_optional = false;
        let is_multiple = false;
        Self { name, display: None, kind, token: None, is_optional, is_multiple }
    }

    /// Creates an optional argument that begins with a keyword, such as `TOKEN token`.
    pub const fn option(token: &'static CStr, name: &'static CStr, kind: ArgKind) -> Self {
        Self { token: Some(token), is_optional: true, ..Self::new(name, kind) }
    }

    /// Creates a required argument that begins with a keyword, such as `BLOCK timeout-ms`.
    pub const fn choice(token: &'static CStr, name: &'static CStr, kind: ArgKind) -> Self {
        Self { token: Some(token), ..Self::new(name, kind) }
    }

    pub const fn optional(self) -> Self {
        Self { is_optional: true, ..self }
    }

    /// Makes the argument optional and repeatable.
    pub const fn repeated(self) -> Self {
        Self { is_optional: true, is_multiple: true, ..self }
    }

    /// Sets the name that COMMAND DOCS displays.
    pub const fn shown_as(self, display: &'static CStr) -> Self {
        Self { display: Some(display), ..self }
    }
}

/// Which ACL categories the server supports for module commands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Categories {
    /// The server has no ACL categories for module commands.
    None,
    /// Module commands can only join built-in ACL categories.
    BuiltIn,
    /// Modules can also create their own ACL categories.
    Own,
}

/// Tries to create an ACL category for the module. Returns which ACL categories the server
/// supports.
pub fn add_category(ctx: Context<'_>, name: &CStr) -> Categories {
    // SAFETY: the module looks up all API functions before it creates ACL categories. The server
    // copies `name`.
    unsafe {
        match (raw::RedisModule_SetCommandACLCategories, raw::RedisModule_AddACLCategory) {
            (None, _) => Categories::None,
            (_, Some(add)) if add(ctx.as_ptr(), name.as_ptr()) == OK => Categories::Own,
            _ => Categories::BuiltIn,
        }
    }
}

/// The C function that runs a command.
#[derive(Clone, Copy)]
pub struct Handler(raw::RedisModuleCmdFunc);

impl Handler {
    /// Returns a C function that calls `_run` with all arguments, including the command name.
    pub const fn new<F: Fn(Context<'_>, &[Name<'_>]) -> Reply + Copy>(_run: F) -> Self {
        Self(Some(called::<F>))
    }
}

impl Command {
    /// Registers the command. Adds `more_flags` to the command's flags, and `category` to its ACL
    /// categories. Returns false if the server refuses the command.
    pub fn register(
        &self,
        ctx: Context<'_>,
        handler: Handler,
        more_flags: &str,
        category: Option<&CStr>,
    ) -> bool {
        let own = self.flags.to_string_lossy();
        let categories = self.categories.to_string_lossy();
        // The flag `blocking` means the same as the ACL category `blocking`.
        let blocking = categories.split(' ').filter(|&name| name == "blocking");
        let flags = own.split(' ').chain(blocking).chain(more_flags.split_whitespace());
        let flags = CString::new(flags.collect::<Vec<_>>().join(" ")).unwrap_or_default();
        // SAFETY: `Context` guarantees a valid pointer. The server copies the strings.
        unsafe {
            // `describe` sets the positions of the keys. The flag `getkeys-api` would let the
            // server ask the module for the positions, but newer servers ask on an I/O thread, and
            // crash.
            let created = server!(RedisModule_CreateCommand)(
                ctx.as_ptr(),
                self.name.as_ptr(),
                handler.0,
                flags.as_ptr(),
                0,
                0,
                0,
            );
            if created != OK {
                return false;
            }
            let command = server!(RedisModule_GetCommand)(ctx.as_ptr(), self.name.as_ptr());
            !command.is_null() && self.describe(command) && self.categorize(command, category)
        }
    }

    /// # Safety
    ///
    /// `command` must be a command of this module.
    unsafe fn categorize(
        &self,
        command: *mut raw::RedisModuleCommand,
        category: Option<&CStr>,
    ) -> bool {
        // SAFETY: the module looks up all API functions before it registers commands.
        let Some(assign) = (unsafe { raw::RedisModule_SetCommandACLCategories }) else {
            return true;
        };
        let own = category.map(CStr::to_string_lossy).unwrap_or_default();
        let names = format!("{} {own}", self.categories.to_string_lossy());
        let names = CString::new(names.trim()).unwrap_or_default();
        // SAFETY: the caller guarantees a valid `command`. The server does not keep `names`.
        unsafe { assign(command, names.as_ptr()) == OK }
    }

    /// # Safety
    ///
    /// `command` must be a command of this module.
    unsafe fn describe(&self, command: *mut raw::RedisModuleCommand) -> bool {
        let version = raw::RedisModuleCommandInfoVersion {
            version: 1,
            sizeof_historyentry: size_of::<raw::RedisModuleCommandHistoryEntry>(),
            sizeof_keyspec: size_of::<raw::RedisModuleCommandKeySpec>(),
            sizeof_arg: size_of::<raw::RedisModuleCommandArg>(),
        };
        let mut key_specs = key_specs(self.keys);
        let mut lists = Vec::new();
        let info = raw::RedisModuleCommandInfo {
            version: &version,
            summary: self.summary.as_ptr(),
            complexity: self.complexity.as_ptr(),
            since: self.since.as_ptr(),
            history: std::ptr::null_mut(),
            tips: if self.tips.is_empty() { std::ptr::null() } else { self.tips.as_ptr() },
            arity: self.arity,
            key_specs: key_specs.as_mut_ptr(),
            args: arg_list(self.args, &mut lists),
        };
        // SAFETY: the caller guarantees a valid `command`, and the server copies `info` with its
        // lists.
        unsafe { server!(RedisModule_SetCommandInfo)(command, &info) == OK }
    }
}

/// Returns the positions of the keys for the module API. The last element ends the list.
fn key_specs(keys: Keys) -> Vec<raw::RedisModuleCommandKeySpec> {
    use raw::*;
    let spec = |first, flags, find_keys_type, fk| RedisModuleCommandKeySpec {
        notes: std::ptr::null(),
        flags: u64::from(flags),
        begin_search_type: RedisModuleKeySpecBeginSearchType_REDISMODULE_KSPEC_BS_INDEX,
        bs: RedisModuleCommandKeySpec__bindgen_ty_1 {
            index: RedisModuleCommandKeySpec__bindgen_ty_1__bindgen_ty_1 { pos: first },
        },
        find_keys_type,
        fk,
    };
    // If `lastkey` is not negative, it counts from `first`. -1 is the last argument.
    let range = |first, lastkey, flags| {
        let range =
            RedisModuleCommandKeySpec__bindgen_ty_2__bindgen_ty_1 { lastkey, keystep: 1, limit: 0 };
        let kind = RedisModuleKeySpecFindKeysType_REDISMODULE_KSPEC_FK_RANGE;
        spec(first, flags, kind, RedisModuleCommandKeySpec__bindgen_ty_2 { range })
    };
    let counted = |flags| {
        let keynum = RedisModuleCommandKeySpec__bindgen_ty_2__bindgen_ty_2 {
            keynumidx: 0,
            firstkey: 1,
            keystep: 1,
        };
        let kind = RedisModuleKeySpecFindKeysType_REDISMODULE_KSPEC_FK_KEYNUM;
        spec(1, flags, kind, RedisModuleCommandKeySpec__bindgen_ty_2 { keynum })
    };
    let mut specs = match keys {
        Keys::None => Vec::new(),
        Keys::First(key_use) => vec![range(1, 0, key_use.flags())],
        Keys::All(key_use) => vec![range(1, -1, key_use.flags())],
        // Cluster routing ignores key counts, so the second element names the first key again. The
        // flag `NOT_KEY` hides this element from ACL rules and from COMMAND GETKEYS.
        Keys::Counted(key_use) => vec![
            counted(key_use.flags()),
            range(2, 0, REDISMODULE_CMD_KEY_RO | REDISMODULE_CMD_KEY_NOT_KEY),
        ],
    };
    specs.push(RedisModuleCommandKeySpec {
        begin_search_type: RedisModuleKeySpecBeginSearchType_REDISMODULE_KSPEC_BS_INVALID,
        ..range(0, 0, 0)
    });
    specs
}

/// Argument lists for COMMAND DOCS, which must stay in memory until the server has copied them.
type ArgLists = Vec<Box<[raw::RedisModuleCommandArg]>>;

fn arg_list(args: &[Arg], lists: &mut ArgLists) -> *mut raw::RedisModuleCommandArg {
    if args.is_empty() {
        return std::ptr::null_mut();
    }
    let mut list: Vec<_> = args.iter().map(|arg| raw_arg(arg, lists)).collect();
    // SAFETY: zero is valid for every field of a `RedisModuleCommandArg`, and a zeroed element ends
    // the list.
    list.push(unsafe { std::mem::zeroed() });
    let mut list = list.into_boxed_slice();
    let first = list.as_mut_ptr();
    lists.push(list);
    first
}

fn raw_arg(arg: &Arg, lists: &mut ArgLists) -> raw::RedisModuleCommandArg {
    use raw::*;
    let (kind, choices): (_, &[Arg]) = match arg.kind {
        ArgKind::Key => (RedisModuleCommandArgType_REDISMODULE_ARG_TYPE_KEY, &[]),
        ArgKind::String => (RedisModuleCommandArgType_REDISMODULE_ARG_TYPE_STRING, &[]),
        ArgKind::Integer => (RedisModuleCommandArgType_REDISMODULE_ARG_TYPE_INTEGER, &[]),
        ArgKind::Flag => (RedisModuleCommandArgType_REDISMODULE_ARG_TYPE_PURE_TOKEN, &[]),
        ArgKind::OneOf(args) => (RedisModuleCommandArgType_REDISMODULE_ARG_TYPE_ONEOF, args),
        ArgKind::Block(args) => (RedisModuleCommandArgType_REDISMODULE_ARG_TYPE_BLOCK, args),
    };
    let optional = if arg.is_optional { REDISMODULE_CMD_ARG_OPTIONAL } else { 0 };
    let multiple = if arg.is_multiple { REDISMODULE_CMD_ARG_MULTIPLE } else { 0 };
    // SAFETY: zero is valid for every field of a `RedisModuleCommandArg`.
    let empty: RedisModuleCommandArg = unsafe { std::mem::zeroed() };
    RedisModuleCommandArg {
        name: arg.name.as_ptr(),
        type_: kind,
        key_spec_index: if matches!(arg.kind, ArgKind::Key) { 0 } else { -1 },
        token: arg.token.map_or(std::ptr::null(), CStr::as_ptr),
        flags: (optional | multiple) as c_int,
        subargs: arg_list(choices, lists),
        display_text: arg.display.map_or(std::ptr::null(), CStr::as_ptr),
        ..empty
    }
}

unsafe extern "C" fn called<F: Fn(Context<'_>, &[Name<'_>]) -> Reply + Copy>(
    ctx: *mut raw::RedisModuleCtx,
    argv: *mut *mut raw::RedisModuleString,
    argc: c_int,
) -> c_int {
    let args: SmallVec<Name<'_>, 8>;
    // SAFETY: the server keeps `ctx` and the `argc` strings valid until this function returns.
    // `Handler::new` received a value of `F`. `args` is a copy, so only `request` refers to `argv`.
    let (ctx, request, handler) = unsafe {
        args = SmallVec::from(Name::all_from_raw(argv, argc));
        (Context::from_raw(ctx), Request::new(argv, argc), function::<F>())
    };
    let Some(ctx) = ctx.map(|ctx| ctx.with_request(&request)) else { return OK };
    let reply = guarded(|| handler(ctx, &args));
    guarded(|| match &reply {
        Some(reply) => ctx.reply(reply),
        None => {
            ctx.reply(&Reply::Error("ERR internal error in redislock: see the server log".into()))
        }
    });
    OK
}
