//! Tests locks in programs without an async runtime.

use super::support::Server;
use super::{KEY, SHORT, client_of, expect_extension, kind_of, seat, until};
use redis::cmd;
use redis_lock_client::{Error, ErrorKind, Hold};
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::time::Duration;

#[test]
fn work_on_this_thread_keeps_the_lock_and_learns_of_its_loss() {
    let server = Server::start();
    let mut client = server.client();
    let lock = seat(server.port()).ttl(SHORT);
    let work = |hold: &Hold| {
        expect_extension(hold);
        assert_eq!(hold.guard_blocking::<Option<i64>>(cmd("GET").arg("count"))?, None);
        assert_eq!(hold.guard_blocking::<i64>(cmd("INCR").arg("count"))?, 1);
        hold.commit_blocking::<(i64,)>(&[redis::Cmd::incr("count", 1)], None)
    };
    assert_eq!(lock.run_blocking(work).expect("the lock is held"), (2,));
    until("the lock is free", || !client.exists(KEY));
    let result = lock.run_blocking(|_| {
        client.say("DEL seat:42");
        Ok::<_, Error>(())
    });
    assert_eq!(kind_of(result), Some(ErrorKind::Lost));
}

/// A panic is the only way in which `run_blocking` drops its guard.
#[test]
fn a_try_gets_the_lock_of_work_that_has_panicked() {
    let server = Server::start();
    let lock = seat(server.port()).wait(Duration::ZERO);
    for _ in 0..20 {
        let panics = |_: &Hold| -> Result<(), Error> { resume_unwind(Box::new(())) };
        assert!(catch_unwind(AssertUnwindSafe(|| lock.run_blocking(panics))).is_err());
    }
}

#[test]
fn the_function_of_an_update_runs_on_this_thread_and_may_take_locks() -> Result<(), Error> {
    let server = Server::start();
    let mut client = server.client();
    client.say("SET count 4");
    let add = |(count,): (i64,)| {
        let other = client_of(server.port()).lock("other");
        other.run_blocking(|_| Ok::<_, Error>(vec![redis::Cmd::set("count", count + 1)]))
    };
    let replies = seat(server.port()).update_blocking(&[redis::Cmd::get("count")], None, add)?;
    assert_eq!(replies, [redis::Value::Okay]);
    assert_eq!((client.text("GET count").as_str(), client.exists(KEY)), ("5", false));
    Ok(())
}
