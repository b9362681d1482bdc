//! Tests locks that are made from a hold.

use super::support::Server;
use super::{KEY, LONG, client_of, kind_of, release};
use redis_lock_client::{ErrorKind, Guard, Hold, MemoryLocks};
use std::sync::Barrier;
use std::thread;
use tokio::runtime::Runtime;

#[tokio::test(flavor = "multi_thread")]
async fn two_locks_of_one_hold_exclude_each_other() {
    let server = Server::start();
    let outer = client_of(server.port()).lock(KEY).acquire().await.expect("a free lock");
    let inner = outer.lock("inner").at_least(LONG);
    let first = inner.acquire().await.expect("a free lock");
    assert_eq!(kind_of(inner.try_acquire().await), Some(ErrorKind::NotAcquired));
    release(first).await;
    assert_eq!(kind_of(inner.try_acquire().await), Some(ErrorKind::NotAcquired));
}

#[test]
fn parallel_nested_locks_keep_the_limit_of_their_owner() {
    const MAX_LOCKS_OF_OWNER: usize = 128;
    const THREADS: usize = 8;
    let runtime = Runtime::new().expect("a runtime");
    let take = |outer: &Hold, number: usize| -> Guard {
        runtime.block_on(outer.lock(number.to_string()).acquire()).expect("a free lock")
    };
    // Two threads seldom ask at the same instant, so the test needs many rounds.
    for _ in 0..100 {
        let locks = runtime.block_on(async { MemoryLocks::new() });
        let outer = runtime.block_on(locks.lock(KEY).acquire()).expect("a free lock");
        // These locks and the outer one leave one place, for which the threads race.
        let _others: Vec<Guard> = (2..MAX_LOCKS_OF_OWNER).map(|it| take(&outer, it)).collect();
        let start = Barrier::new(THREADS);
        let rivals: Vec<Guard> = thread::scope(|scope| {
            let (start, outer, take) = (&start, &outer, &take);
            let race = |number| {
                scope.spawn(move || {
                    start.wait();
                    take(outer, MAX_LOCKS_OF_OWNER + number)
                })
            };
            let threads: Vec<_> = (0..THREADS).map(race).collect();
            threads.into_iter().map(|it| it.join().expect("no panic")).collect()
        });
        assert_eq!(rivals.iter().filter(|it| it.owner() == outer.owner()).count(), 1);
    }
}
