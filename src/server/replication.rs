//! How far replicas are in the replication stream. The module API has no functions for this, so the
//! module calls the server's own commands.

use super::api::{Context, server, slice};
use redis_module::raw;
use std::ffi::CStr;
use std::ptr::NonNull;
use std::sync::OnceLock;

/// The state of a master, as ROLE reports it.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Replication {
    /// The replication offset of the master.
    pub offset: u64,
    /// For each connected replica, its address and the offset that it has confirmed.
    pub replicas: Vec<(String, u64)>,
}

struct Reply(NonNull<raw::RedisModuleCallReply>);

impl Reply {
    /// Calls a command with up to two arguments.
    fn of(ctx: Context<'_>, command: &CStr, args: [&CStr; 2], format: &CStr) -> Option<Self> {
        // SAFETY: `format` tells how many of the C strings the server reads.
        let reply = unsafe {
            let (command, [a, b]) = (command.as_ptr(), args.map(CStr::as_ptr));
            server!(RedisModule_Call)(ctx.as_ptr(), command, format.as_ptr(), a, b)
        };
        NonNull::new(reply).map(Self)
    }
}

impl Drop for Reply {
    fn drop(&mut self) {
        // SAFETY: the module owns the reply, and nothing else frees it.
        unsafe { server!(RedisModule_FreeCallReply)(self.0.as_ptr()) };
    }
}

/// Returns an element of an array reply. Returns null if `reply` is null, or is too short.
fn element(reply: *mut raw::RedisModuleCallReply, index: usize) -> *mut raw::RedisModuleCallReply {
    if reply.is_null() {
        return reply;
    }
    // SAFETY: the reply is valid. If it is not an array, the server returns null.
    unsafe { server!(RedisModule_CallReplyArrayElement)(reply, index) }
}

fn text<'a>(reply: *mut raw::RedisModuleCallReply) -> &'a str {
    if reply.is_null() {
        return "";
    }
    let mut length = 0;
    // SAFETY: the reply is valid, and the callers copy the text before they free the reply.
    unsafe {
        let bytes = server!(RedisModule_CallReplyStringPtr)(reply, &mut length);
        str::from_utf8(slice(bytes, length)).unwrap_or_default()
    }
}

impl Context<'_> {
    /// Returns the offsets of this master and its replicas, or `None` on a replica, or if ROLE has
    /// been renamed. Reading the addresses takes longer, so they are empty unless needed.
    pub fn replication(self, with_addresses: bool) -> Option<Replication> {
        let reply = Reply::of(self, c"ROLE", [c"", c""], c"")?;
        let role = reply.0.as_ptr();
        if text(element(role, 0)) != "master" {
            return None;
        }
        // SAFETY: the reply is valid. If it is not an integer, the server returns a negative number.
        let offset = unsafe { server!(RedisModule_CallReplyInteger)(element(role, 1)) };
        let list = element(role, 2);
        let replicas = (0..).map_while(|index| {
            let replica = element(list, index);
            (!replica.is_null()).then(|| {
                let address = match with_addresses {
                    true => format!("{}:{}", text(element(replica, 0)), text(element(replica, 1))),
                    false => String::new(),
                };
                (address, text(element(replica, 2)).parse().unwrap_or_default())
            })
        });
        Some(Replication { offset: u64::try_from(offset).ok()?, replicas: replicas.collect() })
    }

    /// Makes this replica report its replication offset to its master. Otherwise, a replica reports
    /// its offset only once a second.
    ///
    /// Does nothing if an I/O thread may own the master's connection. The main thread then owns it
    /// only during a command of the master, and the offset does not include that command yet. Such
    /// a replica depends on [`Context::ask_for_offsets`].
    pub fn report_offset(self) {
        if !self.kind().gives_master_to_io_thread {
            drop(Reply::of(self, c"REPLCONF", [c"GETACK", c"*"], c"cc"));
        }
    }

    /// Makes the replicas report an offset that includes all earlier transactions, as WAIT does.
    /// The server must accept writes.
    ///
    /// Does nothing on Valkey, where a command without a key can cancel a slot migration, and where
    /// [`Context::report_offset`] always works.
    pub fn ask_for_offsets(self) {
        if self.kind().is_valkey {
            return;
        }
        // SAFETY: the arguments match the format `cc`: two C strings. `A` omits the AOF.
        unsafe {
            server!(RedisModule_Replicate)(
                self.as_ptr(),
                c"REPLCONF".as_ptr(),
                c"Acc".as_ptr(),
                c"GETACK".as_ptr(),
                c"*".as_ptr(),
            );
        }
    }

    /// Reads INFO at the first use, because the server starts its I/O threads after it has loaded
    /// the module. Redis cannot change their number later.
    fn kind(self) -> Kind {
        static KIND: OnceLock<Kind> = OnceLock::new();
        *KIND.get_or_init(|| {
            let field = |name| self.server_info(c"server", name);
            let version = field(c"redis_version").unwrap_or_default();
            let version = version.split('.').map_while(|part| part.parse::<u32>().ok());
            Kind {
                is_valkey: field(c"valkey_version").is_some(),
                // The release candidates of 8.6 are called 8.5. Valkey calls itself Redis 7.2.
                gives_master_to_io_thread: version.ge([8, 5])
                    && field(c"io_threads_active").is_none_or(|is_active| is_active != "0"),
            }
        })
    }
}

/// Differences between servers that no function of the module API reveals.
#[derive(Clone, Copy)]
struct Kind {
    is_valkey: bool,
    gives_master_to_io_thread: bool,
}
