//! Checks ACL permissions, mostly those of the client that has sent the current command.

use super::api::{Context, Name, OK, OwnedName, server};
use super::call::NO_USER;
use redis_module::raw;
use std::ffi::{c_int, c_void};
use std::ptr::NonNull;
use std::sync::OnceLock;

/// From version 8.1.1 of Redis and of Valkey, `RedisModule_GetCurrentUserName` returns null for a
/// client without a user. Older servers can crash.
const ALLOWS_NO_USER: c_int = 0x08_01_01;
/// From this version, `RedisModule_Call` has the flag `D`, which makes all checks and runs nothing.
const HAS_DRY_RUN: [u8; 3] = [7, 2, 0];

/// `RedisModule_ACLCheckPermissions`, which only Valkey 9.1 and newer have. The arguments are the
/// user, a command, the length of the command, the database, and the reason for a refusal.
type CheckPermissions = unsafe extern "C" fn(
    *mut raw::RedisModuleUser,
    *mut *mut raw::RedisModuleString,
    c_int,
    c_int,
    *mut c_int,
) -> c_int;

fn check_with_database() -> Option<CheckPermissions> {
    static CHECK: OnceLock<Option<CheckPermissions>> = OnceLock::new();
    *CHECK.get_or_init(|| {
        let mut check: Option<CheckPermissions> = None;
        // SAFETY: the server stores a pointer to the function, or changes nothing.
        unsafe {
            let name = c"RedisModule_ACLCheckPermissions".as_ptr();
            server!(RedisModule_GetApi)(name, (&raw mut check).cast::<c_void>());
        }
        check
    })
}

/// A user of the server's ACL. It is `None` for a user that another module has created, because the
/// server cannot find that user by its name.
pub struct User(Option<NonNull<raw::RedisModuleUser>>);

impl User {
    pub fn named(name: Name<'_>) -> Self {
        // SAFETY: `Name` guarantees a valid string.
        Self(NonNull::new(unsafe { server!(RedisModule_GetModuleUserFromUserName)(name.as_ptr()) }))
    }

    /// Returns whether the rules plainly allow each command on each key. That is much faster than a
    /// check of several commands, because the server keeps the text of the rules.
    pub fn has_all_rights(&self) -> bool {
        self.rules_pass(|rules| {
            let mut words = rules.rsplit(|byte| *byte == b' ');
            words.next() == Some(b"+@all")
                && words.find(|word| !matches!(*word, b"&*" | b"resetchannels" | b"alldbs"))
                    == Some(b"~*")
        })
    }

    /// Returns whether any selector may read the pattern `*`.
    pub fn has_pattern_of_all_keys(&self) -> bool {
        self.rules_pass(|rules| {
            rules.split(|byte| b" (".contains(byte)).any(|word| matches!(word, b"~*" | b"%R~*"))
        })
    }

    /// Checks the rules in the form in which `ACL LIST` shows them.
    fn rules_pass(&self, check: impl FnOnce(&[u8]) -> bool) -> bool {
        // SAFETY: the module looks up all API functions before any of its other code runs.
        let describe = unsafe { raw::RedisModule_GetModuleUserACLString };
        let (Some(user), Some(describe)) = (self.0, describe) else { return false };
        // SAFETY: the user is valid. The server returns a string of its own, which this function
        // frees after its last use.
        unsafe {
            let rules = describe(user.as_ptr());
            let has_passed = check(Name::from_raw(rules).bytes());
            server!(RedisModule_FreeString)(std::ptr::null_mut(), rules);
            has_passed
        }
    }

    fn passes(&self, check: impl FnOnce(*mut raw::RedisModuleUser) -> c_int) -> bool {
        self.0.is_some_and(|user| check(user.as_ptr()) == OK)
    }

    /// Like [`User::may_run`], for a command that no client has sent.
    pub fn may_run_words(&self, db: u32, command: &[&[u8]]) -> bool {
        let words: Vec<_> = command.iter().map(|word| OwnedName::new(word)).collect();
        let words: Vec<_> = words.iter().map(OwnedName::name).collect();
        self.may_run(db, &words)
    }

    /// The command must have the right number of arguments.
    pub fn may_run(&self, db: u32, command: &[Name<'_>]) -> bool {
        let (Ok(db), Ok(count)) = (c_int::try_from(db), c_int::try_from(command.len())) else {
            return false;
        };
        let args = command.as_ptr().cast::<*mut raw::RedisModuleString>().cast_mut();
        // SAFETY: `passes` provides a valid user. `args` contains `count` valid strings, which the
        // server only reads. The server accepts null for the reason.
        self.passes(|user| unsafe {
            match check_with_database() {
                Some(check) => check(user, args, count, db, std::ptr::null_mut()),
                // On Valkey 9.1, this older function refuses every user that has a rule for
                // databases.
                None => server!(RedisModule_ACLCheckCommandPermissions)(user, args, count),
            }
        })
    }
}

impl Drop for User {
    fn drop(&mut self) {
        if let Some(user) = self.0 {
            // SAFETY: the server has allocated the user for this value, and nothing else frees it.
            unsafe { server!(RedisModule_FreeModuleUser)(user.as_ptr()) };
        }
    }
}

impl Context<'_> {
    /// Returns whether the ACL rules allow the client to publish to a channel.
    pub fn may_publish(self, channel: Name<'_>) -> bool {
        let flags = raw::REDISMODULE_CMD_CHANNEL_PUBLISH as c_int;
        // SAFETY: `is_allowed` passes a valid user, and `Name` guarantees a valid channel.
        self.is_allowed(|user| unsafe {
            server!(RedisModule_ACLCheckChannelPermissions)(user, channel.as_ptr(), flags)
        })
    }

