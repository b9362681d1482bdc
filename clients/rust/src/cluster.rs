//! The slots and redirections of a cluster.

use crate::error::Error;
use redis::{ConnectionAddr, ConnectionInfo, ServerErrorKind};
use std::collections::HashMap;
use std::sync::LazyLock;

#[cfg(feature = "cluster")]
pub(crate) type Slot = redis::cluster_routing::Slot;
#[cfg(not(feature = "cluster"))]
pub(crate) type Slot = ();

pub(crate) fn slot_of(_key: &[u8]) -> Slot {
    #[cfg(feature = "cluster")]
    Slot::for_key(_key)
}

/// Returns a hash tag of the slot. A key cannot serve as one, because it may contain a brace.
pub(crate) fn tag_of(slot: Slot) -> u32 {
    static TAGS: LazyLock<HashMap<Slot, u32>> = LazyLock::new(|| {
        // These numbers cover all slots.
        (0..110_000_u32).map(|tag| (slot_of(tag.to_string().as_bytes()), tag)).collect()
    });
    TAGS[&slot]
}

/// Returns the node to which `node` redirected the client, and whether the redirection is an ASK.
/// An ASK redirection applies to only one command, because the slot is still migrating.
pub(crate) fn redirection(error: &Error, node: &ConnectionInfo) -> Option<(ConnectionInfo, bool)> {
    let error = error.redis_error()?;
    let (address, _) = error.redirect_node()?;
    let to = node.clone().set_addr(resolve(node.addr(), address)?);
    Some((to, error.kind() == redis::ErrorKind::Server(ServerErrorKind::Ask)))
}

/// Parses the address in a redirection. If a redirection contains no host name, the client uses the
/// host of the node that sent the redirection.
fn resolve(node: &ConnectionAddr, address: &str) -> Option<ConnectionAddr> {
    let (name, new_port) = address.rsplit_once(':')?;
    let new_port = new_port.parse().ok()?;
    let mut node = node.clone();
    let (ConnectionAddr::Tcp(host, port) | ConnectionAddr::TcpTls { host, port, .. }) = &mut node
    else {
        return None;
    };
    *port = new_port;
    if !matches!(name, "" | "?") {
        name.clone_into(host);
    }
    Some(node)
}

#[cfg(test)]
mod tests {
    use super::*;
    use redis::IntoConnectionInfo;

    #[test]
    #[cfg(feature = "cluster")]
    fn each_slot_has_a_tag() {
        for slot in (0..16_384).filter_map(Slot::new) {
            assert_eq!(slot_of(format!("{{{}}}name", tag_of(slot)).as_bytes()), slot);
        }
    }

    #[test]
    fn a_redirection_without_a_host_stays_on_the_same_host() {
        let node = "redis://10.0.0.1:6379/".into_connection_info().expect("an address");
        let target = |reply: &str| {
            let value = redis::parse_redis_value(reply.as_bytes()).expect("a reply");
            let error = value.extract_error().expect_err("an error");
            let (to, is_asking) = redirection(&Error::from_redis("node", error), &node)?;
            Some(format!("{}{}", if is_asking { "ask " } else { "" }, to.addr()))
        };
        for (reply, expected) in [
            ("-MOVED 3999 10.0.0.2:6380\r\n", Some("10.0.0.2:6380")),
            ("-MOVED 3999 :6380\r\n", Some("10.0.0.1:6380")),
            ("-MOVED 3999 ?:6380\r\n", Some("10.0.0.1:6380")),
            ("-ASK 3999 10.0.0.2:6380\r\n", Some("ask 10.0.0.2:6380")),
            ("-MOVED 3999 ::1:6380\r\n", Some("::1:6380")),
            ("-MOVED nonsense\r\n", None),
            ("-TRYAGAIN later\r\n", None),
        ] {
            assert_eq!(target(reply).as_deref(), expected, "{reply}");
        }
    }
}
