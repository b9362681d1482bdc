//! Keeps a master from evicting keys, and restores its eviction policy afterwards.
//!
//! Requests and replies count toward `maxmemory`, and the size of a reply is not known in advance.
//! `maxmemory 0` would also prevent evictions, but would let clients fill the machine.
//! Copying a compressed list can need memory for its uncompressed size.
//!
//! If the policy was LFU, keys that are used or copied meanwhile get an arbitrary LFU counter.

use super::fence::Fence;
use super::settings::Saved;
use crate::clock::now;
use crate::failure::{FAILED, Failure, NO_SERVER, Result};
use crate::output::Output;
use crate::server::Server;
use redis_lock_client::redis::cmd;
use std::thread::sleep;
use std::time::Duration;

const NO_EVICTION: [(&str, &str); 1] = [("maxmemory-policy", "noeviction")];
/// A server with less free memory is full, as a cache usually is.
const MIN_FREE_BYTES: i64 = 1 << 20;
/// A server frees large values in the background.
const MAX_FREEING: Duration = Duration::from_secs(1);
const POLL: Duration = Duration::from_millis(20);

/// The policy of a master that can evict keys.
pub struct Policy {
    saved: Saved,
    /// The ID and the address of each connection of the copy. After a restart, an ID alone could
    /// name another client.
    connections: Vec<(String, String)>,
}

impl Policy {
    /// Returns `None` if the server cannot evict. `others` are further connections to this server.
    pub fn read(server: &mut Server, others: &mut [&mut Server]) -> Result<Option<Self>> {
        let Some(free_bytes) = free_bytes(server)? else { return Ok(None) };
        if free_bytes < MIN_FREE_BYTES {
            let text = "is full, and would reply with OOM during the move: raise its maxmemory";
            return Err(Failure::new(NO_SERVER, format!("{} {text}", server.name)));
        }
        let saved = Saved::read(server, &NO_EVICTION)?;
        if saved.equals(&NO_EVICTION) {
            return Ok(None);
        }
        // Find out whether the server refuses CONFIG SET before anything has changed.
        saved.restore(server)?;
        let mut connections = vec![identify(server)?];
        for other in others {
            connections.push(identify(other)?);
        }
        Ok(Some(Self { saved, connections }))
    }

    pub fn command(&self) -> String {
        self.saved.command()
    }

    pub fn suspend(&self) -> Result {
        Server::connect(&self.saved.host)?.call(cmd("CONFIG").arg("SET").arg(&NO_EVICTION))
    }

    /// Ends the connections of the copy, and restores the policy unless that would evict keys.
    pub fn resume(&self, out: Output) -> Result {
        self.try_resume(out).map_err(|Failure { code, message }| {
            Failure::new(code, format!("{message}; to let it evict again, run: {}", self.command()))
        })
    }

    fn try_resume(&self, out: Output) -> Result {
        let mut server = Server::connect(&self.saved.host)?;
        // After a signal the copy goes on, and a lost connection can still hold a large reply. If
        // this user may not end the connections, the memory is still checked.
        for (id, address) in &self.connections {
            let _ = server.call::<()>(cmd("CLIENT").arg(("KILL", "ID", id, "ADDR", address)));
        }
        let start = now();
        while free_bytes(&mut server)?.is_some_and(i64::is_negative) {
            if now() - start > MAX_FREEING {
                let text = "is above its maxmemory, so it keeps the policy noeviction and refuses \
                            writes: raise its maxmemory first, or it loses keys";
                return Err(Failure::new(FAILED, format!("{} {text}", server.name)));
            }
            sleep(POLL);
        }
        if !Fence::is_raised(&mut server)? {
            return self.saved.restore(&mut server);
        }
        // CONFIG REWRITE would save the fence too.
        if self.saved.restore_in_memory(&mut server)? {
            let cure = "if you use it again, let it accept writes, and run CONFIG REWRITE";
            out.warn(&format!("{} may have saved noeviction in its file: {cure}", server.name));
        }
        Ok(())
    }
}

/// Returns `None` if the server has no limit.
fn free_bytes(server: &mut Server) -> Result<Option<i64>> {
    let info = server.info("memory")?;
    let [limit, used, not_counted] = ["maxmemory", "used_memory", "mem_not_counted_for_evict"]
        .map(|field| info.get::<i64>(field).unwrap_or_default());
    Ok((limit != 0).then_some(limit - used + not_counted))
}

fn identify(connection: &mut Server) -> Result<(String, String)> {
    let line: String = connection.call(cmd("CLIENT").arg("INFO"))?;
    // The path of a Unix socket can contain spaces.
    let between = |start, end| Some(line.split_once(start)?.1.split_once(end)?.0.to_owned());
    let unknown = || Failure::new(FAILED, format!("{}: CLIENT INFO has no ID", connection.name));
    between("id=", " ").zip(between(" addr=", " laddr=")).ok_or_else(unknown)
}
