//! A network with a delay. The proxy of the testkit reads nothing while it holds data back, so
//! commands that share a connection would wait for each other.

use redis_lock_bench::Result;
use std::io::{Read, Write};
use std::net::{Ipv4Addr, Shutdown, TcpListener, TcpStream};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{sleep, spawn};
use std::time::{Duration, Instant};

/// A proxy that lasts until the program ends.
pub struct Link {
    pub port: u16,
    delay_us: Arc<AtomicU64>,
}

/// Data on its way. Empty data is the end of its direction.
struct Packet {
    sent: Instant,
    target: Arc<TcpStream>,
    data: Vec<u8>,
}

impl Link {
    /// Starts a proxy for the server on this port.
    pub fn to(server: u16) -> Result<Self> {
        let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))?;
        let link = Self { port: listener.local_addr()?.port(), delay_us: Arc::default() };
        let (wire, packets) = channel();
        let delay_us = Arc::clone(&link.delay_us);
        spawn(move || deliver(&packets, &delay_us));
        spawn(move || {
            for caller in listener.incoming().flatten() {
                // After an error, the caller loses its connection.
                connect(caller, server, &wire).ok();
            }
        });
        Ok(link)
    }

    /// Sets the delay of each direction.
    pub fn set_delay(&self, delay: Duration) {
        self.delay_us.store(delay.as_micros() as u64, Relaxed);
    }
}

fn connect(caller: TcpStream, server: u16, wire: &Sender<Packet>) -> Result<()> {
    let caller = Arc::new(caller);
    let server = Arc::new(TcpStream::connect((Ipv4Addr::LOCALHOST, server))?);
    for (source, target) in [(Arc::clone(&caller), Arc::clone(&server)), (server, caller)] {
        target.set_nodelay(true)?;
        let wire = wire.clone();
        spawn(move || collect(&source, &target, &wire));
    }
    Ok(())
}

/// Puts the data of one direction on the wire.
fn collect(mut source: &TcpStream, target: &Arc<TcpStream>, wire: &Sender<Packet>) {
    let mut buffer = [0; 16_384];
    loop {
        let count = source.read(&mut buffer).unwrap_or(0);
        let data = buffer[..count].to_vec();
        let packet = Packet { sent: Instant::now(), target: Arc::clone(target), data };
        if wire.send(packet).is_err() || count == 0 {
            return;
        }
    }
}

/// All packets have the same delay, so they are due in the order of their sending.
fn deliver(packets: &Receiver<Packet>, delay_us: &AtomicU64) {
    for Packet { sent, target, data } in packets {
        sleep(Duration::from_micros(delay_us.load(Relaxed)).saturating_sub(sent.elapsed()));
        // The target may have gone.
        if data.is_empty() {
            target.shutdown(Shutdown::Write).ok();
        } else {
            target.as_ref().write_all(&data).ok();
        }
    }
}
