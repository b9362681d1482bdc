//! The worker of `clients/conformance/README.md`.

use redis_lock_client::{Client, Error, ErrorKind, Hold, Lock};
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

fn argument(name: &str) -> Option<String> {
    std::env::args().find_map(|it| Some(it.strip_prefix(name)?.strip_prefix('=')?.to_owned()))
}

fn outcome(result: Result<(), Error>) -> String {
    let Err(error) = result else { return "ok".to_owned() };
    let word = match error.kind() {
        ErrorKind::Lost => "lost",
        ErrorKind::NotAcquired => "taken",
        ErrorKind::Quarantine => "quarantine",
        ErrorKind::Deadlock => "deadlock",
        ErrorKind::Nested => "nested",
        _ => "error",
    };
    format!("{word} {error}")
}

/// Reports that `run` has dropped the work because of a loss.
struct Witness(Hold);

impl Drop for Witness {
    fn drop(&mut self) {
        if self.0.is_lost() {
            println!("stopped");
        }
    }
}

async fn work(hold: Hold, mut lines: UnboundedReceiver<String>) -> Result<(), Error> {
    println!("held {}", hold.token());
    let _witness = Witness(hold.clone());
    while let Some(key) = lines.recv().await.as_ref().and_then(|it| it.strip_prefix("lock ")) {
        println!("inner {}", outcome(hold.lock(key).run(async |_| Ok(())).await));
    }
    Ok(())
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let locks = Client::open(("127.0.0.1", argument("port").ok_or("no port")?.parse::<u16>()?))?;
    let mut lock = locks.lock(argument("key").ok_or("no key")?);
    let setters: [fn(Lock, Duration) -> Lock; 3] = [Lock::ttl, Lock::wait, Lock::at_least];
    for (name, set) in ["ttl", "wait", "at_least"].into_iter().zip(setters) {
        if let Some(ms) = argument(name) {
            lock = set(lock, Duration::from_millis(ms.parse()?));
        }
    }
    let (sender, mut lines) = unbounded_channel();
    let (exit, exited) = tokio::sync::oneshot::channel();
    std::thread::spawn(move || {
        let input = std::io::stdin().lines().map_while(Result::ok);
        input.take_while(|line| line != "exit").for_each(|line| _ = sender.send(line));
        // The sender stays alive, so that the work does not end by itself.
        exit.send(sender)
    });
    let mut terminate = signal(SignalKind::terminate())?;
    println!("ready");
    lines.recv().await;
    tokio::select! {
        result = lock.run(async |hold| work(hold, lines).await) => println!("result {}", outcome(result)),
        _ = exited => {}
        _ = terminate.recv() => {}
        _ = tokio::signal::ctrl_c() => {}
    }
    Ok(())
}
