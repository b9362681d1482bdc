//! Sends invalid payloads to RESTORE, which must return an error or create a valid lock.
//!
//! To repeat a run, set `SEED` to the seed that the run printed. `PAYLOADS` sets the number of
//! random payloads.

use crate::support::info::{field, integer, list};
use crate::support::payload::{sealed, taken_apart};
use crate::support::random::variable;
use crate::support::{Client, Record, Server, random};
use redis::Value;

const MAX_TOKEN: i64 = (1 << 53) - 1;
const TEN_YEARS_MS: u64 = 10 * 365 * 24 * 3_600_000;
/// A serialized lock begins with one byte for its type and nine bytes for the module ID.
const HEAD_BYTES: usize = 1 + 9;

/// A server with a lock that must survive all invalid payloads.
struct Target {
    server: Server,
    client: Client,
    witness: i64,
    head: Vec<u8>,
    version: Vec<u8>,
    /// The largest token seen so far under the key `k`.
    largest: i64,
}

impl Target {
    fn start() -> Self {
        let server = Server::with(&["loglevel warning"]);
        let mut client = server.client();
        let witness = client.acquired("witness", "alice", 3_600_000);
        let dump = client.bytes(&["DUMP", "witness"]);
        let (value, version) = taken_apart(&dump);
        let head = value[..HEAD_BYTES].to_vec();
        let version = version.to_vec();
        Self { server, client, witness, head, version, largest: 0 }
    }

    /// Restores a value under the key `k`, and returns whether the server accepted it. Fails if the
    /// server accepts an invalid lock.
    fn restore(&mut self, value: &[u8]) -> bool {
        let payload = sealed(value, &self.version);
        let call = [&b"RESTORE"[..], b"k", b"0", &payload, b"REPLACE"];
        let shown = value.escape_ascii();
        let is_accepted = match self.client.try_call(&call) {
            Ok(_) => true,
            Err(error) => {
                assert_eq!(error.code().unwrap_or("ERR"), "ERR", "{shown}: {error}");
                false
            }
        };
        if is_accepted {
            let info = self.client.lock_info("k");
            for hold in list(&info, "held-by") {
                let Value::BulkString(owner) = field(hold, "owner") else { panic!("{hold:?}") };
                let token = integer(hold, "token");
                assert!(
                    (1..=512).contains(&owner.len()) && (1..=MAX_TOKEN).contains(&token),
                    "{shown}"
                );
                self.largest = self.largest.max(token);
            }
            let newcomer = self.client.acquire("k", "newcomer", 60_000);
            assert!(newcomer.is_some() || integer(&info, "holders") > 0, "{shown}");
            self.client.say("DEL k");
        }
        let next = self.client.acquired("k", "next", 60_000);
        assert!(next > self.largest, "{next} is not above {}: {shown}", self.largest);
        self.largest = next;
        self.client.release("k", "next");
        is_accepted
    }

    /// Returns a serialized lock with `records` and correct length fields.
    fn value(&self, records: &[Vec<u8>]) -> Vec<u8> {
        let mut value = self.head.clone();
        value.extend([2, u8::try_from(records.len()).expect("few records")]);
        for record in records {
            let length = u32::try_from(record.len()).expect("a short record");
            value.extend([&[5, 0x80][..], &length.to_be_bytes(), record].concat());
        }
        value.push(0);
        value
    }

    fn assert_unharmed(mut self) {
        assert!(self.client.is_live("witness", self.witness));
        assert_eq!(self.client.number("DBSIZE"), 1);
        assert_eq!(self.client.info("redislock_locks"), "1");
        self.server.assert_healthy();
    }
}

