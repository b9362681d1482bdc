//! Tests what `update` adds in Rust. `clients/conformance` has the round trips and the outages.

use super::support::proxy::Direction;
use super::support::{self, Proxy, Server};
use super::{KEY, SECOND, WAIT, calls_of, expect_waiters, kind_of, release, seat, until};
use redis::{Cmd, Value};
use redis_lock_client::{Client, Error, ErrorKind, Lock, MemoryLocks};
use std::future::{pending, poll_fn};
use std::sync::Mutex;
use std::task::Poll;
use std::time::Duration;

type Writes = Result<Vec<Cmd>, Error>;

/// Adds 1 to the key `count`. The type shows that the future can move to another task.
pub fn count(lock: &Lock) -> impl Future<Output = Result<Vec<Value>, Error>> + Send + 'static {
    let add = async |(count,): (Option<i64>,)| Ok(vec![Cmd::set("count", count.unwrap_or(0) + 1)]);
    lock.update(&[Cmd::get("count")], None, add)
}

async fn must_not_run((): ()) -> Writes {
    panic!("the function has run");
}

fn halting_writes() -> Vec<Cmd> {
    vec![Cmd::set("count", 7), Cmd::lpop("count", None), Cmd::del("count")]
}

#[tokio::test]
async fn an_update_sends_one_guard_and_no_release() -> Result<(), Error> {
    let server = Server::start();
    let mut client = server.client();
    client.say("SET count 4");
    for lock in [seat(server.port()), seat(server.port()).session()] {
        assert_eq!(count(&lock).await?, [Value::Okay]);
        assert!(!client.exists(KEY));
    }
    let calls = ["lock.acquire", "lock.guard", "lock.commit", "lock.release"];
    assert_eq!(calls.map(|name| calls_of(&mut client, name)), [2, 2, 2, 0]);
    assert_eq!(client.text("GET count"), "6");
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiter_reads_what_the_holder_has_written() -> Result<(), Error> {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port());
    let holder = lock.acquire().await?;
    let waiters = [tokio::spawn(count(&lock)), tokio::spawn(count(&lock))];
    expect_waiters(&mut client, 2);
    holder.commit::<()>(&[Cmd::set("count", 10)], None).await?;
    release(holder).await;
    for waiter in waiters {
        waiter.await.expect("no panic")?;
    }
    assert_eq!(calls_of(&mut client, "lock.guard") + 1, calls_of(&mut client, "lock.acquire"));
    assert_eq!(client.text("GET count"), "12");
    Ok(())
}

#[tokio::test]
async fn bad_arguments_send_nothing() -> Result<(), Error> {
    let server = Server::start();
    let lock = seat(server.port());
    let scan = redis::cmd("HSCAN").arg("hash").cursor_arg(0).take();
    for read in [Cmd::incr("count", 1), Cmd::new(), scan] {
        let result = lock.update(&[Cmd::get("count"), read], None, must_not_run).await;
        assert_eq!(kind_of(result), Some(ErrorKind::InvalidInput));
    }
    let address = ("127.0.0.1", server.port());
    for lock in [Client::open(address)?.locks(["a", "b"]), Client::quorum([address])?.lock(KEY)] {
        let result = lock.update(&[], None, must_not_run).await;
        assert_eq!(kind_of(result), Some(ErrorKind::InvalidInput));
    }
    assert!(!server.client().text("INFO commandstats").contains("cmdstat_lock."));
    Ok(())
}

#[tokio::test]
async fn a_read_that_fails_keeps_the_function_from_running() {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port());
    client.say("SET count text");
    assert_eq!(kind_of(count(&lock).await), Some(ErrorKind::Refused));
    let error = lock.update(&[Cmd::get("count"), Cmd::llen("count")], None, must_not_run).await;
    assert!(error.expect_err("no list").to_string().contains("WRONGTYPE"));
    until("the lock is free", || !client.exists(KEY));
}

#[tokio::test]
async fn an_update_without_a_commit_ends_with_a_release() {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port());
    let replies = lock.update(&[], None, async |()| Writes::Ok(vec![])).await;
    assert_eq!(replies.expect("no writes"), []);

    let fail = async |()| Err(Box::<dyn std::error::Error>::from(std::fmt::Error));
    assert!(lock.update(&[], None, fail).await.expect_err("an error").is::<std::fmt::Error>());

    let bad_write = async |()| Writes::Ok(vec![Cmd::new()]);
    assert_eq!(kind_of(lock.update(&[], None, bad_write).await), Some(ErrorKind::InvalidInput));

    let (begin, begun) = tokio::sync::oneshot::channel();
    let hang = async |()| {
        begin.send(()).expect("a receiver");
        pending::<Writes>().await
    };
    tokio::select! {
        _ = lock.update(&[], None, hang) => panic!("the function has ended"),
        _ = begun => {}
    }
    let _next = lock.acquire().await.expect("a free lock");
    assert_eq!(calls_of(&mut client, "lock.release"), 4);
    assert_eq!(calls_of(&mut client, "lock.commit"), 0);
}

