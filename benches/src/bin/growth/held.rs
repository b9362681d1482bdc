//! Many held locks. Strings with a TTL show which costs the server has without locks.

use crate::probe::{time, until, watch};
use crate::table::Figures;
use crate::{Arguments, tasks};
use redis_lock_bench::{Command, OWNER, Result};

/// A way to hold a key. `@` in a command stands for the owner.
pub struct Kind {
    pub name: &'static str,
    acquire: &'static str,
    reply: &'static str,
    release: &'static str,
}

const LOCKS: Kind = Kind {
    name: "locks",
    acquire: "LOCK.ACQUIRE lock:# @ 3600000",
    reply: ":",
    release: "LOCK.RELEASE lock:# @",
};

pub const KINDS: [Kind; 3] = [
    LOCKS,
    Kind {
        name: "with NOTIFY",
        acquire: "LOCK.ACQUIRE lock:# @ 3600000 NOTIFY redislock:f81d4fae7dec11d0a76500a0c91e6bf6",
        ..LOCKS
    },
    Kind {
        name: "strings",
        acquire: "SET lock:# @ NX PX 3600000",
        reply: "+OK",
        release: "DEL lock:#",
    },
];

pub fn measure(arguments: &Arguments, kind: &Kind, count: u64) -> Result<Figures> {
    let acquire = [Command::new(&kind.acquire.replace('@', OWNER), kind.reply)];
    let release = [Command::new(&kind.release.replace('@', OWNER), ":1")];
    let mut figures = Figures::default();
    let server = arguments.start(&[])?;
    let fill = || server.connect()?.run(&acquire, 0..count);
    tasks::fill(&mut figures, &server, count, fill)?;
    figures.pause("INFO", time(&server, &["INFO", "everything"])?);
    figures.pause("LOCK.LIST", time(&server, &["LOCK.LIST", "0"])?);
    tasks::persist(&mut figures, &server)?;

    let replica = arguments.start(&[])?;
    tasks::fail_over(&mut figures, &server, &replica)?;
    // The replies also prove that the replica has received every lock.
    let releases = watch(&replica, || replica.connect()?.run(&release, 0..count))?;
    figures.pause("RELEASE of all", releases.pause);
    drop(replica);

    let flush = watch(&server, || {
        server.connect()?.call(&["FLUSHALL", "ASYNC"])?;
        until(&server, "modules", "redislock_locks", "0")?;
        until(&server, "memory", "lazyfree_pending_objects", "0")
    })?;
    figures.cost("FLUSHALL ASYNC", flush);
    fill()?;
    tasks::demote(&mut figures, &server)?;
    figures.pause("FLUSHALL SYNC", time(&server, &["FLUSHALL", "SYNC"])?);
    Ok(figures)
}
