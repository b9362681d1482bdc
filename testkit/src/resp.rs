//! The wire protocol of Redis (RESP).

use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

/// A TCP connection that sends commands and reads replies without a client library.
pub struct Wire {
    reader: BufReader<TcpStream>,
}

impl Wire {
    /// Connects to a local server.
    pub fn connect(port: u16) -> Self {
        Self::with_buffer(port, 1 << 20).expect("the server listens")
    }

    /// Connects with a small buffer, for tests with thousands of connections.
    pub fn small(port: u16) -> Self {
        Self::with_buffer(port, 256).expect("the server listens")
    }

    pub(crate) fn with_buffer(port: u16, bytes: usize) -> io::Result<Self> {
        let wire = Self::without_timeouts(port, bytes)?;
        wire.set_read_timeout(super::patience());
        wire.reader.get_ref().set_write_timeout(Some(super::patience()))?;
        Ok(wire)
    }

    /// Connects with a buffer of `bytes` bytes. A benchmark has no timeouts, because they cost time.
    pub fn without_timeouts(port: u16, bytes: usize) -> io::Result<Self> {
        let stream = TcpStream::connect(("127.0.0.1", port))?;
        stream.set_nodelay(true)?;
        Ok(Self { reader: BufReader::with_capacity(bytes, stream) })
    }

    /// Sets the read timeout.
    pub fn set_read_timeout(&self, patience: Duration) {
        let stream = self.reader.get_ref();
        stream.set_read_timeout(Some(patience)).expect("a socket");
    }

    /// Returns whether the connection is open and has no data to read.
    pub fn is_silent(&self) -> bool {
        if !self.reader.buffer().is_empty() {
            return false;
        }
        let stream = self.reader.get_ref();
        stream.set_nonblocking(true).expect("a socket");
        let waits = matches!(stream.peek(&mut [0]), Err(error)
            if error.kind() == io::ErrorKind::WouldBlock);
        stream.set_nonblocking(false).expect("a socket");
        waits
    }

    pub fn send(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.reader.get_mut().write_all(bytes)
    }

    pub fn send_command(&mut self, words: &[&[u8]]) -> io::Result<()> {
        self.send(&command(words))
    }

    /// Reads a line, and removes its line ending.
    pub fn line(&mut self) -> io::Result<Vec<u8>> {
        let mut line = Vec::new();
        self.reader.read_until(b'\n', &mut line)?;
        if line.pop() != Some(b'\n') {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        if line.last() == Some(&b'\r') {
            line.pop();
        }
        Ok(line)
    }

    /// Reads this many bytes.
    pub fn bytes(&mut self, count: usize) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; count];
        self.reader.read_exact(&mut bytes)?;
        Ok(bytes)
    }

    /// Reads a reply, and returns the exact bytes that the server sent.
    pub fn raw_reply(&mut self) -> io::Result<Vec<u8>> {
        let line = self.line()?;
        let mut reply = [&line[..], b"\r\n"].concat();
        let count = |mark| length(&line, mark).unwrap_or_default();
        match line[0] {
            mark @ (b'$' | b'=' | b'!') if line[1] != b'-' => {
                reply.extend(self.bytes(count(mark) + 2)?);
            }
            mark @ (b'*' | b'~' | b'>' | b'%') => {
                let parts = count(mark) * if mark == b'%' { 2 } else { 1 };
                for _ in 0..parts {
                    reply.extend(self.raw_reply()?);
                }
            }
            _ => {}
        }
        Ok(reply)
    }

    /// Reads a reply as text. Returns `nil` for a nil reply, `[a, b]` for a list, and the bare
    /// value for other types.
    pub fn reply(&mut self) -> io::Result<String> {
        let line = self.line()?;
        self.reply_from(&line)
    }

    /// Like [`Wire::reply`], for a reply whose first `line` has been read.
    pub fn reply_from(&mut self, line: &[u8]) -> io::Result<String> {
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
        let mark = line[0];
        let rest = text(&line[1..]);
        Ok(match (mark, rest.parse::<usize>()) {
            (b'_', _) | (b'$' | b'*', Err(_)) => "nil".into(),
            (b'$' | b'=' | b'!', Ok(count)) => {
                let mut bytes = self.bytes(count + 2)?;
                bytes.truncate(count);
                text(&bytes)
            }
            (b'*' | b'~' | b'>' | b'%', Ok(count)) => {
                let count = if mark == b'%' { 2 * count } else { count };
                let parts: io::Result<Vec<_>> = (0..count).map(|_| self.reply()).collect();
                format!("[{}]", parts?.join(", "))
            }
            _ => rest,
        })
    }

    /// Reads a command, which RESP encodes as an array of strings.
    pub fn command(&mut self) -> io::Result<Vec<Vec<u8>>> {
        let head = self.line()?;
        let count = length(&head, b'*')?;
        let mut words = Vec::new();
        for _ in 0..count {
            let head = self.line()?;
            let count = length(&head, b'$')?;
            let mut word = self.bytes(count + 2)?;
            word.truncate(count);
            words.push(word);
        }
        Ok(words)
    }
}

/// Returns the bytes of a command.
pub fn command(words: &[&[u8]]) -> Vec<u8> {
    let mut bytes = format!("*{}\r\n", words.len()).into_bytes();
    for word in words {
        bytes.extend(format!("${}\r\n", word.len()).into_bytes());
        bytes.extend_from_slice(word);
        bytes.extend_from_slice(b"\r\n");
    }
    bytes
}

/// Parses a RESP length such as `$5`, which must begin with the byte `mark`.
pub fn length(line: &[u8], mark: u8) -> io::Result<usize> {
    let number = match line.split_first() {
        Some((&first, rest)) if first == mark => std::str::from_utf8(rest).ok(),
        _ => None,
    };
    number
        .and_then(|text| text.parse().ok())
        .ok_or_else(|| io::Error::other(format!("unexpected {}", line.escape_ascii())))
}
