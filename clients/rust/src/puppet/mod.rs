//! The puppet of `clients/rules`: this crate with a fake clock and fake connections.

pub(crate) mod clock;
pub(crate) mod wires;

use crate::{Client, Error, ErrorKind, Lock};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

/// The turns of the runtime after which no task has anything left to do. A sleep cannot find that
/// moment, because it would move the clock.
const TURNS: usize = 30;

/// Has a permit if there was an event since the last order.
static SAID: Notify = Notify::const_new();

fn say(event: impl Display) {
    println!("{} {event}", crate::clock::BootTime::now().0.as_millis());
    SAID.notify_one();
}

struct Logger;

impl log::Log for Logger {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        say(format_args!("log {}", record.args()));
    }

    fn flush(&self) {}
}

#[derive(Default)]
struct Orders {
    cancel: Notify,
    release: Notify,
}

fn milliseconds(text: &str) -> Duration {
    Duration::from_millis(text.parse().expect("a number"))
}

fn with_option(lock: Lock, option: &str) -> Lock {
    let (name, value) = option.split_once('=').expect("an option");
    let set = match name {
        "ttl" => Lock::ttl,
        "wait" => Lock::wait,
        "at_least" => Lock::at_least,
        "at_most" => Lock::at_most,
        "cooldown" => Lock::cooldown,
        _ => panic!("unknown option {name}"),
    };
    set(lock, milliseconds(value))
}

async fn call(lock: Lock, orders: Arc<Orders>) {
    let acquired = tokio::select! {
        biased;
        () = orders.cancel.notified() => return say("failed cancelled"),
        acquired = lock.acquire() => acquired,
    };
    let guard = match acquired {
        Ok(guard) => guard,
        Err(error) => return say(format_args!("failed {error}")),
    };
    say(format_args!("granted {}", guard.token()));
    tokio::select! {
        biased;
        () = orders.release.notified() => {}
        _ = guard.lost() => {
            say("lost");
            orders.release.notified().await;
        }
    }
    // `Lock::run` ends in the same way.
    match guard.finish(Ok::<_, Error>(())).await {
        Ok(()) => say("released ok"),
        Err(error) if error.kind() == ErrorKind::Lost => say("released lost"),
        Err(error) => say(format_args!("released error {error}")),
    }
}

#[tokio::test(start_paused = true)]
#[ignore = "scripts/rules runs it"]
async fn obey() {
    // The test harness has begun a line.
    println!();
    clock::start();
    log::set_logger(&Logger).expect("the first logger");
    log::set_max_level(log::LevelFilter::Warn);
    // A request that outlives the runtime opens a real connection, which must lead nowhere.
    let folder = tempfile::tempdir().expect("a folder");
    let address = redis::ConnectionAddr::Unix(folder.path().join("none"));
    let new_client = || Client::open(address.clone()).expect("an address");
    let mut client = new_client();
    let mut orders = Arc::new(Orders::default());
    for line in std::io::stdin().lines().map_while(Result::ok) {
        let (order, text) = line.split_once(' ').unwrap_or((&line, ""));
        let (first, rest) = text.split_once(' ').unwrap_or((text, ""));
        match order {
            "open" => {
                wires::set_deaf(text == "deaf");
                client = new_client();
            }
            "ask" => {
                orders = Arc::new(Orders::default());
                let lock = text.split_whitespace().fold(client.lock("seat:42"), with_option);
                tokio::spawn(call(lock, Arc::clone(&orders)));
            }
            "cancel" => orders.cancel.notify_one(),
            "release" => orders.release.notify_one(),
            "close" => {
                let client = client.clone();
                tokio::spawn(async move { client.close().await });
            }
            "reply" => wires::reply(first, rest),
            "break" => wires::cut(first),
            "notify" => wires::notify(first, rest),
            "advance" => _ = tokio::time::timeout(milliseconds(text), SAID.notified()).await,
            "jump" => clock::jump(milliseconds(text)),
            _ => panic!("unknown order {order}"),
        }
        for _ in 0..TURNS {
            tokio::task::yield_now().await;
        }
        say("done");
        SAID.notified().await;
    }
    // The runner no longer reads, so the test harness could not print its summary.
    std::process::exit(0);
}
