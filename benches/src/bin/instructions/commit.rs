//! Compares LOCK.COMMIT with the script that it replaces. Each client lowers a stock and records a
//! winner, and waits for each reply. With replicas, WAIT follows the script in one pipeline.

use redis_lock_bench::callgrind::Counter;
use redis_lock_bench::{Command, Connect, Result, wait, with_replicas};
use redis_lock_testkit::{Config, Server};
use std::path::Path;

const COUPONS: u64 = 1_024;

/// The most that a commit without replicas may cost, as a share of the script's instructions.
const MAX_SHARE: f64 = 0.9;

const SCRIPT: &str = "\
    if redis.call('LOCK.FENCE', KEYS[1], ARGV[1]) == 0 then \
        return redis.error_reply('STALE the lock was lost') \
    end \
    return {redis.call('DECR', KEYS[2]), redis.call('RPUSH', KEYS[3], ARGV[2])}";

/// The instructions of the master for one coupon.
struct Costs {
    commit: u64,
    script: u64,
}

impl Costs {
    fn share(&self) -> f64 {
        self.commit as f64 / self.script as f64
    }

    fn print(&self, name: &str) {
        println!("| {name} | {} | {} | {:.2} |", self.commit, self.script, self.share());
    }
}

/// Prints the table. Fails if a commit without replicas costs too much.
pub fn compare(config: &Config, folder: &Path) -> Result<()> {
    println!("| instructions for `DECR` and `RPUSH` | LOCK.COMMIT | script | ratio |");
    println!("|---|---:|---:|---:|");
    let (mut counter, server) = Counter::start(config.clone(), &folder.join("commit"))?;
    let alone = count(&mut counter, &server, 1, &[])?;
    alone.print("without replicas");
    drop(server);

    let settings = ["appendonly yes", "redislock.confirm-grants yes", "repl-diskless-sync-delay 0"];
    let config = config.clone().with(&settings);
    let (mut counter, master) = Counter::start(config.clone(), &folder.join("confirmed"))?;
    let group = with_replicas(master, &config, 2);
    let mut client = group.client(0);
    wait("the master has all answers", || client.info("redislock_one_holder") == "ok")?;
    // Each command is slower for ten more seconds, in which the master accepts late answers.
    std::thread::sleep(std::time::Duration::from_secs(12));
    let wait = [Command::new("WAIT 2 1000", ":")];
    count(&mut counter, &group.servers[0], 1, &wait)?.print("confirmed, one client");
    count(&mut counter, &group.servers[0], 16, &wait)?.print("confirmed, 16 clients");

    if alone.share() > MAX_SHARE {
        return Err(format!("a commit costs more than {MAX_SHARE} of the script").into());
    }
    Ok(())
}

fn count(
    counter: &mut Counter,
    server: &Server,
    clients: u64,
    after_script: &[Command],
) -> Result<Costs> {
    let mut connection = server.connect()?;
    let token = connection.call(&["LOCK.ACQUIRE", "lock", "alice", "600000"])?;
    let hash = connection.call(&["SCRIPT", "LOAD", SCRIPT])?;
    let commit = format!("LOCK.COMMIT lock {token} 2 DECR stock 3 RPUSH winners #");
    let script = format!("EVALSHA {hash} 3 lock stock winners {token} #");
    let mut connections = Result::<Vec<_>>::from_iter((0..clients).map(|_| server.connect()))?;
    let mut cost = |name, commands: &[Command]| {
        let mut hand_out = || {
            for round in 0..COUPONS / clients {
                for connection in &mut connections {
                    connection.send(commands, round..round + 1)?;
                }
                for connection in &mut connections {
                    commands.iter().try_for_each(|it| connection.receive(it).map(drop))?;
                }
            }
            Ok(())
        };
        // Valgrind is slow when it first meets a piece of code.
        hand_out()?;
        counter.count(name, COUPONS, hand_out)
    };
    Ok(Costs {
        commit: cost("LOCK.COMMIT", &[Command::new(&commit, "*2")])?,
        script: cost("the script", &[&[Command::new(&script, "*2")], after_script].concat())?,
    })
}
