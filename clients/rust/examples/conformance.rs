//! The worker of `clients/conformance/README.md`.

use redis::Cmd;
use redis::sentinel::{SentinelClient, SentinelNodeConnectionInfo, SentinelServerType};
use redis_lock_client::{Client, Error, ErrorKind, Guard, Hold, Lock};
use std::time::{Duration, UNIX_EPOCH};
use tokio::runtime::Builder;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};
use tokio::task::JoinSet;

type Failure = Box<dyn std::error::Error + Send + Sync>;

const BY_HAND: [&str; 5] = ["acquire", "release", "send", "keep", "drop"];
/// How many locks `keep` and `drop` handle at a time.
const BATCH: usize = 32;

struct Stderr;

impl log::Log for Stderr {
    fn enabled(&self, _: &log::Metadata<'_>) -> bool {
        true
    }

    fn log(&self, record: &log::Record<'_>) {
        // Workers share one file, so each line needs a single write.
        let line = format!("{}\n", record.args());
        eprint!("{line}");
    }

    fn flush(&self) {}
}

/// Reports that `run` has dropped the work because of a loss.
struct StopReporter(Hold);

impl Drop for StopReporter {
    fn drop(&mut self) {
        if self.0.is_lost() {
            println!("stopped");
        }
    }
}

/// Reports the end of a call's work, also if `run` drops the work.
struct DoneReporter<'a>(&'a str);

impl Drop for DoneReporter<'_> {
    fn drop(&mut self) {
        report(self.0, "done");
    }
}

fn report(call: &str, event: &str) {
    println!("call {call} {} {event}", UNIX_EPOCH.elapsed().unwrap_or_default().as_millis());
}

fn value<'a>(line: &'a str, name: &str) -> Option<&'a str> {
    line.split(' ').find_map(|word| word.strip_prefix(name)?.strip_prefix('='))
}

fn number(line: &str, name: &str) -> Option<u64> {
    value(line, name)?.parse().ok()
}

fn keys(line: &str) -> impl Iterator<Item = &str> {
    value(line, "key").unwrap_or_default().split(',')
}

fn with_options(mut lock: Lock, line: &str) -> Lock {
    let setters: [fn(Lock, Duration) -> Lock; 5] =
        [Lock::ttl, Lock::wait, Lock::at_least, Lock::at_most, Lock::cooldown];
    for (name, set) in ["ttl", "wait", "at_least", "at_most", "cooldown"].into_iter().zip(setters) {
        if let Some(ms) = number(line, name) {
            lock = set(lock, Duration::from_millis(ms));
        }
    }
    if let Some(limit) = value(line, "limit").and_then(|it| it.parse().ok()) {
        lock = lock.limit(limit);
    }
    if let Some(name) = value(line, "name") {
        lock = lock.name(name);
    }
    if value(line, "shared").is_some() { lock.shared() } else { lock }
}

fn outcome(result: Result<(), Error>) -> String {
    let Err(error) = result else { return "ok".to_owned() };
    let word = match error.kind() {
        ErrorKind::Lost => "lost",
        ErrorKind::NotAcquired => "taken",
        ErrorKind::Quarantine => "quarantine",
        ErrorKind::Deadlock => "deadlock",
        ErrorKind::Nested => "nested",
        ErrorKind::Unconfirmed => "unconfirmed",
        ErrorKind::Halted => &format!("halted {}", error.command_number().unwrap_or_default()),
        _ => "error",
    };
    format!("{word} {error}")
}

/// Takes each lock inside the one before.
async fn nest(outer: &Hold, chain: &[&str]) -> Result<(), Error> {
    let [first, rest @ ..] = chain else { return Ok(()) };
    let lock = with_options(outer.locks(keys(first)), first);
    lock.run(async |inner| Box::pin(nest(&inner, rest)).await).await
}

