//! Copies keys with DUMP and RESTORE, and leaves out locks.

use crate::failure::{FAILED, Failure, Result};
use crate::server::{Server, explain};
use redis_lock_client::redis::{Value, cmd, pipe};
use std::collections::BTreeSet;

const BATCH: usize = 500;

pub struct Copier {
    pub old: Server,
    pub new: Server,
    /// The databases that have had keys since the start.
    dbs: BTreeSet<i64>,
    streams: BTreeSet<Vec<u8>>,
}

impl Copier {
    pub fn new(old: Server, new: Server) -> Self {
        Self { old, new, dbs: BTreeSet::new(), streams: BTreeSet::new() }
    }

    /// Calls `after_batch` with the number of keys so far.
    pub fn copy_all(&mut self, mut after_batch: impl FnMut(usize) -> Result) -> Result {
        let mut count = 0;
        self.in_each_db(|copier| {
            let mut cursor = 0;
            loop {
                let (next, keys): (u64, Vec<Vec<u8>>) =
                    copier.old.call(cmd("SCAN").arg(cursor).arg("COUNT").arg(BATCH))?;
                copier.copy(&keys)?;
                count += keys.len();
                after_batch(count)?;
                if next == 0 {
                    return Ok(());
                }
                cursor = next;
            }
        })
    }

    pub fn copy_again(&mut self, keys: &[Vec<u8>]) -> Result {
        self.in_each_db(|copier| copier.copy(keys))
    }

    /// Copies what changes without a message: the consumer groups of streams, and functions. Then
    /// waits for the replicas of the new server.
    pub fn finish(&mut self) -> Result {
        self.copy_again(&Vec::from_iter(self.streams.clone()))?;
        let libraries: Vec<Value> = self.old.call(cmd("FUNCTION").arg("LIST"))?;
        if !libraries.is_empty() {
            let dump: Vec<u8> = self.old.call(cmd("FUNCTION").arg("DUMP"))?;
            self.new.call::<()>(cmd("FUNCTION").arg("RESTORE").arg(dump).arg("REPLACE"))?;
        }
        let replicas = self.new.replicas()?.len();
        if self.new.call::<usize>(cmd("WAIT").arg(replicas).arg(8_000))? < replicas {
            return Err(Failure::new(FAILED, "a replica of the new server is behind"));
        }
        match self.new.info("stats")?.get("evicted_keys").unwrap_or(0_u64) {
            0 => Ok(()),
            _ => Err(Failure::new(
                FAILED,
                "the new server has evicted keys: restart it with more memory",
            )),
        }
    }

    fn in_each_db(&mut self, mut work: impl FnMut(&mut Self) -> Result) -> Result {
        let used = self.old.info("keyspace")?;
        self.dbs
            .extend(used.keys().filter_map(|name| name.strip_prefix("db")?.parse::<i64>().ok()));
        for db in self.dbs.clone() {
            self.old.select(db)?;
            self.new.select(db)?;
            work(self)?;
        }
        Ok(())
    }

    fn copy(&mut self, keys: &[Vec<u8>]) -> Result {
        for keys in keys.chunks(BATCH) {
            let (mut read, mut write) = (pipe(), pipe());
            for key in keys {
                read.cmd("TYPE").arg(key).pttl(key).cmd("DUMP").arg(key);
            }
            let values: Vec<(String, i64, Option<Vec<u8>>)> = read
                .atomic()
                .query(&mut self.old.connection)
                .map_err(|it| explain(&self.old.name, &it))?;
            for (key, (kind, ttl_ms, dump)) in keys.iter().zip(values) {
                // For RESTORE, 0 means that the key does not expire.
                let ttl_ms = if ttl_ms < 0 { 0 } else { ttl_ms.max(1) };
                match dump.filter(|_| kind != "redislock") {
                    Some(dump) => {
                        write.cmd("RESTORE").arg(key).arg(ttl_ms).arg(dump).arg("REPLACE")
                    }
                    None => write.unlink(key),
                };
                if kind == "stream" {
                    self.streams.insert(key.clone());
                }
            }
            write.exec(&mut self.new.connection).map_err(|it| explain(&self.new.name, &it))?;
        }
        Ok(())
    }
}
