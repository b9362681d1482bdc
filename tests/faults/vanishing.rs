//! Clients that disappear while they wait for a lock or hold one.

use crate::campaign::Campaign;
use crate::clients::{Clients, Habits, USUAL};
use crate::history::Rule;
use crate::support::grant::lock;
use crate::support::{Client, Server, blocked_clients, eventually, pass};
use socket2::SockRef;
use std::io::Write;
use std::net::{Shutdown, TcpStream};
use std::time::Duration;

/// The ttl is longer than the test's time limit, so the test fails if a disconnected client keeps a
/// lock.
const HABITS: Habits =
    Habits { clients: 4, keys: 2, ttl_ms: 60_000, block_ms: 5_000, max_hold_ms: 5, ..USUAL };

#[derive(Clone, Copy, Debug)]
enum End {
    Close,
    Reset,
    /// The client closes only the sending side of its connection and can still read.
    CloseOneWay,
    SendHalfARequest,
    KilledByAdministrator,
    UnblockedByAdministrator,
}

/// Requests a lock and disappears before or after the grant. The client never releases the lock, so
/// the request has a short lease or the option SESSION.
fn ask_and_vanish(campaign: &mut Campaign, port: u16, admin: &mut Client) -> Option<TcpStream> {
    let end = campaign.choose(&[
        End::Close,
        End::Reset,
        End::CloseOneWay,
        End::SendHalfARequest,
        End::KilledByAdministrator,
        End::UnblockedByAdministrator,
    ]);
    let lock = lock(campaign.random.u32(..HABITS.keys));
    let owner = campaign.random.u64(..);
    let lease = if campaign.random.bool() { "60000 BLOCK 0 SESSION" } else { "20 BLOCK 0" };
    let request = format!("LOCK.ACQUIRE {lock} vanishing-{owner} {lease}\r\n");
    let mut connection = TcpStream::connect(("127.0.0.1", port)).expect("the server listens");
    let half = request.len() / 2;
    let sent = if matches!(end, End::SendHalfARequest) { &request[..half] } else { &request };
    connection.write_all(sent.as_bytes()).expect("the server listens");
    pass(campaign.up_to(3));
    let address = connection.local_addr().expect("an address");
    match end {
        End::Close | End::SendHalfARequest => {}
        End::Reset => {
            SockRef::from(&connection).set_linger(Some(Duration::ZERO)).expect("a socket");
        }
        End::CloseOneWay => {
            connection.shutdown(Shutdown::Write).expect("a socket");
            return Some(connection);
        }
        End::KilledByAdministrator => {
            drop(admin.try_call(&["CLIENT", "KILL", &address.to_string()]))
        }
        End::UnblockedByAdministrator => {
            let clients = admin.text("CLIENT LIST");
            let line = clients.lines().find(|line| line.contains(&format!("addr={address} ")));
            // CLIENT LIST does not show a connection that the server has not accepted yet.
            if let Some(id) = line.and_then(|line| line.split([' ', '=']).nth(1)) {
                admin.say(&format!("CLIENT UNBLOCK {id}"));
            }
        }
    }
    None
}

#[test]
fn vanished_clients_block_nobody_and_leave_nothing() {
    let mut campaign = Campaign::start(50);
    let mut server = Server::start();
    let mut admin = server.client();
    let clients = Clients::start(&[server.port()], HABITS, campaign.random.u64(..));
    let mut half_closed = Vec::new();
    while campaign.next_trial() {
        for _ in 0..20 {
            half_closed.extend(ask_and_vanish(&mut campaign, server.port(), &mut admin));
        }
        half_closed.clear();
        clients.await_grants();
    }
    let grants = clients.stop();
    drop(half_closed);
    eventually("no client waits", || (blocked_clients(&mut admin) == 0).then_some(()));
    eventually("no lock is left", || {
        let keys = admin.texts("KEYS lock:*");
        keys.is_empty().then_some(())
    });
    for field in ["redislock_locks", "redislock_waiters"] {
        assert_eq!(admin.info(field), "0", "{field}");
    }
    server.assert_healthy();
    campaign.check(&grants, &[Rule::UniqueTokens, Rule::RisingTokens, Rule::OneHolder]);
}
