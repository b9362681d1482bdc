//! Makes clusters, and migrates slots between their servers.

use super::eventually::{is_under_valgrind, within};
use super::{Client, Server, eventually, until};
use redis::Value;
use std::time::Duration;

const SLOTS: usize = 16_384;

/// A server drops a handshake that takes longer than its node timeout, so CLUSTER MEET is repeated
/// after this time.
const MEET_AGAIN_AFTER: Duration = Duration::from_secs(3);

/// The roles in a cluster. The first servers are masters that share all slots, and the next ones are
/// their replicas. Any further servers are masters without slots.
#[derive(Clone, Copy)]
pub struct Layout {
    pub masters: usize,
    pub replicas_each: usize,
}

/// A server that joins a cluster.
pub struct Member<'a> {
    pub client: &'a mut Client,
    /// The port that the server announces. With TLS or behind a proxy, `client` uses another port.
    pub port: u16,
}

/// Makes a cluster of empty servers in cluster mode, and waits until it is healthy.
pub fn form<'a>(servers: impl IntoIterator<Item = &'a Server>, layout: Layout) {
    let mut clients = Vec::from_iter(servers.into_iter().map(Server::client));
    for (number, master) in clients[..layout.masters].iter_mut().enumerate() {
        let first = number * SLOTS / layout.masters;
        let last = (number + 1) * SLOTS / layout.masters - 1;
        master.say(&format!("CLUSTER ADDSLOTSRANGE {first} {last}"));
    }
    let members = clients.iter_mut().map(|client| Member { port: own_ports(client).0, client });
    meet(&mut Vec::from_iter(members));
    let replicas = layout.masters * layout.replicas_each;
    for replica in 0..replicas {
        let name = clients[replica % layout.masters].text("CLUSTER MYID");
        clients[layout.masters + replica].insist(&format!("CLUSTER REPLICATE {name}"));
    }
    // A replica can take part in a failover only if the masters know about it.
    for client in &mut clients {
        until("the server knows the replicas", || {
            client.text("CLUSTER NODES").matches("slave ").count() == replicas
        });
    }
    wait_for_health(&mut clients);
}

/// Introduces servers in cluster mode to each other, without raising their error counters.
pub fn meet(members: &mut [Member<'_>]) {
    let mut commands = Vec::new();
    for (number, Member { client, port }) in members.iter_mut().enumerate() {
        client.say(&format!("CLUSTER SET-CONFIG-EPOCH {}", number + 1));
        let (_, bus) = own_ports(client);
        commands.push(format!("CLUSTER MEET 127.0.0.1 {port} {bus}"));
    }
    let knows_all = |member: &mut Member<'_>| {
        let nodes = member.client.text("CLUSTER NODES");
        nodes.lines().count() == commands.len() && !nodes.contains("handshake")
    };
    eventually("the servers know each other", || {
        for (number, member) in members.iter_mut().enumerate() {
            for command in &commands[..number] {
                member.client.say(command);
            }
        }
        within(MEET_AGAIN_AFTER, || members.iter_mut().all(knows_all).then_some(()))
    });
}

/// Returns the ports that a server announces: one for clients, and one for the cluster bus.
fn own_ports(client: &mut Client) -> (u16, u16) {
    let nodes = client.text("CLUSTER NODES");
    ports_in(nodes.lines().find(|line| line.contains("myself")).expect("its own line"))
}

/// Returns the two ports in a line of CLUSTER NODES, which begins with `name ip:port@bus`.
fn ports_in(line: &str) -> (u16, u16) {
    let parts = Vec::from_iter(line.split([':', '@', ',', ' ']));
    (parts[2].parse().expect("a port"), parts[3].parse().expect("a port"))
}

/// Waits until the cluster is up, all servers have the same slot map, and all replicas are
/// connected.
pub fn wait_for_health(clients: &mut [Client]) {
    eventually("the cluster is healthy", || {
        let mut maps = Vec::new();
        for client in clients.iter_mut() {
            is_ready(client)?;
            if client.text("INFO replication").contains("master_link_status:down") {
                return None;
            }
            maps.push(slots_by_port(client));
        }
        maps.windows(2).all(|pair| pair[0] == pair[1]).then_some(())
    });
}

/// Returns `Some` if the server reports that the cluster is up.
pub fn is_ready(client: &mut Client) -> Option<()> {
    let info = client.text("CLUSTER INFO");
    info.contains("cluster_state:ok").then_some(())
}

