//! A network between servers, whose links can be slow, or cut in one direction.
//!
//! Other servers reach a server only through its *gates*. A gate is a proxy that delays the
//! data of a cut link until the link works again, as TCP does after lost packets. Host `n` opens its
//! connections from the address `127.0.1.n`, so the gate knows which link it has to use. Clients
//! have other addresses, and their links are never cut.

use crate::support::Proxy;
use crate::support::proxy::Direction;
use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{self, Sender, TryRecvError};
use std::sync::{Arc, Condvar, Mutex, MutexGuard};
use std::thread::sleep;
use std::time::Duration;

/// The way from one host to another one.
#[derive(Clone, Copy)]
pub struct Link {
    pub from: usize,
    pub to: usize,
}

/// The largest number of hosts.
const MAX_HOSTS: usize = 16;

/// The shortest time that data needs to reach or to leave a lagging host.
const LAG: Duration = Duration::from_millis(20);

type Cuts = [[bool; MAX_HOSTS]; MAX_HOSTS];

/// The state of all links.
#[derive(Clone, Default)]
pub struct Network {
    cuts: Arc<Mutex<Cuts>>,
    /// Each reconnect on a cut link adds a waiting thread. If they polled, they would starve the servers.
    healed: Arc<Condvar>,
    lags: Arc<[AtomicBool; MAX_HOSTS]>,
}

/// Returns the setting that makes a server open its connections from the address of a host.
pub fn source(host: usize) -> String {
    format!("bind-source-addr 127.0.1.{host}")
}

/// Returns all hosts but one. A host can have a sentinel and no server.
pub fn other_hosts(host: usize) -> impl Iterator<Item = usize> {
    (0..MAX_HOSTS).filter(move |&other| other != host)
}

impl Network {
    pub fn cut(&self, Link { from, to }: Link) {
        self.cuts()[from][to] = true;
    }

    /// Ends all cuts.
    pub fn heal(&self) {
        *self.cuts() = Cuts::default();
        self.healed.notify_all();
    }

    fn cuts(&self) -> MutexGuard<'_, Cuts> {
        self.cuts.lock().expect("no panic")
    }

    /// Makes the links between one host and the others slow, and all other links fast.
    pub fn set_lagging(&self, lagging: Option<usize>) {
        for (host, lags) in self.lags.iter().enumerate() {
            lags.store(lagging == Some(host), Ordering::Relaxed);
        }
    }

    fn is_slow(&self, Link { from, to }: Link) -> bool {
        from != to && [from, to].iter().any(|&host| self.lags[host].load(Ordering::Relaxed))
    }

    /// Opens a gate to a host. The gate leads to no server yet.
    pub fn open_gate(&self, host: usize) -> Proxy {
        let network = self.clone();
        Proxy::with_delay(move |address, direction| {
            let caller = host_at(address).unwrap_or(host);
            network.cross(match direction {
                Direction::ToServer => Link { from: caller, to: host },
                Direction::ToCaller => Link { from: host, to: caller },
            });
        })
    }

    /// Waits as long as data needs on a link.
    fn cross(&self, link: Link) {
        if self.is_slow(link) {
            sleep(LAG);
        }
        let is_cut = |cuts: &mut Cuts| cuts[link.from][link.to];
        drop(self.healed.wait_while(self.cuts(), is_cut).expect("no panic"));
    }
}

/// Returns the host that has this address, or `None` for a client.
fn host_at(address: IpAddr) -> Option<usize> {
    let IpAddr::V4(address) = address else { return None };
    match address.octets() {
        [127, 0, 1, host] => Some(host.into()),
        _ => None,
    }
}

/// A gate for clients that leads to the master, as a load balancer does. Established connections
/// stay with their server. Dropping this value closes the gate.
pub struct Front {
    pub port: u16,
    _keeps_open: Sender<()>,
}

impl Front {
    pub fn open(network: &Network, ports: Vec<u16>) -> Self {
        let gate = network.open_gate(0);
        let (keeps_open, closed) = mpsc::channel();
        let front = Self { port: gate.port(), _keeps_open: keeps_open };
        std::thread::spawn(move || {
            while closed.try_recv() == Err(TryRecvError::Empty) {
                for &port in &ports {
                    if is_master(port).unwrap_or(false) {
                        gate.lead_to(port);
                    }
                }
                sleep(Duration::from_millis(50));
            }
        });
        front
    }
}

/// Returns whether a server is a master, or an error if it does not reply soon.
pub fn is_master(port: u16) -> redis::RedisResult<bool> {
    let patience = Duration::from_millis(100);
    let client = redis::Client::open(format!("redis://127.0.0.1:{port}/"))?;
    let mut connection = client.get_connection_with_timeout(patience)?;
    connection.set_read_timeout(Some(patience))?;
    let role: Vec<redis::Value> = redis::cmd("ROLE").query(&mut connection)?;
    Ok(role.first() == Some(&redis::Value::BulkString("master".into())))
}
