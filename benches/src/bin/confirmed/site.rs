//! A master and two replicas with confirmed grants, and their sentinels.

use redis_lock_bench::{Connect, Connection, Result, wait, with_replicas};
use redis_lock_testkit::sentinel::{MASTER, master_of, wait_until_all_known};
use redis_lock_testkit::{Config, Group, Sentinel, Server};

/// The lines that docs/FAILOVER.md recommends.
const SETTINGS: [&str; 3] =
    ["appendonly yes", "redislock.confirm-grants yes", "repl-diskless-sync-delay 0"];

/// Describes a server of a site. `settings` are additional lines of redis.conf.
pub fn config(program: &str, module: &str, settings: &[&str]) -> Result<Config> {
    Ok(redis_lock_bench::config(program, module)?.with(&SETTINGS).with(settings))
}

/// At first, server 0 is the master. Sentinel closes the connections of a server whenever it
/// changes that server's role, so each request here opens a new connection.
pub struct Site {
    pub group: Group,
    pub sentinels: Vec<Sentinel>,
}

impl Site {
    /// Starts the three servers, and waits until the replicas follow the first one.
    pub fn start(config: &Config) -> Self {
        Self { group: with_replicas(config.start(), config, 2), sentinels: Vec::new() }
    }

    /// Starts the three servers, and waits until they form a group. From then on, switching the
    /// setting off and on changes nothing else.
    pub fn form(config: &Config) -> Result<Self> {
        let site = Self::start(config);
        (0..3).try_for_each(|server| site.await_no_gap(server))?;
        Ok(site)
    }

    pub fn start_sentinels(&mut self, program: &str, down_after_ms: u32) {
        let config = Config::new(program).with(&[
            &format!("sentinel down-after-milliseconds {MASTER} {down_after_ms}"),
            &format!("sentinel failover-timeout {MASTER} 10000"),
        ]);
        self.sentinels = (0..3).map(|_| Sentinel::start(&config, self.group.port(0), 2)).collect();
        wait_until_all_known(&self.sentinels, 2);
    }

    pub fn server(&mut self, number: usize) -> &mut Server {
        &mut self.group.servers[number]
    }

    /// Shuts a server down cleanly, as a service manager does.
    pub fn stop(&mut self, server: usize) -> Result<()> {
        // A server refuses to exit while it writes its first AOF.
        self.await_aof(server)?;
        self.server(server).signal("TERM");
        self.server(server).wait_for_end();
        Ok(())
    }

    pub fn connect(&self, server: usize) -> Result<Connection> {
        self.group.servers[server].connect()
    }

    pub fn call(&self, server: usize, command: &str) -> Result<String> {
        self.connect(server)?.call(&Vec::from_iter(command.split(' ')))
    }

    /// Returns whether a section of INFO contains a text.
    pub fn shows(&self, server: usize, section: &str, text: &str) -> bool {
        self.call(server, &format!("INFO {section}")).is_ok_and(|info| info.contains(text))
    }

    /// Sets `redislock.confirm-grants` on all servers.
    pub fn confirm_grants(&self, value: &str) -> Result<()> {
        let command = format!("CONFIG SET redislock.confirm-grants {value}");
        (0..3).try_for_each(|server| self.call(server, &command).map(drop))
    }

    pub fn await_link(&self, replica: usize, master: usize) -> Result<()> {
        let link = format!("master_port:{}\r\nmaster_link_status:up", self.group.port(master));
        wait("the replica follows its master", || self.shows(replica, "replication", &link))
    }

    pub fn await_aof(&self, server: usize) -> Result<()> {
        let is_written = |field| self.shows(server, "persistence", field);
        wait("the AOF is written", || {
            is_written("aof_rewrite_in_progress:0") && is_written("aof_rewrite_scheduled:0")
        })
    }

    pub fn await_no_gap(&self, server: usize) -> Result<()> {
        wait("the gap ends", || self.shows(server, "redislock", "redislock_gap_left_ms:0\r"))
    }

    pub fn await_no_notes(&self, server: usize) -> Result<()> {
        wait("the notes are gone", || self.shows(server, "redislock", "redislock_note_pages:0\r"))
    }

    /// Returns the master, as a sentinel tells it to clients.
    pub fn master(&self) -> Result<usize> {
        let port = master_of(&mut self.sentinels[0].client());
        let master = (0..3).find(|&server| Some(self.group.port(server)) == port);
        Ok(master.ok_or("the master is unknown")?)
    }

    /// Makes a sentinel begin a plain failover.
    pub fn order_failover(&self) {
        self.sentinels[0].client().insist(&format!("SENTINEL FAILOVER {MASTER}"));
    }
}