/// Returns a tuple for each slot range: the first slot, the last slot, and the port of the master.
pub fn slots_by_port(client: &mut Client) -> Vec<(u32, u32, u16)> {
    let mut ranges = Vec::new();
    for line in client.text("CLUSTER NODES").lines() {
        for range in line.split(' ').skip(8).filter(|word| !word.starts_with('[')) {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let number = |text: &str| text.parse().expect("a slot");
            ranges.push((number(first), number(last), ports_in(line).0));
        }
    }
    ranges.sort_unstable();
    ranges
}

/// Starts a server in cluster mode that serves no slots yet.
pub fn node() -> Server {
    node_with(&[])
}

fn node_with(settings: &[&str]) -> Server {
    // Under valgrind, a server can be silent for seconds. With the short timeout, the other node
    // would then reply CLUSTERDOWN.
    let timeout_ms = if is_under_valgrind() { 15_000 } else { 2_000 };
    let timeout = format!("cluster-node-timeout {timeout_ms}");
    let cluster = ["cluster-enabled yes", "cluster-require-full-coverage no", &timeout];
    Server::with(&[&cluster, settings].concat())
}

/// Starts a cluster with a single server that serves all slots.
pub fn alone() -> (Server, Client) {
    alone_with(&[])
}

/// Like [`alone`], with `settings` as additional lines of redis.conf.
pub fn alone_with(settings: &[&str]) -> (Server, Client) {
    let server = node_with(settings);
    form([&server], Layout { masters: 1, replicas_each: 0 });
    let client = server.client();
    (server, client)
}

/// Starts two nodes. The first one serves all slots.
pub fn two() -> (Server, Server) {
    two_with(&[])
}

/// Like [`two`], with `settings` as additional lines in the redis.conf of the first node.
pub fn two_with(settings: &[&str]) -> (Server, Server) {
    let one = node_with(settings);
    let other = node();
    form([&one, &other], Layout { masters: 1, replicas_each: 0 });
    (one, other)
}

/// Starts a master that serves all slots, and one replica.
pub fn pair() -> (Server, Server) {
    // After half of this time without a reply, a node closes its link, and can lose a vote with it.
    let settings = ["cluster-node-timeout 8000"];
    let master = node_with(&settings);
    let replica = node_with(&settings);
    form([&master, &replica], Layout { masters: 1, replicas_each: 1 });
    (master, replica)
}

/// Starts the migration of a slot.
pub fn open(slot: u32, from: &mut Client, to: &mut Client) {
    let here = from.text("CLUSTER MYID");
    let there = to.text("CLUSTER MYID");
    to.say(&format!("CLUSTER SETSLOT {slot} IMPORTING {here}"));
    from.say(&format!("CLUSTER SETSLOT {slot} MIGRATING {there}"));
}

/// Waits until two servers agree on the config epoch and the slots of each master. If a slot
/// migration begins too early, a delayed message about the previous migration can undo the new one.
pub fn agree(one: &mut Client, other: &mut Client) {
    let map = |client: &mut Client| {
        let nodes = client.text("CLUSTER NODES");
        let fields = nodes.lines().map(|line| line.split(' ').collect::<Vec<_>>());
        let mut map: Vec<String> =
            fields.map(|it| [&it[..1], &it[6..7], &it[8..]].concat().join(" ")).collect();
        map.sort();
        map
    };
    eventually("both have the same map", || (map(one) == map(other)).then_some(()));
}

/// Migrates one key of a slot.
pub fn migrate(key: &str, from: &mut Client, to: &Server) {
    let port = to.port();
    from.say(&format!("MIGRATE 127.0.0.1 {port} {key} 0 5000"));
}

/// Assigns a slot to another master, which completes the migration of the slot.
pub fn give(slot: u32, from: &mut Client, to: &mut Client) {
    let name = to.text("CLUSTER MYID");
    to.say(&format!("CLUSTER SETSLOT {slot} NODE {name}"));
    from.say(&format!("CLUSTER SETSLOT {slot} NODE {name}"));
}

/// Returns whether modules can find out which server serves a slot.
pub fn lets_modules_see_its_map(server: &Server) -> bool {
    server.version().lets_modules_see_its_map()
}

/// Returns the state of the server's latest CLUSTER MIGRATESLOTS, such as `success`.
pub fn state_of_move(client: &mut Client) -> String {
    let Value::Array(moves) = client.say("CLUSTER GETSLOTMIGRATIONS") else {
        return String::new();
    };
    let Some(Value::Array(parts)) = moves.first() else {
        return String::new();
    };
    let text = |value: &Value| match value {
        Value::BulkString(bytes) => String::from_utf8_lossy(bytes).into_owned(),
        other => format!("{other:?}"),
    };
    let texts: Vec<String> = parts.iter().map(text).collect();
    let at = texts.iter().position(|text| text == "state");
    at.and_then(|at| texts.get(at + 1).cloned()).unwrap_or_default()
}
