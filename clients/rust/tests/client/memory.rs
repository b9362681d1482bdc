//! Tests the rules of "Unit tests" in clients/README.md. Python, TypeScript and Go test the same
//! list.

use super::{LONG, SECOND, WAIT, kind_of};
use redis::Value;
use redis_lock_client::{Client, Error, ErrorKind, Guard, Lock, MemoryLocks};
use std::sync::{Arc, Weak};
use tokio::time::{Instant, timeout};

async fn take(lock: Lock) -> Guard {
    lock.try_acquire().await.expect("a free lock")
}

async fn expect_taken(lock: Lock) {
    assert_eq!(kind_of(lock.try_acquire().await), Some(ErrorKind::NotAcquired));
}

async fn token_of(lock: Lock) -> i64 {
    lock.wait(WAIT).run(async |hold| Ok::<_, Error>(hold.token().get())).await.expect("a grant")
}

#[tokio::test]
async fn waiters_are_served_in_order() {
    let locks: Client = MemoryLocks::new().client();
    let first = take(locks.lock("k").shared()).await;
    assert_eq!(first.token().get(), 1);
    let writer = tokio::spawn(token_of(locks.lock("k")));
    for _ in 0..100 {
        tokio::task::yield_now().await;
    }
    expect_taken(locks.lock("k").shared()).await;
    let reader = tokio::spawn(token_of(locks.lock("k").shared()));
    drop(first);
    assert_eq!((writer.await.ok(), reader.await.ok()), (Some(2), Some(3)));
}

#[tokio::test]
async fn keys_shared_holders_and_limits() {
    let locks = MemoryLocks::new();
    let mut holds = vec![take(locks.locks(["a", "b"])).await];
    let late = locks.locks(["c", "b"]).wait(SECOND / 50).acquire().await;
    assert_eq!(kind_of(late), Some(ErrorKind::NotAcquired));
    holds.push(take(locks.lock("c")).await);
    holds.push(take(MemoryLocks::new().lock("a")).await);
    for _ in 0..3 {
        holds.push(take(locks.lock("shared").shared()).await);
    }
    expect_taken(locks.lock("shared")).await;
    for _ in 0..2 {
        holds.push(take(locks.lock("two").limit(2)).await);
    }
    expect_taken(locks.lock("two").limit(2)).await;
}

#[tokio::test]
async fn at_least_and_at_most() {
    let locks = MemoryLocks::new();
    token_of(locks.lock("job").at_least(LONG)).await;
    expect_taken(locks.lock("job")).await;
    let session = take(locks.lock("session").session()).await;
    let hung = take(locks.lock("k").at_most(SECOND)).await;
    token_of(locks.lock("k")).await;
    assert!(hung.lost().await.to_string().contains("at most 1s"));
    assert!(!session.is_lost());
}

#[tokio::test]
async fn lose_tells_all_holders_at_once_and_frees_the_key() {
    let locks = MemoryLocks::new();
    assert!(!locks.lose("k"));
    let holds = [take(locks.lock("k").limit(2)).await, take(locks.lock("k").limit(2)).await];
    assert!(locks.lose("k"));
    assert!(holds.iter().all(|hold| hold.is_lost()));
    let _next = take(locks.lock("k")).await;
    for hold in holds {
        assert_eq!(kind_of(hold.release().await), Some(ErrorKind::Lost));
    }
}

#[tokio::test]
async fn guard_records_writes_until_the_loss() {
    let locks = MemoryLocks::new();
    let hold = take(locks.lock("k")).await;
    let reply: String = hold.guard(&redis::Cmd::set(b"n", 1)).await.expect("a held lock");
    assert_eq!(reply, "OK");
    locks.lose("k");
    assert_eq!(kind_of(hold.guard::<()>(&redis::Cmd::del("n")).await), Some(ErrorKind::Lost));
    assert_eq!(locks.writes(), [["SET", "n", "1"]]);
}