    /// Returns whether the ACL rules allow the client to read a key.
    pub fn may_read(self, key: Name<'_>) -> bool {
        let flags = raw::REDISMODULE_CMD_KEY_ACCESS as c_int;
        // SAFETY: `is_allowed` passes a valid user, and `Name` guarantees a valid key.
        self.is_allowed(|user| unsafe {
            server!(RedisModule_ACLCheckKeyPermissions)(user, key.as_ptr(), flags)
        })
    }

    /// Returns whether the ACL rules allow the client to run a command in its present database.
    pub fn may_run(self, command: &[&[u8]]) -> bool {
        self.check_command(self.db(), command)
    }

    /// Returns whether the ACL rules allow the client to run a command in a database. Returns true if
    /// the server has no ACL rules for databases.
    ///
    /// Every refusal counts. For a user with several selectors, the server names only one reason,
    /// and names the database only if there is no other reason.
    pub fn may_run_in(self, db: u32, command: &[&[u8]]) -> bool {
        check_with_database().is_none() || self.check_command(db, command)
    }

    fn check_command(self, db: u32, command: &[&[u8]]) -> bool {
        self.with_user(|user| user.may_run_words(db, command)).unwrap_or(true)
    }

    /// Returns the index of the first command that the ACL rules forbid. That command gets an entry
    /// in ACL LOG. No command runs.
    pub fn first_forbidden(self, commands: &[&[Name<'_>]]) -> Option<usize> {
        let db = self.db();
        let is_forbidden =
            |user: &User, command| !user.may_run(db, command) && self.refuses(user, command);
        self.with_user(|user| commands.iter().position(|command| is_forbidden(user, command)))?
    }

    /// Lets the server itself refuse a command that [`User::may_run`] has refused, so that ACL LOG
    /// names the right reason. Returns false if the server allows the command after all. That happens
    /// if another module has created the user.
    fn refuses(self, user: &User, command: &[Name<'_>]) -> bool {
        let (name, args) = (command[0].up_to_zero(), &command[1..]);
        if self.version().number >= HAS_DRY_RUN {
            return self.call(name, c"CEDv", args).1 == Some(libc::EACCES);
        }
        // Servers before 7.0.6 lack this function. They must get the error that names their version.
        // SAFETY: the module looks up all API functions before any of its other code runs.
        let set_user = unsafe { raw::RedisModule_SetContextUser };
        if let (Some(user), Some(set_user)) = (user.0, set_user) {
            // The call repeats the check that has just failed, for the same user. So it cannot run.
            // SAFETY: `Context` and `User` guarantee valid pointers, and the context forgets the
            // user before it is freed.
            unsafe {
                set_user(self.as_ptr(), user.as_ptr());
                self.call(name, c"C!Ev", args);
                set_user(self.as_ptr(), std::ptr::null());
            }
        }
        true
    }

    /// Returns whether the closure `check` allows an operation for the client's ACL user. Returns
    /// true if another module has called the command without a user.
    fn is_allowed(self, check: impl FnOnce(*mut raw::RedisModuleUser) -> c_int) -> bool {
        self.with_user(|user| user.passes(check)).unwrap_or(true)
    }

    /// Calls `ask` with the client's ACL user. Returns `None` if another module has called the
    /// command without a user.
    fn with_user<R>(self, ask: impl FnOnce(&User) -> R) -> Option<R> {
        let name = NonNull::new(self.user_name())?;
        // SAFETY: `Context` guarantees a valid pointer. The server allocates `name`, and this
        // function frees it.
        let user = unsafe {
            let user = User::named(Name::from_raw(name.as_ptr()));
            server!(RedisModule_FreeString)(self.as_ptr(), name.as_ptr());
            user
        };
        Some(ask(&user))
    }

    /// Returns the name of the client's ACL user, which the caller must free, or null without a user.
    fn user_name(self) -> *mut raw::RedisModuleString {
        // SAFETY: `Context` guarantees a valid pointer. An older server gets to the last call only if
        // the client has a user.
        unsafe {
            if server!(RedisModule_GetServerVersion)() < ALLOWS_NO_USER {
                // This call finds the user of a connection, but not the user of a script or a
                // module.
                let id = self.client_id();
                let name = server!(RedisModule_GetClientUserNameById)(self.as_ptr(), id);
                if !name.is_null() || !self.has_user() {
                    return name;
                }
            }
            server!(RedisModule_GetCurrentUserName)(self.as_ptr())
        }
    }

    /// Returns whether the current command runs on behalf of an ACL user. This check is slow.
    fn has_user(self) -> bool {
        // LOCK.FENCE needs a key, so this call always fails. The server checks the number of
        // arguments before it checks the user's permissions, so the ACL log gets no entry.
        self.call(c"LOCK.FENCE", c"Cv", &[]).1 != Some(NO_USER)
    }
}
