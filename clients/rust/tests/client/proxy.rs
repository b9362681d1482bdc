//! A proxy that can drop data between a client and its server.

use std::sync::{Arc, Mutex, MutexGuard};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

#[derive(Clone)]
pub struct Proxy {
    port: u16,
    faults: Arc<Mutex<Faults>>,
}

#[derive(Default)]
struct Faults {
    /// Whether the proxy drops all data while it keeps the connections open.
    is_silent: bool,
    /// A word and a count. The proxy drops the replies to this number of requests with the word.
    to_lose: (&'static str, usize),
    lost: usize,
    accepted: usize,
    /// The proxy is silent on its first `frozen` connections.
    frozen: usize,
}

impl Proxy {
    /// Starts a proxy for the server on this port.
    pub async fn to(server: u16) -> Self {
        let listener = TcpListener::bind(("127.0.0.1", 0)).await.expect("a port");
        let port = listener.local_addr().expect("an address").port();
        let proxy = Self { port, faults: Arc::default() };
        let shared = proxy.clone();
        tokio::spawn(async move {
            while let Ok((client, _)) = listener.accept().await {
                let number = shared.faults().accepted;
                shared.faults().accepted += 1;
                tokio::spawn(shared.clone().serve(client, server, number));
            }
        });
        proxy
    }

    /// Starts a proxy for each server.
    pub async fn to_each(servers: impl IntoIterator<Item = u16>) -> Vec<Self> {
        let mut proxies = Vec::new();
        for server in servers {
            proxies.push(Self::to(server).await);
        }
        proxies
    }

    pub fn port(&self) -> u16 {
        self.port
    }

    pub fn set_silent(&self, is_silent: bool) {
        self.faults().is_silent = is_silent;
    }

    /// Starts to drop all data of the currently open connections.
    pub fn freeze_open(&self) {
        let mut faults = self.faults();
        faults.frozen = faults.accepted;
    }

    pub fn lose_replies(&self, word: &'static str, count: usize) {
        self.faults().to_lose = (word, count);
    }

    pub fn lost_replies(&self) -> usize {
        self.faults().lost
    }

    fn faults(&self) -> MutexGuard<'_, Faults> {
        self.faults.lock().expect("no panic")
    }

    /// Copies data until a side closes its connection, or a reply is to be lost.
    async fn serve(self, mut client: TcpStream, server: u16, number: usize) -> std::io::Result<()> {
        let mut server = TcpStream::connect(("127.0.0.1", server)).await?;
        let (mut request, mut reply, mut loses_reply) = ([0; 4_096], [0; 4_096], false);
        loop {
            let (data, to, is_reply) = tokio::select! {
                length = client.read(&mut request) => (&request[..length?], &mut server, false),
                length = server.read(&mut reply) => (&reply[..length?], &mut client, true),
            };
            {
                let mut faults = self.faults();
                let (word, count) = faults.to_lose;
                if data.is_empty() {
                    return Ok(());
                } else if faults.is_silent || number < faults.frozen {
                    continue;
                } else if is_reply && loses_reply {
                    faults.lost += 1;
                    return Ok(());
                } else if !is_reply && count > 0 && String::from_utf8_lossy(data).contains(word) {
                    (faults.to_lose.1, loses_reply) = (count - 1, true);
                }
            }
            to.write_all(data).await?;
        }
    }
}