#[tokio::test]
async fn guard_gives_the_chosen_reply_until_the_loss() {
    let locks = Arc::new_cyclic(|locks: &Weak<MemoryLocks>| {
        let locks = Weak::clone(locks);
        MemoryLocks::new().guard_reply(move |words| {
            // This would hang under the mutex.
            let writes = locks.upgrade().expect("the locks").writes();
            assert_eq!(writes.last().expect("this command"), words);
            match words[1].as_str() {
                "number" => Value::Int(41),
                "missing" => Value::Nil,
                "busy" => redis::parse_redis_value(b"-BUSY a script runs\r\n").expect("an error"),
                other => panic!("a reply for {other}"),
            }
        })
    });
    let hold = take(locks.lock("k")).await;
    let get = async |key: &str| hold.guard::<Option<i64>>(&redis::Cmd::get(key)).await;
    assert_eq!(get("number").await.expect("a held lock"), Some(41));
    assert_eq!(get("missing").await.expect("a held lock"), None);
    assert_eq!(kind_of(get("busy").await), Some(ErrorKind::Unavailable));
    locks.lose("k");
    assert_eq!(kind_of(get("late").await), Some(ErrorKind::Lost));
}

#[tokio::test(start_paused = true)]
async fn a_wait_follows_the_paused_clock() {
    let locks = MemoryLocks::new();
    let _held = take(locks.lock("k")).await;
    let start = Instant::now();
    let result = timeout(WAIT, locks.lock("k").wait(SECOND * 5).acquire()).await;
    assert_eq!(kind_of(result.expect("the wait ends")), Some(ErrorKind::NotAcquired));
    assert_eq!(start.elapsed().as_secs(), 5);
}

#[tokio::test(start_paused = true)]
async fn at_least_and_at_most_follow_the_paused_clock() {
    let locks = MemoryLocks::new();
    let time = SECOND * 40 + SECOND / 4;
    let start = Instant::now();
    token_of(locks.lock("k").at_least(time)).await;
    let hung = timeout(WAIT, locks.lock("k").at_most(time).acquire()).await.expect("an end");
    timeout(WAIT, token_of(locks.lock("k"))).await.expect("an end");
    assert!(start.elapsed().abs_diff(time * 2) < SECOND / 100, "{:?}", start.elapsed());
    assert!(hung.expect("a grant").is_lost());
}

#[tokio::test(start_paused = true)]
async fn a_jump_of_the_paused_clock_costs_no_lock() {
    let locks = MemoryLocks::new();
    let held = take(locks.lock("k")).await;
    tokio::time::advance(LONG).await;
    expect_taken(locks.lock("k")).await;
    assert_eq!(kind_of(held.release().await), None);
}

#[tokio::test(start_paused = true)]
async fn a_thousand_waiters_are_served_in_order_without_polling() {
    let locks = MemoryLocks::new();
    let held = take(locks.lock("k")).await;
    let waiters = Vec::from_iter((0..1_000).map(|_| tokio::spawn(token_of(locks.lock("k")))));
    // The runtime parks once for each moment at which a timer fires.
    let parks = || tokio::runtime::Handle::current().metrics().worker_park_count(0);
    let before = parks();
    tokio::time::sleep(SECOND * 10).await;
    assert!(parks() - before < 150, "{}", parks() - before);
    let start = Instant::now();
    drop(held);
    for (token, waiter) in (2..).zip(waiters) {
        assert_eq!(waiter.await.ok(), Some(token));
    }
    assert!(start.elapsed().is_zero());
}

#[tokio::test(start_paused = true)]
async fn the_time_left_is_within_the_ttl_on_the_paused_clock() {
    let left = take(MemoryLocks::new().lock("k").ttl(SECOND * 5)).await.time_left();
    assert!(SECOND * 4 < left && left <= SECOND * 5, "{left:?}");
}