/// Calls `guard` or `commit`, as the first word says.
async fn send(hold: &Hold, line: &str) -> Result<(), Error> {
    let (verb, rest) = line.split_once(' ').unwrap_or_default();
    let command = |words: &str| Cmd::new().arg(Vec::from_iter(words.split(' '))).take();
    let replicas = (verb == "commit2").then_some(2);
    match verb {
        "guard" => hold.guard(&command(rest)).await,
        _ => hold.commit(&Vec::from_iter(rest.split(" then ").map(command)), replicas).await,
    }
}

async fn run_job(hold: &Hold, line: &str) -> Result<(), Error> {
    let id = value(line, "id").unwrap_or_default();
    for verb in ["guard", "commit"] {
        let Some(words) = value(line, verb) else { continue };
        for _ in 0..number(line, "times").unwrap_or(1) {
            send(hold, &format!("{verb} {}", words.replace(',', " "))).await?;
        }
        report(id, "ran");
    }
    while let Some(key) = value(line, "until")
        && !hold.guard::<bool>(&Cmd::exists(key)).await?
    {
        tokio::time::sleep(Duration::from_millis(500)).await;
    }
    if let Some(user) = value(line, "claim")
        && claim(hold, user).await?
    {
        report(id, "won");
    }
    Ok(())
}

async fn claim(hold: &Hold, user: &str) -> Result<bool, Error> {
    if hold.guard(&Cmd::hexists("{k}winners", user)).await? {
        return Ok(true);
    }
    if hold.guard::<i64>(&Cmd::get("{k}stock")).await? <= 0 {
        return Ok(false);
    }
    let commands = [redis::cmd("DECR").arg("{k}stock").clone(), Cmd::hincr("{k}winners", user, 1)];
    hold.commit::<()>(&commands, None).await?;
    Ok(true)
}

/// Calls `update` for the option `update=`.
async fn count_in_update(lock: &Lock, key: &str, line: &str) -> Result<(), Failure> {
    let id = value(line, "id").unwrap_or_default();
    let function = async |(count,): (Option<i64>,)| {
        report(id, "held 0");
        let _reporter = DoneReporter(id);
        if let Some(ms) = number(line, "work") {
            tokio::time::sleep(Duration::from_millis(ms)).await;
        }
        let set = Cmd::set(key, count.unwrap_or(0) + 1);
        match value(line, "writes") {
            Some("none") => Ok(vec![]),
            Some("raise") => Err(Failure::from("the function has failed")),
            Some("halt") => Ok(vec![set, Cmd::hincr(key, "f", 1), Cmd::del(key)]),
            _ => Ok(vec![set]),
        }
    };
    if !lock.update(&[Cmd::get(key)], None, function).await?.is_empty() {
        report(id, "ran");
    }
    Ok(())
}

async fn claim_in_update(lock: &Lock, user: &str, id: &str) -> Result<(), Error> {
    let is_winner = Cmd::hexists("{k}winners", user);
    let reads = [is_winner.clone(), Cmd::get("{k}stock")];
    let function = async |(has_won, stock): (bool, Option<i64>)| {
        report(id, "held 0");
        report(id, "done");
        let take = redis::cmd("DECR").arg("{k}stock").take();
        Ok::<_, Error>(match (has_won, stock) {
            (true, _) => vec![is_winner],
            (false, Some(1..)) => vec![take, Cmd::hincr("{k}winners", user, 1)],
            (false, _) => vec![],
        })
    };
    if !lock.update(&reads, None, function).await?.is_empty() {
        report(id, "won");
    }
    Ok(())
}

