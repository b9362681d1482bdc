//! The slots of a cluster node, and the check for open ones.

use super::finding::{Finding, Row, pass, skip, warn};
use crate::server::{Server, beside};
use redis_lock_client::redis::cluster_routing::Slot;
use redis_lock_client::redis::{ConnectionInfo, cmd};

#[derive(Default)]
pub struct Slots {
    served: Vec<u16>,
    /// The slots that the node migrates or imports key by key.
    open: Vec<u16>,
    /// The working masters of the cluster that serve no slot.
    empty_masters: Vec<ConnectionInfo>,
}

impl Slots {
    /// Returns `None` outside a cluster, or if CLUSTER NODES is forbidden.
    pub fn of(server: &mut Server) -> Option<Self> {
        let nodes: String = server.call(cmd("CLUSTER").arg("NODES")).ok()?;
        let own = nodes.lines().find(|line| line.contains(" myself,"))?;
        let mut slots = Self::default();
        // The words look like `7`, `0-99`, `[42->-ID]` or `[42-<-ID]`.
        for word in own.split_whitespace().skip(8) {
            let (first, last) = word.split_once('-').unwrap_or((word, word));
            match first.strip_prefix('[') {
                Some(open) => slots.open.push(open.parse().ok()?),
                None => slots.served.extend(first.parse::<u16>().ok()?..=last.parse().ok()?),
            }
        }
        let empty_masters = nodes.lines().filter_map(|line| empty_master(line, &server.host));
        slots.empty_masters.extend(empty_masters);
        Some(slots)
    }

    pub fn check_open(&self) -> Finding {
        if self.open.is_empty() {
            return pass("no slot is open");
        }
        let ranges = self.open.chunk_by(|slot, next| slot.checked_add(1) == Some(*next));
        let ranges = Vec::from_iter(ranges.map(|range| match range {
            [first, .., last] => format!("{first}-{last}"),
            _ => range[0].to_string(),
        }));
        let risk = "a restart, a failover or SETSLOT STABLE can give their locks a second holder";
        warn(
            format!("these slots are open: {}; {risk}", ranges.join(", ")),
            "let the reshard finish, or finish an interrupted one with redis-cli --cluster fix",
        )
    }

    /// The other checks leave out masters without slots. But such a master can import its first
    /// slot, and may be the only node that knows of it.
    pub fn check_empty_masters(&self) -> impl Iterator<Item = Row> {
        self.empty_masters.iter().map(|host| {
            let slots = Server::connect(host).ok().and_then(|mut server| Self::of(&mut server));
            let finding = match slots {
                Some(slots) => slots.check_open(),
                None => skip(
                    "this master serves no slot, and does not say whether it imports one",
                    "run redis-cli --cluster check",
                ),
            };
            Row { server: host.addr().to_string(), check: "open-slots", finding }
        })
    }
}

/// Returns the address in a line of CLUSTER NODES, if it shows a working master without slots.
fn empty_master(line: &str, known: &ConnectionInfo) -> Option<ConnectionInfo> {
    let words = Vec::from_iter(line.split_whitespace());
    let [_id, address, flags, _master, _ping, _pong, _epoch, _link] = words[..] else {
        return None;
    };
    let has = |flag| flags.split(',').any(|it| it == flag);
    if !has("master") || has("fail") || has("noaddr") {
        return None;
    }
    // The address looks like `IP:PORT@BUS`, and a host name can follow.
    let (ip, port) = address.split_once('@')?.0.rsplit_once(':')?;
    Some(beside(known, ip, port.parse().ok()?))
}

/// Returns a key that this cluster master serves. It redirects the new keys of an open slot.
pub fn own_key(server: &mut Server) -> Option<String> {
    let Slots { served, open, .. } = Slots::of(server)?;
    let slot = Slot::new(served.into_iter().find(|slot| !open.contains(slot))?)?;
    (0..200_000).map(|number| number.to_string()).find(|key| Slot::for_key(key) == slot)
}
