//! Tests what `commit` adds in Rust. `clients/conformance` has the outcomes and the repeats.

use super::support::Server;
use super::{KEY, LONG, WAIT, kind_of, seat};
use redis::{Cmd, Value};
use redis_lock_client::{Error, ErrorKind, Hold, MemoryLocks};
use std::time::Duration;

const BINARY: &[u8] = b"\xff\x00\r\n";

fn increment() -> Cmd {
    Cmd::incr("count", 1)
}

#[tokio::test]
async fn a_commit_converts_its_replies() -> Result<(), Error> {
    let server = Server::start();
    let hold = seat(server.port()).acquire().await?;
    let commands = [Cmd::set(BINARY, BINARY), Cmd::get(BINARY), Cmd::get("missing"), increment()];
    let replies: ((), Vec<u8>, Option<String>, i64) = hold.commit(&commands, Some(0)).await?;
    assert_eq!(replies, ((), BINARY.to_vec(), None, 1));
    assert_eq!(kind_of(hold.commit::<()>(&commands, Some(1)).await), Some(ErrorKind::Refused));
    Ok(())
}

#[tokio::test]
async fn a_write_whose_reply_has_another_type_does_not_look_refused() -> Result<(), Error> {
    let server = Server::start();
    let mut client = server.client();
    let write = Cmd::set("paid", "yes");
    for is_commit in [false, true] {
        let hold = seat(server.port()).acquire().await?;
        let result = match is_commit {
            true => hold.commit::<i64>(std::slice::from_ref(&write), None).await,
            false => hold.guard::<i64>(&write).await,
        };
        assert_eq!(kind_of(result), Some(ErrorKind::Unconfirmed));
        assert_eq!(client.number("DEL paid seat:42"), 2);
        assert_eq!(kind_of(hold.release_within(WAIT).await), Some(ErrorKind::Unconfirmed));
    }
    Ok(())
}

#[tokio::test]
async fn bad_commands_are_not_sent() -> Result<(), Error> {
    let server = Server::start();
    let hold = seat(server.port()).acquire().await?;
    let scan = redis::cmd("HSCAN").arg("hash").cursor_arg(0).take();
    for commands in [vec![], vec![increment(), Cmd::new()], vec![increment(), scan]] {
        assert_eq!(
            kind_of(hold.commit::<()>(&commands, None).await),
            Some(ErrorKind::InvalidInput)
        );
    }
    assert!(!server.client().exists("count"));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn the_loss_of_an_outer_lock_leaves_a_commit_unconfirmed() {
    let server = Server::start();
    let mut client = server.client();
    let outer = seat(server.port()).at_most(Duration::from_secs(5));
    let work = async |outer: Hold| {
        let work = async |inner: Hold| {
            client.say("CLIENT PAUSE 60000 WRITE");
            inner.commit::<()>(&[increment()], None).await
        };
        outer.lock("inner").ttl(LONG).run(work).await
    };
    assert_eq!(kind_of(outer.run(work).await), Some(ErrorKind::Unconfirmed));
}

#[tokio::test]
async fn a_loss_during_the_cleanup_hides_no_halt_of_a_nested_lock() {
    let server = Server::start();
    let mut client = server.client();
    let work = async |outer: Hold| {
        let commands = [Cmd::set("count", "text"), increment()];
        let result =
            outer.lock("inner").run(async |it| it.commit::<()>(&commands, None).await).await;
        client.say("DEL seat:42");
        tokio::time::sleep(WAIT).await;
        result
    };
    assert_eq!(kind_of(seat(server.port()).run(work).await), Some(ErrorKind::Unconfirmed));
}

#[tokio::test]
async fn a_commit_outlasts_the_wait_for_its_release() -> Result<(), Error> {
    let server = Server::start();
    let guard = seat(server.port()).acquire().await?;
    let hold = Hold::clone(&guard);
    server.client().say("CLIENT PAUSE 2000 WRITE");
    let commands = [increment()];
    let (replies, _) =
        tokio::join!(biased; hold.commit::<(i64,)>(&commands, None), guard.release());
    assert_eq!(replies?, (1,));
    Ok(())
}

#[tokio::test]
async fn a_commit_in_memory() -> Result<(), Error> {
    let locks = MemoryLocks::new().guard_reply(|words| match words[0].as_str() {
        "LPOP" => redis::parse_redis_value(b"-WRONGTYPE no list\r\n").expect("an error"),
        _ => Value::Int(1),
    });
    let hold = locks.lock(KEY).acquire().await?;
    assert_eq!(hold.commit::<Vec<i64>>(&[increment(), increment()], Some(2)).await?, [1, 1]);
    let commands = [increment(), Cmd::lpop("list", None), increment()];
    let halted = hold.commit::<()>(&commands, None).await.expect_err("a halt");
    assert_eq!((halted.kind(), halted.command_number()), (ErrorKind::Halted, Some(2)));
    locks.lose(KEY);
    assert_eq!(kind_of(hold.commit::<()>(&[increment()], None).await), Some(ErrorKind::Lost));
    assert_eq!(locks.writes().len(), 4);
    Ok(())
}
