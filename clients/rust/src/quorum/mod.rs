//! Locks a key on a majority of independent servers. The module [`protocol`] decides which requests
//! to send.

mod protocol;
#[cfg(test)]
mod tests;

use crate::claim::Claim;
use crate::clock::{BootTime, sleep_until};
use crate::error::{Error, ErrorKind};
use crate::guard::{Guard, release_in_time};
use crate::hold::{Hold, lost};
use crate::keeper::Reply as Caller;
use crate::lock::{CANCEL_MS, Lock};
use crate::node::Node;
use crate::owner::Owner;
use crate::token::Token;
use crate::validity::{Loss, Validity};
use protocol::{Attempt, Command, Event, Operation, Reply};
use redis::{Cmd, FromRedisValue, RedisError, RedisResult, Value};
use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::{Duration, SystemTime};

/// The maximum time to wait for the servers' replies to a request. With a ttl below 10 s, the
/// client waits at most a tenth of the ttl.
const MAX_TIMEOUT: Duration = Duration::from_secs(1);
const FIRST_PAUSE: Duration = Duration::from_millis(20);
const MAX_PAUSE: Duration = Duration::from_millis(640);
const FIRST_RELEASE_PAUSE: Duration = Duration::from_millis(200);
const MAX_RELEASE_PAUSE: Duration = Duration::from_secs(3);
/// The client adds a margin to the time in its proposed token, so that servers whose clocks are
/// slightly ahead grant the same token.
const CLOCK_MARGIN: Duration = Duration::from_millis(250);

/// Tries to acquire the lock until an attempt succeeds or the wait times out. Once the lock is
/// acquired, extends its lease until the caller releases the lock.
pub(crate) async fn keep(lock: Lock, nodes: Arc<[Node]>, mut caller: Caller) {
    let end = lock.wait.map(|wait| BootTime::now() + wait);
    // With a short ttl, an attempt can end before the first connection is open.
    let connect_end = BootTime::now() + MAX_TIMEOUT;
    let mut pause = FIRST_PAUSE;
    loop {
        let mut run = Run::new(&lock, &nodes);
        let acquired = tokio::select! {
            biased;
            acquired = run.acquire() => acquired,
            () = caller.closed() => {
                run.release_later();
                return;
            }
        };
        let error = match acquired {
            Ok(token) => return run.hold(token, caller).await,
            Err(error) => error,
        };
        let is_connecting = run.errors.iter().all(Option::is_none) && !connect_end.is_over();
        run.release_later();
        let next = BootTime::now() + pause.mul_f64(fastrand::f64());
        pause = (pause * 2).min(MAX_PAUSE);
        let can_succeed = matches!(
            error.kind(),
            ErrorKind::NotAcquired | ErrorKind::Unavailable | ErrorKind::Quarantine
        );
        let has_connected = nodes.iter().any(|node| node.has_connected());
        if !can_succeed || !(has_connected || is_connecting) || end.is_some_and(|end| end <= next) {
            let _ = caller.send(Err(error));
            return;
        }
        tokio::select! {
            () = caller.closed() => return,
            () = sleep_until(next) => {}
        }
    }
}

type Request = Pin<Box<dyn Future<Output = RedisResult<Value>> + Send>>;

/// One attempt to acquire the lock, with its own owner and its pending requests.
struct Run<'lock> {
    lock: &'lock Lock,
    nodes: &'lock Arc<[Node]>,
    owner: Owner,
    claim: Arc<Claim>,
    attempt: Attempt,
    /// The latest request to each server, or `None` after the reply has arrived.
    requests: Vec<Option<Request>>,
    errors: Vec<Option<Error>>,
}

impl<'lock> Run<'lock> {
    fn new(lock: &'lock Lock, nodes: &'lock Arc<[Node]>) -> Self {
        #[expect(clippy::disallowed_methods, reason = "servers derive tokens from the wall clock")]
        let time = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        let proposal = Token::at(time + CLOCK_MARGIN);
        let (attempt, commands) =
            Attempt::new(nodes.len(), (lock.ttl, timeout(lock)), proposal, BootTime::now());
        let owner = lock.next_owner();
        let claim = Claim::new(lock, &owner);
        claim.set_open(true);
        let mut run = Self {
            lock,
            nodes,
            owner,
            claim,
            attempt,
            requests: nodes.iter().map(|_| None).collect(),
            errors: nodes.iter().map(|_| None).collect(),
        };
        commands.into_iter().for_each(|command| run.send(command));
        run
    }