async fn call(locks: Client, line: String) {
    let id = value(&line, "id").unwrap_or_default();
    let time = |name| number(&line, name).map(Duration::from_millis);
    let work = async |hold: Hold| {
        report(id, &format!("held {}", hold.token()));
        let _reporter = DoneReporter(id);
        std::thread::sleep(time("busy").unwrap_or_default());
        run_job(&hold, &line).await?;
        tokio::time::sleep(time("work").unwrap_or_default()).await;
        Ok(())
    };
    let lock = with_options(locks.locks(keys(&line)), &line);
    std::thread::sleep(time("busy_before").unwrap_or_default());
    report(id, "asks");
    let run = async {
        match (value(&line, "update"), value(&line, "claim_in_update")) {
            (Some(key), _) => match count_in_update(&lock, key, &line).await {
                Ok(()) => outcome(Ok(())),
                Err(error) => match error.downcast() {
                    Ok(error) => outcome(Err(*error)),
                    Err(own) => format!("error {own}"),
                },
            },
            (None, Some(user)) => outcome(claim_in_update(&lock, user, id).await),
            (None, None) => outcome(lock.run(work).await),
        }
    };
    let result = tokio::time::timeout(time("cancel").unwrap_or(Duration::MAX), run).await;
    report(id, &format!("result {}", result.as_deref().unwrap_or("cancelled")));
}

async fn keep(locks: &Client, line: &str, kept: &mut Vec<Guard>) -> Result<(), Error> {
    let acquire = |at: &u64| {
        let keys = keys(line).map(|key| key.replace('#', &at.to_string()));
        with_options(locks.locks(keys), line).acquire()
    };
    for batch in Vec::from_iter(0..number(line, "count").unwrap_or(1)).chunks(BATCH) {
        for guard in JoinSet::from_iter(batch.iter().map(acquire)).join_all().await {
            kept.push(guard?);
        }
    }
    Ok(())
}

/// Returns how many of the locks were lost.
async fn release_all(kept: &mut Vec<Guard>) -> usize {
    let mut errors = Vec::new();
    while !kept.is_empty() {
        let batch: JoinSet<_> = kept.drain(..BATCH.min(kept.len())).map(Guard::release).collect();
        errors.extend(batch.join_all().await.into_iter().filter_map(Result::err));
    }
    errors.iter().filter(|error| error.kind() == ErrorKind::Lost).count()
}

/// Obeys `acquire`, `release`, `send`, `keep` and `drop`.
async fn lock_by_hand(locks: Client, mut lines: UnboundedReceiver<String>) {
    let mut guards = Vec::<Guard>::new();
    let mut kept = Vec::new();
    while let Some(line) = lines.recv().await {
        if line.starts_with("acquire") {
            let result = with_options(locks.locks(keys(&line)), &line).acquire().await;
            println!("acquired {}", outcome(result.map(|guard| guards.push(guard))));
        } else if let Some(command) = line.strip_prefix("send ") {
            let (hold, command) = (Hold::clone(&guards[guards.len() - 1]), command.to_owned());
            tokio::spawn(async move { println!("sent {}", outcome(send(&hold, &command).await)) });
        } else if line.starts_with("keep") {
            println!("kept {}", outcome(keep(&locks, &line, &mut kept).await));
        } else if line == "drop" {
            println!("dropped lost={}", release_all(&mut kept).await);
        } else if let Some(guard) = guards.pop() {
            let start = tokio::time::Instant::now();
            // Unlike `run`, `release` reports that it goes on in the background.
            let goes_on = |error: &Error| {
                error.kind() == ErrorKind::Unavailable && start.elapsed().as_millis() >= 500
            };
            match guard.release().await {
                Err(error) if goes_on(&error) => println!("released ok"),
                result => println!("released {}", outcome(result)),
            }
        }
    }
}

async fn work(hold: Hold, mut lines: UnboundedReceiver<String>) -> Result<(), Error> {
    println!("held {}", hold.token());
    let _reporter = StopReporter(hold.clone());
    while let Some(line) = lines.recv().await {
        match &line.split(' ').collect::<Vec<_>>()[..] {
            ["lock", ..] => {
                let chain: Vec<_> = line.split(" then ").collect();
                println!("inner {}", outcome(nest(&hold, &chain).await));
            }
            ["guard", ..] => println!("guarded {}", outcome(send(&hold, &line).await)),
            ["crowd", ..] => {
                let hold = hold.clone();
                tokio::spawn(crowd(move |key| hold.lock(key), line));
            }
            _ => break,
        }
    }
    Ok(())
}