#[tokio::test]
async fn an_update_that_is_dropped_at_any_await_frees_its_lock() -> Result<(), Error> {
    let server = Server::start();
    let mut client = server.client();
    // The lease outlasts the wait, so only a release lets the next caller in.
    let lock = seat(server.port());
    for polls in 1..100 {
        let mut has_returned = false;
        let function = async |(_,): (Value,)| {
            tokio::task::yield_now().await;
            has_returned = true;
            Writes::Ok(vec![Cmd::set("count", polls)])
        };
        let mut update = Box::pin(lock.update(&[Cmd::get("count")], None, function));
        let mut left = polls;
        let result = poll_fn(|context| {
            left -= 1;
            match update.as_mut().poll(context) {
                Poll::Pending if left > 0 => Poll::Pending,
                result => Poll::Ready(result),
            }
        })
        .await;
        drop(update);
        let next = lock.acquire().await?;
        let has_written = next.guard::<Option<i64>>(&Cmd::get("count")).await? == Some(polls);
        assert!(has_returned || !has_written);
        release(next).await;
        assert!(!client.exists(KEY));
        if let Poll::Ready(result) = result {
            assert!(result? == [Value::Okay] && has_written);
            return Ok(());
        }
    }
    panic!("the update never ends");
}

#[tokio::test]
async fn a_lost_lock_is_reported_and_writes_nothing() {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port());
    for writes in [Some(vec![Cmd::set("count", 1)]), Some(vec![]), None] {
        let lose = async |()| {
            client.say("DEL seat:42");
            let Some(writes) = writes else { return pending().await };
            Ok(writes)
        };
        assert_eq!(kind_of(lock.update(&[], None, lose).await), Some(ErrorKind::Lost));
    }
    assert!(!client.exists("count"));
}

#[tokio::test]
async fn only_a_commit_that_has_run_replaces_the_release() {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port());
    let halted = lock.update(&[], None, async |()| Writes::Ok(halting_writes())).await;
    assert_eq!(halted.expect_err("a halt").command_number(), Some(2));
    assert_eq!((client.exists(KEY), calls_of(&mut client, "lock.release")), (false, 0));

    let refused = lock.update(&[], Some(1), async |()| Ok(vec![Cmd::del("count")])).await;
    assert_eq!(kind_of(refused), Some(ErrorKind::Refused));
    until("the lock is free", || !client.exists(KEY));
    assert_eq!(client.text("GET count"), "7");
}

#[tokio::test]
async fn the_release_after_an_unconfirmed_commit_is_no_loss() {
    let server = Server::start();
    let proxy = Proxy::to(server.port());
    proxy.lose_replies("LOCK.COMMIT", 1);
    let error = count(&seat(proxy.port())).await.expect_err("no reply");
    assert_eq!(error.kind(), ErrorKind::Unconfirmed);
    assert!(!error.to_string().contains("lost"), "{error}");
    let mut client = server.client();
    until("the release arrives", || calls_of(&mut client, "lock.release") == 1);
    assert_eq!(client.text("GET count"), "1");
}

#[tokio::test]
async fn a_request_without_a_reply_is_repeated_without_reads_and_cancelled() -> Result<(), Error> {
    let server = Server::start();
    let mut client = server.client();
    let proxy = Proxy::to(server.port());
    proxy.lose_replies("OWNER", 100);
    count(&seat(proxy.port())).await?;
    assert_eq!(proxy.lost_replies(), 1);
    until("the lock is free", || !client.exists(KEY));
    assert_eq!(calls_of(&mut client, "lock.release"), 1);
    assert_eq!(client.text("GET count"), "1");
    Ok(())
}

#[tokio::test]
async fn at_least_outlasts_the_commit() -> Result<(), Error> {
    let server = Server::start();
    count(&seat(server.port()).at_least(WAIT)).await?;
    assert!(server.client().exists(KEY));
    Ok(())
}

/// The delay stands for a wait for replicas. A master waits too briefly for a stopped one.
#[tokio::test(flavor = "multi_thread")]
async fn a_commit_with_a_late_reply_outlasts_the_end_of_its_hold() -> Result<(), Error> {
    let server = Server::start();
    let watcher = Mutex::new(Some(server.client()));
    let proxy = Proxy::with_delay(move |_, direction| {
        let has_run = |client: &mut support::Client| {
            direction == Direction::ToCaller && client.exists("count")
        };
        if watcher.lock().expect("no panic").take_if(has_run).is_some() {
            // An extension gets 0 within 1.5 s. Any other commit is given up a second later.
            std::thread::sleep(SECOND * 4);
        }
    });
    proxy.lead_to(server.port());
    assert_eq!(count(&seat(proxy.port())).await?, [Value::Okay]);
    Ok(())
}

#[tokio::test]
async fn a_nested_update_leaves_the_outer_lock_alone() -> Result<(), Error> {
    let server = Server::start();
    let outer = seat(server.port()).acquire().await?;
    assert_eq!(kind_of(count(&outer.lock(KEY)).await), Some(ErrorKind::Nested));
    count(&outer.lock("inner")).await?;
    count(&outer.lock("inner")).await?;
    assert_eq!(outer.guard::<i64>(&Cmd::get("count")).await?, 2);
    Ok(())
}

#[tokio::test]
async fn an_update_in_memory() -> Result<(), Error> {
    let locks = MemoryLocks::new().guard_reply(|words| match words[0].as_str() {
        "GET" => Value::Int(4),
        "LPOP" => redis::parse_redis_value(b"-WRONGTYPE no list\r\n").expect("an error"),
        _ => Value::Okay,
    });
    let lock = locks.lock(KEY).wait(Duration::ZERO);
    assert_eq!(count(&lock).await?, [Value::Okay]);
    assert_eq!(locks.writes(), [vec!["GET", "count"], vec!["SET", "count", "5"]]);
    let halted = lock.update(&[], Some(0), async |()| Ok(halting_writes())).await;
    assert_eq!(kind_of(halted), Some(ErrorKind::Halted));
    let lose = async |()| {
        locks.lose(KEY);
        Ok(halting_writes())
    };
    assert_eq!(kind_of(lock.update(&[], None, lose).await), Some(ErrorKind::Lost));
    assert_eq!(locks.writes().len(), 4);
    Ok(())
}