    /// Sends the request of a [`Command::Send`]. Ignores all other commands.
    fn send(&mut self, command: Command) {
        let Command::Send(index, operation) = command else { return };
        // Each lease covers `at_least`, because the servers may refuse the command after the work.
        let rest = self.claim.hold.get().map_or(Some(self.lock.at_least), Hold::rest);
        let ttl_ms = self.lock.ttl.max(rest.unwrap_or_default()).as_millis() as u64;
        let mut request = Cmd::new();
        let mut begin = |name| _ = request.arg(name).arg(&self.lock.keys[0]).arg(&self.owner);
        let nodes = Arc::clone(self.nodes);
        let is_pending = self.requests[index].is_some();
        self.requests[index] = Some(match operation {
            Operation::Release if self.claim.hold.get().and_then(Hold::rest).is_some() => {
                let keep = self.claim.hold.get().expect("checked above").last_command();
                Box::pin(async move { nodes[index].call(&keep).await })
            }
            Operation::Release => {
                begin("LOCK.RELEASE");
                Box::pin(async move { release(&nodes[index], request, is_pending).await })
            }
            Operation::Acquire(token) | Operation::Extend(token) => {
                let is_new = matches!(operation, Operation::Acquire(_));
                begin(if is_new { "LOCK.ACQUIRE" } else { "LOCK.EXTEND" });
                request.arg(ttl_ms).arg("RAISE").arg(token);
                Box::pin(async move {
                    let reply = nodes[index].call(&request).await;
                    // Repeat the request once, because a reused connection may be broken.
                    match reply {
                        Err(error) if error.is_unrecoverable_error() => {
                            nodes[index].call(&request).await
                        }
                        reply => reply,
                    }
                })
            }
        });
    }

    /// Waits until a server replies or the timer fires, and returns the commands to execute next.
    async fn step(&mut self) -> Vec<Command> {
        let timer = sleep_until(self.attempt.timer());
        let event = tokio::select! {
            biased;
            (index, reply) = next_reply(&mut self.requests) => {
                let reply = reply.and_then(|reply| Ok(Option::<Token>::from_redis_value(reply)?));
                Event::Reply(index, match reply {
                    Ok(Some(token)) => Reply::Held(token),
                    Ok(None) => Reply::NotHeld,
                    Err(error) => {
                        let server = self.nodes[index].address().to_string();
                        self.errors[index] = Some(Error::from_redis(server, error).of_acquire());
                        Reply::Unknown
                    }
                })
            }
            () = timer => Event::Timer,
        };
        self.attempt.step(BootTime::now(), event)
    }

    async fn acquire(&mut self) -> Result<Token, Error> {
        loop {
            let mut result = None;
            for command in self.step().await {
                match command {
                    Command::Acquired(token) => result = Some(Ok(token)),
                    Command::Failed { is_held } => result = Some(Err(self.error(is_held))),
                    command => self.send(command),
                }
            }
            if let Some(result) = result {
                return result;
            }
        }
    }

    /// Returns an error that explains why the attempt failed, including the errors of the servers.
    fn error(&self, is_held: bool) -> Error {
        if is_held {
            return Error::new(ErrorKind::NotAcquired, "others hold the lock");
        }
        let is_final = |error: &&Error| error.kind() != ErrorKind::Unavailable;
        let errors = || self.errors.iter().flatten();
        let kind = match errors().filter(is_final).nth(self.nodes.len() / 2) {
            Some(error) => error.kind(),
            None => ErrorKind::Unavailable,
        };
        let mut message = "no majority of the servers granted the lock".to_owned();
        for (node, error) in self.nodes.iter().zip(&self.errors) {
            match error {
                Some(error) => message += &format!("; {error}"),
                None => message += &format!("; {}: no error or no reply", node.address()),
            }
        }
        Error::new(kind, message)
    }