#[test]
fn a_record_is_accepted_exactly_if_all_fields_are_in_range() {
    let mut target = Target::start();
    let token = target.witness as u64;
    let of_alice = Record::new(b"alice", token, 60_000);
    let sound = [
        of_alice.clone(),
        Record::new(&[b'o'; 512], 1, TEN_YEARS_MS),
        Record { mode: 4_096, cooldown_ms: TEN_YEARS_MS, ..of_alice.clone() },
        Record { mode: 1_024, is_cooling: 1, has_session: 1, generation: 7, ..of_alice.clone() },
    ];
    for record in sound {
        let value = target.value(&[record.written()]);
        assert!(target.restore(&value), "{record:?}");
        // A newer version may add fields.
        let value = target.value(&[[record.written(), vec![5, 0xff]].concat()]);
        assert!(target.restore(&value), "{record:?}");
    }
    let two_days = 48 * 3_600_000 * 8 * 512;
    let unsound = [
        Record::new(b"", token, 60_000),
        Record::new(&[b'o'; 513], token, 60_000),
        Record::new(b"alice", 0, 60_000),
        Record::new(b"alice", MAX_TOKEN as u64 + 1, 60_000),
        // RESTORE accepts tokens that are at most one day ahead of the clock.
        Record::new(b"alice", token + two_days, 60_000),
        Record::new(b"alice", token, TEN_YEARS_MS + 1),
        Record::new(b"alice", token, u64::MAX),
        Record { cooldown_ms: TEN_YEARS_MS + 1, ..of_alice.clone() },
        Record { mode: 0, ..of_alice.clone() },
        Record { mode: 1_025, ..of_alice.clone() },
        Record { is_cooling: 2, ..of_alice.clone() },
    ];
    for record in unsound {
        let value = target.value(&[record.written()]);
        assert!(!target.restore(&value), "{record:?}");
    }
    let written = of_alice.written();
    for length in 0..written.len() {
        let value = target.value(&[written[..length].to_vec()]);
        assert!(!target.restore(&value), "the first {length} bytes");
    }
    target.assert_unharmed();
}

#[test]
fn no_flipped_bit_and_no_cut_harms_the_server() {
    let mut target = Target::start();
    let token = target.witness as u64;
    let value = target.value(&[Record::new(b"alice", token, 60_000).written()]);
    for bit in 8..value.len() * 8 {
        let mut flipped = value.clone();
        flipped[bit / 8] ^= 1 << (bit % 8);
        target.restore(&flipped);
    }
    for length in 1..value.len() {
        target.restore(&value[..length]);
    }
    target.assert_unharmed();
}

/// Makes one random change: flips a bit, cuts off the end, inserts an edge case or random bytes, or
/// repeats a part.
fn change(bytes: &mut Vec<u8>, random: &mut fastrand::Rng) {
    let at = random.usize(..=bytes.len());
    let end = (at + random.usize(..9)).min(bytes.len());
    match random.u8(..8) {
        0..4 if at < bytes.len() => bytes[at] ^= 1 << random.u8(..8),
        4 => bytes.truncate(at),
        5 => {
            let edges = [0, 1, 0x7f, 0x80, 1 << 31, (1 << 53) - 1, 1 << 53, 1 << 63, u64::MAX];
            bytes.splice(at..end, crate::support::varint(edges[random.usize(..edges.len())]));
        }
        6 => drop(bytes.splice(at..end, (0..random.usize(..9)).map(|_| random.u8(..)))),
        _ => {
            let again = bytes[at..end].to_vec();
            bytes.splice(at..at, again);
        }
    }
}

#[test]
fn no_random_payload_harms_the_server() {
    let payloads = variable("PAYLOADS").unwrap_or(3_000);
    let mut random = random();
    let mut target = Target::start();
    let token = target.witness as u64;
    let modes = [(1, 0), (4_096, 0), (3, 1)];
    let records = modes.map(|(mode, is_cooling)| {
        Record { mode, is_cooling, cooldown_ms: 5_000, ..Record::new(b"alice", token, 60_000) }
            .written()
    });
    let mut accepted = 0;
    for _ in 0..payloads {
        let mut records: Vec<_> = records[..random.usize(..=3)].to_vec();
        records.iter_mut().for_each(|record| {
            (0..random.usize(..3)).for_each(|_| change(record, &mut random));
        });
        let mut value = target.value(&records);
        (0..random.usize(..2)).for_each(|_| change(&mut value, &mut random));
        // The type of the value must not change, because the server does not pass other types to
        // the module.
        value.resize(value.len().max(1), 0);
        value[0] = target.head[0];
        accepted += usize::from(target.restore(&value));
    }
    assert!(0 < accepted && accepted < payloads, "{accepted} of {payloads}");
    target.assert_unharmed();
}
