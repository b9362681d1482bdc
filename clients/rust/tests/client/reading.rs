//! Tests guarded reads.

use super::support::Server;
use super::support::cluster::alone;
use super::{KEY, LONG, client_of, kind_of, seat};
use redis::{Cmd, Value, cmd};
use redis_lock_client::{Client, Error, ErrorKind, Hold};
use std::collections::HashMap;

const BINARY: &[u8] = b"\xff\0\r\n\xc3";

fn command(line: &str) -> Cmd {
    let mut command = Cmd::new();
    command.arg(Vec::from_iter(line.split(' ')));
    command
}

#[tokio::test]
async fn a_guarded_read_has_the_reply_of_a_plain_read() -> Result<(), Box<dyn std::error::Error>> {
    let (server, _) = alone();
    let address = format!("redis://127.0.0.1:{}/?protocol=3", server.port());
    let mut plain = redis::Client::open(address.as_str())?.get_connection()?;
    redis::pipe()
        .mset(&[("{k}empty", &b""[..]), ("{k}binary", BINARY), ("{k}stale", b"-STALE no")])
        .set("{k}large", BINARY.repeat(1 << 18))
        .set("{k}bits", i64::MAX.to_be_bytes().as_slice())
        .hset("{k}hash", BINARY, BINARY)
        .sadd("{k}set", BINARY)
        .add_command(command("ZADD {k}scores 1.5 a inf b"))
        .add_command(command("XADD {k}stream 1-1 field value"))
        .add_command(command("XGROUP CREATE {k}stream group 0"))
        .exec(&mut plain)?;
    let reads = [
        "GET {k}missing",
        "GET {k}empty",
        "GET {k}binary",
        "GET {k}stale",
        "GET {k}large",
        "EXISTS {k}missing",
        "MGET {k}missing {k}binary {k}missing",
        "HGETALL {k}missing",
        "HSCAN {k}hash 0",
        "SMEMBERS {k}set",
        "ZRANGE {k}scores 0 -1 WITHSCORES",
        "XRANGE {k}stream - +",
        "XINFO STREAM {k}stream FULL",
        "BITFIELD_RO {k}bits GET i64 0",
    ];
    for locks in [client_of(server.port()), Client::cluster([address.as_str()])?] {
        let work = async |hold: Hold| {
            for read in reads {
                let expected: Value = command(read).query(&mut plain).expect(read);
                assert!(hold.guard::<Value>(&command(read)).await? == expected, "{read}");
            }
            let hash: HashMap<Vec<u8>, Vec<u8>> = hold.guard(&Cmd::hgetall("{k}hash")).await?;
            assert_eq!(hash, HashMap::from([(BINARY.to_vec(), BINARY.to_vec())]));
            assert!(hold.guard::<f64>(&Cmd::zscore("{k}scores", "b")).await?.is_infinite());
            Ok::<_, Error>(())
        };
        locks.lock("{k}").ttl(LONG).run(work).await?;
    }
    Ok(())
}

#[tokio::test]
async fn nil_is_no_outage_and_a_loss_is_not_nil() {
    let server = Server::start();
    let hold = seat(server.port()).acquire().await.expect("a free lock");
    let read = Cmd::get("missing");
    assert_eq!(kind_of(hold.guard::<i64>(&read).await), Some(ErrorKind::Refused));
    let scan = hold.guard::<Value>(cmd("HSCAN").arg("missing").cursor_arg(0)).await;
    assert_eq!(kind_of(scan), Some(ErrorKind::InvalidInput));
    assert!(!hold.is_lost());
    // The runtime has one thread, so the holder hears of this only from the reply.
    server.client().call(&["DEL", KEY]);
    assert_eq!(kind_of(hold.guard::<Option<i64>>(&read).await), Some(ErrorKind::Lost));
}
