//! LOCK.LIST and LOCK.STATS show no text of a key that the user may not read.

use crate::support::Server;

/// Returns what both commands show a user with these rules for keys.
fn shown(server: &Server, keys: &str) -> [String; 2] {
    let mut user = server.user(&format!("{keys} +lock.list +lock.stats"));
    ["LOCK.LIST 0", "LOCK.STATS"].map(|command| format!("{:?}", user.say(command)))
}

#[test]
fn a_user_sees_only_the_keys_and_owners_that_it_may_read() {
    let server = Server::with(&["redislock.stats-patterns *:cart"]);
    let mut client = server.client();
    client.acquired("shop:77:mail:secret", "secret-host", 600_000);
    client.acquired("order:2", "secret-host", 600_000);
    client.acquired("secret:cart", "secret-host", 600_000);
    client.acquired("reset:secret@example.org", "secret-host", 600_000);
    client.acquired("order:1", "own-host", 600_000);
    client.acquired("seat:1", "own-host", 600_000);

    // The second rule matches the name of a family, but not its key.
    for keys in ["~seat:*", "%R~seat:* ~shop:?:*", "~seat:* ~order:1", "(%R~seat:*) %W~*"] {
        for reply in shown(&server, keys) {
            assert!(reply.contains("seat:1") && !reply.contains("secret"), "{keys}: {reply}");
        }
    }
    assert!(shown(&server, "~order:1")[0].contains("order:1"));
    for reply in shown(&server, "(%R~*)") {
        assert!(reply.contains("shop:77:mail:secret"), "{reply}");
    }
    assert_eq!(client.say("ACL LOG"), redis::Value::Array(Vec::new()));
}