/// Goes on after the loss of the lock, until the next line. That needs a guard, because `run` drops
/// its work at a loss.
async fn linger(lock: &Lock, mut lines: UnboundedReceiver<String>) -> Result<(), Error> {
    let guard = lock.acquire().await?;
    println!("held {}", guard.token());
    guard.lost().await;
    println!("lingers");
    lines.recv().await;
    guard.release().await
}

async fn caller(lock: Lock, line: String) -> Vec<String> {
    let work = async |hold: Hold| {
        while value(&line, "reads").is_some() {
            hold.guard::<()>(&redis::Cmd::exists("data")).await?;
        }
        match value(&line, "log") {
            Some(list) => hold.guard(&redis::Cmd::rpush(list, hold.token())).await,
            None => Ok(()),
        }
    };
    let mut outcomes = Vec::new();
    for _ in 0..number(&line, "turns").unwrap_or(1) {
        let limit = number(&line, "cancel").map(|ms| fastrand::u64(..=ms * 1_000));
        let limit = limit.map_or(Duration::MAX, Duration::from_micros);
        let result = tokio::time::timeout(limit, lock.run(work)).await;
        outcomes.push(result.map_or("cancelled".to_owned(), outcome));
    }
    outcomes
}

async fn crowd(lock: impl Fn(String) -> Lock, line: String) {
    let key = |at: u64| value(&line, "key").unwrap_or_default().replace('#', &at.to_string());
    let callers = 0..number(&line, "callers").unwrap_or(1);
    let callers: JoinSet<_> = callers.map(|at| caller(lock(key(at)), line.clone())).collect();
    let outcomes = callers.join_all().await.concat();
    if let Some(error) = outcomes.iter().find(|it| it.starts_with("error")) {
        eprintln!("{error}");
    }
    let count = |word| outcomes.iter().filter(|it| it.starts_with(word)).count();
    let counts =
        ["ok", "taken", "lost", "cancelled", "error"].map(|word| format!("{word}={}", count(word)));
    println!("crowd {}", counts.join(" "));
}

fn client(arguments: &str) -> Result<Client, Failure> {
    let ports = value(arguments, "ports").ok_or("no ports")?.split(',');
    let urls_with = |user, password| {
        let login = value(arguments, user).zip(value(arguments, password));
        let login = login.map(|(user, password)| format!("{user}:{password}@")).unwrap_or_default();
        Vec::from_iter(ports.clone().map(|port| format!("redis://{login}127.0.0.1:{port}")))
    };
    let mut urls = urls_with("user", "password");
    let sentinels = urls_with("sentinel_user", "sentinel_password");
    let client = match (value(arguments, "setup"), value(arguments, "tls")) {
        (_, Some(_)) => client_with_tls(arguments, &urls, &sentinels)?,
        (Some("sentinel"), None) => {
            let login = redis_lock_client::parse_url(&urls[0])?.redis_settings().clone();
            let nodes = SentinelNodeConnectionInfo::default().set_redis_connection_info(login);
            let master = SentinelServerType::Master;
            let name = "main".to_owned();
            let client = SentinelClient::build(sentinels.clone(), name, Some(nodes), master)?;
            Client::sentinel_at(client, sentinels)?
        }
        (Some("cluster"), None) => Client::cluster(urls)?,
        (_, None) => Client::open(urls.remove(0))?,
    };
    Ok(match number(arguments, "connect_timeout") {
        Some(ms) => client.connect_timeout(Duration::from_millis(ms)),
        None => client,
    })
}

