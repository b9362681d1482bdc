//! A master and its replicas.

use super::{Client, Config, Server, eventually, until};

/// Servers that replicate from each other. The methods identify each server by its index.
pub struct Group {
    pub servers: Vec<Server>,
}

impl Group {
    /// Starts `count` servers, and [joins](Group::join) them.
    pub fn start(config: &Config, count: usize) -> Self {
        Self::join((0..count).map(|_| config.start()))
    }

    /// Makes the other servers follow the first one, and waits until they have its data.
    pub fn join(servers: impl IntoIterator<Item = Server>) -> Self {
        let group = Self { servers: Vec::from_iter(servers) };
        group.gather_around(0);
        group
    }

    /// Makes the other servers follow `master`, and waits until they have its data.
    pub fn gather_around(&self, master: usize) {
        let replicas = (0..self.servers.len()).filter(|&number| number != master);
        let mut replicas = Vec::from_iter(replicas.map(|number| self.client(number)));
        for replica in &mut replicas {
            replica.follow(self.port(master));
        }
        replicas.iter_mut().for_each(Client::wait_for_link);
        self.wait_for_replicas(master, replicas.len());
    }

    pub fn client(&self, number: usize) -> Client {
        self.servers[number].client()
    }

    pub fn port(&self, number: usize) -> u16 {
        self.servers[number].port()
    }

    pub fn ports(&self) -> Vec<u16> {
        self.servers.iter().map(Server::port).collect()
    }

    /// Makes one server follow another one, without waiting for the link.
    pub fn follow(&self, replica: usize, master: usize) {
        self.client(replica).follow(self.port(master));
    }

    /// Makes a server a master, and returns a connection to it.
    pub fn promote(&self, number: usize) -> Client {
        let mut client = self.client(number);
        client.insist("REPLICAOF NO ONE");
        client
    }

    /// Swaps the roles of a master and its replica with FAILOVER, which loses no write.
    pub fn hand_over(&self, master: usize, replica: usize) {
        self.client(master).insist(&format!("FAILOVER TO 127.0.0.1 {}", self.port(replica)));
        self.client(replica).wait_for("role", "master");
    }

    /// Waits until a master has exactly `count` replicas that are online.
    pub fn wait_for_replicas(&self, master: usize, count: usize) {
        let mut client = self.client(master);
        until("the replicas are online", || {
            client.text("INFO replication").matches("state=online").count() == count
        });
    }

    pub fn assert_healthy(&mut self) {
        self.servers.iter_mut().for_each(Server::assert_healthy);
    }
}

impl Client {
    /// Makes this server follow the master on `port`, without waiting for the link.
    pub fn follow(&mut self, port: u16) {
        self.insist(&format!("REPLICAOF 127.0.0.1 {port}"));
    }

    /// Ends each pause and stop of this master, as an operator can.
    pub fn end_quarantine(&mut self) {
        self.say("CONFIG SET redislock.allow-second-holder yes");
        self.say("CONFIG SET redislock.allow-second-holder no");
    }

    /// Makes this replica a master that grants locks at once.
    pub fn promote_without_pause(&mut self) {
        self.say("REPLICAOF NO ONE");
        self.end_quarantine();
    }

    /// Waits until this replica has loaded the data of its master.
    pub fn wait_for_link(&mut self) {
        until("the link is up", || self.text("INFO replication").contains("master_link_status:up"));
    }
}

/// Starts one more replica of `master`, and waits until it has received all data.
pub fn replica_of(master: &Server, settings: &[&str]) -> Server {
    let replica = Server::with(settings);
    let mut client = replica.client();
    client.follow(master.port());
    client.wait_for_link();
    replica
}

/// Waits until the replica has received everything that the master has sent.
pub fn catch_up(master: &mut Client, replica: &mut Client) {
    let sent: u64 = master.info("master_repl_offset").parse().expect("a number");
    eventually("the replica catches up", || {
        let got: u64 = replica.info("slave_repl_offset").parse().ok()?;
        (got >= sent).then_some(())
    });
}
