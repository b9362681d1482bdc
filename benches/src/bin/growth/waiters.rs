//! Many connections that wait for one lock. BLPOP shows what the connections alone cost.

use crate::probe::{cpu_us, until, watch};
use crate::table::Figures;
use crate::{Arguments, tasks};
use redis_lock_bench::{Command, Connect, Connection, OWNER, Result};
use redis_lock_testkit::Server;

pub fn measure(arguments: &Arguments, count: u64) -> Result<Figures> {
    // The module reserves a tenth of the connections for clients that do not wait.
    let clients = format!("maxclients {}", count * 5 / 4 + 100);
    let server = arguments.start(&[&format!("redislock.max-waiters {count}"), &clients])?;
    let acquire = Command::new(&format!("LOCK.ACQUIRE lock {OWNER} 600000 BLOCK 60000"), ":");
    let turn = [acquire.clone(), Command::new(&format!("LOCK.RELEASE lock {OWNER}"), ":1")];
    let hold = ["LOCK.ACQUIRE", "lock", "holder", "600000"];
    let mut holder = server.connect()?;
    let mut figures = Figures::default();

    holder.call(&hold)?;
    let mut waiting = Vec::new();
    tasks::fill(&mut figures, &server, count, || {
        waiting = block(&server, &turn, count)?;
        Ok(())
    })?;
    let cpu = cpu_us(&server)?;
    let turns = watch(&server, || {
        holder.call(&["LOCK.RELEASE", "lock", "holder"])?;
        waiting.iter_mut().try_for_each(|it| it.receive(&acquire).map(drop))
    })?;
    figures.add("hand-over: CPU time, µs", (cpu_us(&server)? - cpu) / count as f64);
    figures.pause("each has a turn", turns.pause);
    drop(waiting);

    holder.call(&hold)?;
    for (name, wait) in [("BLOCK", acquire), ("BLPOP", Command::new("BLPOP list 60", ""))] {
        let wait = [wait];
        until(&server, "clients", "connected_clients", "2")?;
        let waiting = block(&server, &wait, count)?;
        let closing = watch(&server, || {
            drop(waiting);
            until(&server, "clients", "blocked_clients", "0")
        })?;
        figures.pause(&format!("all disconnect, {name}"), closing.pause);

        let _waiting = block(&server, &wait, count)?;
        let demotion = watch(&server, || tasks::demote(&mut Figures::default(), &server))?;
        figures.pause(&format!("demotion, {name}"), demotion.pause);
    }
    Ok(figures)
}

/// Opens `count` connections, and sends commands that block each of them.
fn block(server: &Server, commands: &[Command], count: u64) -> Result<Vec<Connection>> {
    let mut connections = Vec::new();
    for owner in 0..count {
        let mut connection = server.connect()?;
        // Without a round trip, new connections would overflow the server's backlog.
        connection.call(&["PING"])?;
        connection.send(commands, owner..owner + 1)?;
        connections.push(connection);
    }
    until(server, "clients", "blocked_clients", &count.to_string())?;
    Ok(connections)
}
