//! The ranges of ports in `tests/ports.txt`, and free ports from the range of this crate.

use super::eventually;
use std::net::TcpListener;
use std::ops::RangeInclusive;
use std::sync::LazyLock;
use std::sync::atomic::{AtomicUsize, Ordering};

const TABLE: &str = include_str!("../../tests/ports.txt");

/// The most ports that one program uses.
pub const MAX_BLOCK_PORTS: usize = 1_000;

/// A row of the table.
pub struct Launcher {
    pub name: &'static str,
    pub ports: RangeInclusive<u16>,
    /// Whether its cluster nodes also listen on their port plus 10,000.
    pub has_bus: bool,
}

impl Launcher {
    pub fn all() -> Vec<Self> {
        TABLE.lines().filter_map(Self::parse).collect()
    }

    pub fn named(name: &str) -> Self {
        let launcher = Self::all().into_iter().find(|launcher| launcher.name == name);
        launcher.unwrap_or_else(|| panic!("tests/ports.txt lacks {name}"))
    }

    fn parse(line: &'static str) -> Option<Self> {
        let words = Vec::from_iter(line.split_whitespace().take_while(|it| !it.starts_with('#')));
        let port = |word: &str| word.parse().expect("a port");
        match words[..] {
            [] => None,
            [name, first, last, bus @ ("yes" | "no")] => {
                Some(Self { name, ports: port(first)..=port(last), has_bus: bus == "yes" })
            }
            _ => panic!("tests/ports.txt has an invalid row: {line}"),
        }
    }
}

/// The ports that belong to this program.
struct Block {
    ports: Vec<u16>,
    /// While this program listens on port n of `testkit-blocks`, block n is reserved for it.
    _reservation: TcpListener,
}

impl Block {
    /// Reserves the first block that no other program has.
    fn reserve() -> Option<Self> {
        let all = Vec::from_iter(Launcher::named("testkit").ports);
        let mut blocks = Launcher::named("testkit-blocks").ports.zip(all.chunks(MAX_BLOCK_PORTS));
        blocks.find_map(|(marker, ports)| {
            let reservation = TcpListener::bind(("127.0.0.1", marker)).ok()?;
            Some(Self { ports: ports.to_vec(), _reservation: reservation })
        })
    }
}

/// Returns a port that was free a moment ago. A server that restarts needs its port again, so no
/// other test may take the port meanwhile. Parallel test programs therefore use separate blocks of
/// ports. A test program reuses a port only after it has used its whole block.
pub fn free_port() -> u16 {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    static BLOCK: LazyLock<Block> =
        LazyLock::new(|| eventually("another test program frees a block of ports", Block::reserve));
    let count = BLOCK.ports.len();
    let mut ports = (0..count).map(|_| BLOCK.ports[NEXT.fetch_add(1, Ordering::Relaxed) % count]);
    let is_free = |port: &u16| TcpListener::bind(("127.0.0.1", *port)).is_ok();
    ports.find(is_free).expect("a free port")
}
