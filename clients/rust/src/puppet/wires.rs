//! The server's side of the connections.

use super::say;
use redis::aio::MultiplexedConnection;
use redis::{AsyncConnectionConfig, ConnectionInfo, RedisResult};
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream, Lines, ReadHalf};
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};

thread_local! {
    static WIRES: RefCell<BTreeMap<u64, Wire>> = const { RefCell::new(BTreeMap::new()) };
    static COUNT: Cell<u64> = const { Cell::new(0) };
    static IS_DEAF: Cell<bool> = const { Cell::new(false) };
}

/// Dropping a wire closes its connection.
struct Wire {
    output: UnboundedSender<String>,
    /// The replies in the order of their commands. `None` waits for the runner.
    replies: VecDeque<Option<String>>,
    channel: Option<String>,
}

impl Wire {
    fn receive(&mut self, number: u64, words: &[String]) {
        let reply = match words[0].as_str() {
            name if name.starts_with("LOCK.") => {
                say(format_args!("send {number} {}", words.join(" ")));
                None
            }
            "SUBSCRIBE" if IS_DEAF.get() => Some("-NOPERM this user may not subscribe".to_owned()),
            "SUBSCRIBE" => {
                self.channel = Some(words[1].clone());
                Some(format!(">3\r\n+subscribe\r\n+{}\r\n:1", words[1]))
            }
            "HELLO" => Some("%0".to_owned()),
            _ => Some("+OK".to_owned()),
        };
        self.replies.push_back(reply);
        self.flush();
    }

    fn flush(&mut self) {
        while let Some(Some(reply)) = self.replies.front() {
            let _ = self.output.send(reply.clone());
            self.replies.pop_front();
        }
    }
}

/// Takes the place of the network.
pub(crate) async fn connect(
    server: &ConnectionInfo,
    config: AsyncConnectionConfig,
) -> RedisResult<MultiplexedConnection> {
    let (near, far) = tokio::io::duplex(1 << 16);
    tokio::spawn(serve(COUNT.replace(COUNT.get() + 1), far));
    let (connection, driver) =
        MultiplexedConnection::new_with_config(server.redis_settings(), near, config).await?;
    tokio::spawn(driver);
    Ok(connection)
}

async fn serve(number: u64, stream: DuplexStream) {
    let (reader, mut writer) = tokio::io::split(stream);
    let (output, mut replies) = unbounded_channel::<String>();
    let wire = Wire { output, replies: VecDeque::new(), channel: None };
    WIRES.with_borrow_mut(|wires| wires.insert(number, wire));
    let read = async {
        let mut lines = BufReader::new(reader).lines();
        while let Some(words) = read_command(&mut lines).await {
            change(number, |wire| wire.receive(number, &words));
        }
        WIRES.with_borrow_mut(|wires| wires.remove(&number));
        say(format_args!("closed {number}"));
    };
    let write = async {
        while let Some(reply) = replies.recv().await {
            let _ = writer.write_all(format!("{reply}\r\n").as_bytes()).await;
        }
    };
    tokio::select! {
        biased;
        () = write => {}
        () = read => {}
    }
}

async fn read_command(lines: &mut Lines<BufReader<ReadHalf<DuplexStream>>>) -> Option<Vec<String>> {
    let count: usize = lines.next_line().await.ok()??.strip_prefix('*')?.parse().ok()?;
    let mut words = Vec::new();
    for _ in 0..count {
        let _length = lines.next_line().await;
        words.push(lines.next_line().await.ok()??);
    }
    Some(words)
}

fn change(number: u64, change: impl FnOnce(&mut Wire)) {
    WIRES.with_borrow_mut(|wires| wires.get_mut(&number).map(change));
}

pub(super) fn set_deaf(is_deaf: bool) {
    IS_DEAF.set(is_deaf);
}

pub(super) fn reply(number: &str, text: &str) {
    let reply = match text {
        "nil" => "_".to_owned(),
        _ if text.parse::<i64>().is_ok() => format!(":{text}"),
        _ => format!("-{text}"),
    };
    change(number.parse().expect("a connection"), |wire| {
        wire.replies[0] = Some(reply);
        wire.flush();
    });
}

pub(super) fn cut(number: &str) {
    WIRES.with_borrow_mut(|wires| wires.remove(&number.parse().expect("a connection")));
}

pub(super) fn notify(channel: &str, owner: &str) {
    let message = format!(">3\r\n+message\r\n+{channel}\r\n${}\r\n{owner}", owner.len());
    WIRES.with_borrow(|wires| {
        for wire in wires.values().filter(|wire| wire.channel.as_deref() == Some(channel)) {
            let _ = wire.output.send(message.clone());
        }
    });
}
