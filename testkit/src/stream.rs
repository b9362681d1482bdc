//! Reads the replication stream of a server, as a replica does.

use super::record::shown_position;
use super::resp::{Wire, length};
use super::{Client, Record};

/// The replication stream of one server.
pub struct Stream {
    wire: Wire,
    markers: usize,
}

impl Stream {
    /// Requests a full synchronization, and skips the RDB file.
    pub fn of(port: u16) -> Self {
        let mut wire = Wire::connect(port);
        wire.send(b"SYNC\r\n").expect("the server listens");
        let mut head = wire.line().expect("a file");
        // The server sends empty lines while it prepares the RDB file.
        while head.is_empty() {
            head = wire.line().expect("a file");
        }
        let count = length(&head, b'$').expect("the length of the file");
        wire.bytes(count).expect("the file");
        Self { wire, markers: 0 }
    }

    /// Returns the words of the next command.
    pub fn command(&mut self) -> Vec<Vec<u8>> {
        self.wire.command().expect("a command")
    }

    /// Returns the commands that the server has replicated since the last call, except PING, SELECT
    /// and greetings. Sends PUBLISH through `client`, and reads the stream until this PUBLISH arrives.
    pub fn heard(&mut self, client: &mut Client) -> Vec<String> {
        self.markers += 1;
        let marker = format!("PUBLISH marker:{} x", self.markers);
        client.say(&marker);
        let is_greeting =
            |words: &[Vec<u8>]| words.get(5).is_some_and(|it| it.starts_with(b"succession:"));
        let commands = std::iter::repeat_with(|| self.command()).filter(|it| !is_greeting(it));
        let commands = commands.map(|words| shown(&words));
        let commands = commands.take_while(|command| *command != marker);
        commands.filter(|it| it != "PING" && !it.starts_with("SELECT ")).collect()
    }
}

/// Returns a command as text, with its name in upper case. Decodes the records of `LOCK._GRANT` and
/// `LOCK._QUEUE`. Shows only the first two arguments of `LOCK._*` commands, because replicas ignore
/// any further arguments.
fn shown(words: &[Vec<u8>]) -> String {
    let (name, mut args) = words.split_first().expect("a name");
    let name = name.to_ascii_uppercase();
    if name.starts_with(b"LOCK._") {
        args = &args[..2];
    }
    let record = match args {
        [_, record] if name == b"LOCK._GRANT" => Record::read(record).map(|it| it.to_string()),
        [_, record] if name == b"LOCK._QUEUE" => shown_position(record),
        _ => None,
    };
    let plain = &args[..args.len() - usize::from(record.is_some())];
    let words = std::iter::once(&name).chain(plain).map(|word| word.escape_ascii().to_string());
    words.chain(record).collect::<Vec<_>>().join(" ")
}