    /// Extends the lease until the caller releases the lock, and then sends LOCK.RELEASE to all
    /// servers.
    async fn hold(mut self, token: Token, caller: Caller) {
        let validity = Validity::until(self.attempt.valid_until());
        let hold = Hold::new(self.lock, &self.owner, token, validity);
        let (guard, mut released) = Guard::new(hold.clone(), &self.claim);
        // If the caller has stopped waiting, the guard is dropped at once, which releases the lock.
        let _ = caller.send(Ok(guard));
        let caller = loop {
            let commands = tokio::select! {
                biased;
                caller = &mut released => break caller,
                commands = self.step() => commands,
            };
            for command in commands {
                match command {
                    Command::Extended => hold.validity().extend(self.attempt.valid_until()),
                    Command::Lost(loss) => hold.validity().lose(loss),
                    command => self.send(command),
                }
            }
        };
        self.release();
        let result = release_in_time(&hold, self.released()).await;
        if let Ok(caller) = caller {
            let _ = caller.send(result);
        }
        finish(self.requests, self.lock.ttl, self.claim).await;
    }

    /// Releases the lock on all servers.
    fn release(&mut self) {
        let commands = self.attempt.step(BootTime::now(), Event::Release);
        commands.into_iter().for_each(|command| self.send(command));
    }

    fn release_later(mut self) {
        self.release();
        tokio::spawn(finish(self.requests, self.lock.ttl, self.claim));
    }

    /// Waits until a majority of the servers has released the lock. Returns [`ErrorKind::Lost`] if
    /// the hold had already ended on a majority of the servers.
    async fn released(&mut self) -> Result<(), Error> {
        let (mut held, mut ended, mut refusal) = (0, 0, None);
        let end = BootTime::now() + timeout(self.lock);
        while self.requests.iter().any(Option::is_some) {
            let (index, reply) = tokio::select! {
                reply = next_reply(&mut self.requests) => reply,
                () = sleep_until(end) => break,
            };
            match reply.and_then(|reply| Ok(bool::from_redis_value(reply)?)) {
                Ok(true) => held += 1,
                Ok(false) => ended += 1,
                Err(error) => {
                    refusal =
                        Some(Error::from_redis(self.nodes[index].address().to_string(), error))
                }
            }
            if 2 * held > self.nodes.len() {
                return Ok(());
            }
            if 2 * ended > self.nodes.len() {
                return Err(lost(Loss::Ended));
            }
        }
        Err(refusal.unwrap_or_else(|| {
            Error::new(ErrorKind::Unavailable, "no majority of the servers replied")
        }))
    }
}

fn timeout(lock: &Lock) -> Duration {
    (lock.ttl / 10).min(MAX_TIMEOUT)
}

/// Waits for the remaining replies, because dropping a future can cancel a request that has not
/// been sent yet. Stops waiting for replies after `ttl`, because all leases have expired by that
/// time, unless they cover `at_least`.
async fn finish(mut requests: Vec<Option<Request>>, ttl: Duration, claim: Arc<Claim>) {
    let all = async {
        while requests.iter().any(Option::is_some) {
            _ = next_reply(&mut requests).await;
        }
    };
    let _ = tokio::time::timeout(ttl, all).await;
    claim.set_open(false);
}

/// Repeats LOCK.RELEASE until the server executes the command or the caller drops the future. With
/// the option `CANCEL`, the server refuses a delayed LOCK.ACQUIRE of the same owner. The first
/// command contains this option only if an earlier request `is_pending`.
async fn release(node: &Node, command: Cmd, is_pending: bool) -> RedisResult<Value> {
    let is_temporary =
        |error: &RedisError| Error::from_redis("", error.clone()).kind() == ErrorKind::Unavailable;
    let mut pause = FIRST_RELEASE_PAUSE;
    let cancel = command.clone().arg("CANCEL").arg(CANCEL_MS).to_owned();
    let mut reply = node.call(if is_pending { &cancel } else { &command }).await;
    while reply.as_ref().is_err_and(is_temporary) {
        tokio::time::sleep(pause).await;
        pause = (pause * 2).min(MAX_RELEASE_PAUSE);
        // The server returns 0 if an earlier LOCK.RELEASE has already released the lock.
        reply = node.call(&cancel).await.map(|_| Value::Int(1));
    }
    reply
}

/// Waits for the next reply, and returns it with the index of the server that sent it.
async fn next_reply(requests: &mut [Option<Request>]) -> (usize, RedisResult<Value>) {
    poll_fn(|context| {
        for (index, slot) in requests.iter_mut().enumerate() {
            if let Some(request) = slot
                && let Poll::Ready(reply) = request.as_mut().poll(context)
            {
                *slot = None;
                return Poll::Ready((index, reply));
            }
        }
        Poll::Pending
    })
    .await
}
