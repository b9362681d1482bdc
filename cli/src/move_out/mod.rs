//! `redis-lock move-out`
//!
//! Copies all keys while clients write, and again those that have changed. Then the old servers refuse
//! writes, and a last round copies the rest. So the new server has each write that a client has seen
//! succeed.

mod changes;
mod copier;

use crate::address::Address;
use crate::failure::{FAILED, Failure, Result};
use crate::locks::Fields;
use crate::output::Output;
use crate::server::{Server, masters};
use changes::Changes;
use copier::Copier;
use redis_lock_client::redis::{ConnectionInfo, ToRedisArgs, cmd};
use serde_json::json;

/// Clients can change keys faster than they are copied, so the rounds need a limit.
const MAX_ROUNDS: usize = 10;
const FEW_KEYS: usize = 1_000;
/// No master has that many replicas. Unlike CLIENT PAUSE, this has no time limit.
const REFUSE_WRITES: [(&str, u32); 2] =
    [("min-replicas-to-write", 1_000), ("min-replicas-max-lag", 10)];

pub fn move_out(from: &Address, to: &Address, out: Output) -> Result {
    let mut copier = Copier::new(only_master(from)?, only_master(to)?);
    check_new(&mut copier.new)?;
    // A replica must refuse writes too, in case it is promoted.
    let mut old_servers = Vec::new();
    for host in copier.old.replicas()?.iter().chain([&copier.old.host]) {
        old_servers.push((host.clone(), Server::connect(host)?.settings("min-replicas-*")?));
    }
    if let Err(failure) = copy(from, &mut copier, old_servers.iter().map(|it| it.0.clone()), out) {
        for (host, settings) in &old_servers {
            configure(host, settings).unwrap_or_else(|it| out.warn(&it.message));
        }
        let cure = "keep using the old server, empty the new one, and try again";
        return Err(Failure::new(failure.code, format!("{}; {cure}", failure.message)));
    }
    let (old, new) = (&copier.old.name, &copier.new.name);
    let text = format!(
        "{new} has everything except locks, and {old} refuses writes. Switch your clients now."
    );
    out.print(&text, &json!({ "old": old, "new": new }))
}

fn copy(
    from: &Address,
    copier: &mut Copier,
    mut old_servers: impl Iterator<Item = ConnectionInfo>,
    out: Output,
) -> Result {
    let progress = out.progress("copying");
    let before = history(&mut copier.old)?;
    let mut changes = Changes::follow(&copier.old.host)?;
    copier.copy_all(|count| {
        progress.set_message(format!("copied {count} keys"));
        changes.receive()
    })?;
    for _ in 0..MAX_ROUNDS {
        let keys = changes.take()?;
        progress.set_message(format!("copying {} changed keys", keys.len()));
        copier.copy_again(&keys)?;
        if keys.len() < FEW_KEYS {
            break;
        }
    }
    old_servers.try_for_each(|host| configure(&host, &REFUSE_WRITES))?;
    copier.copy_again(&changes.take()?)?;
    copier.finish()?;
    match history(&mut only_master(from)?)? == before {
        true => Ok(()),
        false => {
            Err(Failure::new(FAILED, "a failover, FLUSHDB, FLUSHALL or SWAPDB spoilt the copy"))
        }
    }
}

fn configure(host: &ConnectionInfo, settings: impl ToRedisArgs) -> Result {
    Server::connect(host)?.call(cmd("CONFIG").arg("SET").arg(settings))
}

/// Returns fields of INFO that change with each event that [`Changes`] cannot follow.
fn history(server: &mut Server) -> Result<[Option<String>; 4]> {
    let info = server.info("everything")?;
    Ok(["master_replid", "cmdstat_flushdb", "cmdstat_flushall", "cmdstat_swapdb"]
        .map(|it| info.get(it)))
}

fn only_master(address: &Address) -> Result<Server> {
    let mut servers = masters(address)?;
    let hello: Fields = servers[0].call(&cmd("HELLO"))?;
    if servers.len() > 1 || hello.text("mode") != "standalone" || hello.text("role") != "master" {
        let text = "move-out needs a single master, not a replica, a cluster or a majority";
        return Err(Failure::usage(format!("{}: {text}", servers[0].name)));
    }
    Ok(servers.remove(0))
}

fn check_new(server: &mut Server) -> Result {
    let problem = if crate::locks::module(server)?.is_some() {
        "has loaded redis-lock"
    } else if !server.info("keyspace")?.is_empty() {
        "is not empty"
    } else {
        return Ok(());
    };
    Err(Failure::usage(format!("the new server {} {problem}", server.name)))
}