#[cfg(feature = "tls")]
fn client_with_tls(
    arguments: &str,
    urls: &[String],
    sentinels: &[String],
) -> Result<Client, Failure> {
    use redis::sentinel::SentinelClientBuilder;

    let given = |name| value(arguments, name).ok_or(format!("no {name}"));
    // This opens no connection, but chooses the cryptography.
    Client::open("rediss://127.0.0.1")?;
    let root_cert = Some(std::fs::read(given("tls")?)?);
    let certificates = redis::TlsCertificates { client_tls: None, root_cert };
    let secure = |url: &String| {
        let url = url.replace("redis://", "rediss://");
        let client = redis::Client::build_with_tls(url, certificates.clone());
        client.map(|client| client.get_connection_info().clone())
    };
    Ok(match given("setup")? {
        "sentinel" => {
            let sentinels = sentinels.iter().map(secure).collect::<Result<Vec<_>, _>>()?;
            let addresses = sentinels.iter().map(|sentinel| sentinel.addr().clone());
            let client = SentinelClientBuilder::new(addresses, "main", SentinelServerType::Master)?
                .set_client_to_sentinel_tls_mode(redis::TlsMode::Secure)
                .set_client_to_sentinel_certificates(certificates.clone())
                .set_client_to_sentinel_username(given("sentinel_user")?)
                .set_client_to_sentinel_password(given("sentinel_password")?)
                .set_client_to_redis_tls_mode(redis::TlsMode::Secure)
                .set_client_to_redis_certificates(certificates.clone())
                .set_client_to_redis_username(given("user")?)
                .set_client_to_redis_password(given("password")?)
                .build()?;
            Client::sentinel_at(client, sentinels)?
        }
        "cluster" => Client::cluster(urls.iter().map(secure).collect::<Result<Vec<_>, _>>()?)?,
        _ => Client::open(secure(&urls[0])?)?,
    })
}

#[cfg(not(feature = "tls"))]
fn client_with_tls(_: &str, _: &[String], _: &[String]) -> Result<Client, Failure> {
    Err("build the worker with the feature tls".into())
}

fn main() -> Result<(), Failure> {
    log::set_logger(&Stderr).map_err(|error| error.to_string())?;
    log::set_max_level(log::LevelFilter::Warn);
    let arguments = std::env::args().collect::<Vec<_>>().join(" ");
    let mut runtime = match value(&arguments, "one_thread") {
        Some(_) => Builder::new_current_thread(),
        None => Builder::new_multi_thread(),
    };
    runtime.enable_all().build()?.block_on(obey(&arguments))
}

async fn obey(arguments: &str) -> Result<(), Failure> {
    let locks = client(arguments)?;
    let lock = with_options(locks.locks(keys(arguments)), arguments);
    let (by_hand, lines) = unbounded_channel();
    tokio::spawn(lock_by_hand(locks.clone(), lines));
    let (sender, mut input) = unbounded_channel();
    std::thread::spawn(move || {
        std::io::stdin().lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
    });
    let mut terminate = signal(SignalKind::terminate())?;
    let mut interrupt = signal(SignalKind::interrupt())?;
    let (to_work, lines) = unbounded_channel();
    let lingers = value(arguments, "linger").is_some();
    let mut run = std::pin::pin!(async {
        match lingers {
            true => linger(&lock, lines).await,
            false => lock.run(async |hold| work(hold, lines).await).await,
        }
    });
    let mut is_running = false;
    let mut stays_open = lingers;
    println!("ready");
    loop {
        tokio::select! {
            result = &mut run, if is_running => {
                println!("result {}", outcome(result));
                is_running = false;
                if !stays_open {
                    return Ok(());
                }
            }
            line = input.recv() => match line.as_deref() {
                None | Some("exit") => return Ok(()),
                Some("go") => is_running = true,
                Some("close") => {
                    stays_open = true;
                    let locks = locks.clone();
                    tokio::spawn(async move {
                        locks.close().await;
                        println!("closed");
                    });
                }
                Some(line) if line.starts_with("crowd") && value(line, "nested").is_none() => {
                    let locks = locks.clone();
                    tokio::spawn(crowd(move |key| locks.lock(key), line.to_owned()));
                }
                Some(line) if line.starts_with("call") => {
                    tokio::spawn(call(locks.clone(), line.to_owned()));
                }
                Some(line) if BY_HAND.iter().any(|word| line.starts_with(word)) => {
                    _ = by_hand.send(line.to_owned());
                }
                Some(line) => _ = to_work.send(line.to_owned()),
            },
            _ = terminate.recv() => return Ok(()),
            _ = interrupt.recv() => return Ok(()),
        }
    }
}
