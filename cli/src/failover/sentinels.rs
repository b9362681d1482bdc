//! Keeps the latest report of each sentinel. Each has a thread of its own, so that a silent sentinel
//! does not lengthen the pause.

use super::member::Member;
use super::sentinel::{Order, Report, Sentinel};
use crate::clock::now;
use crate::failure::{Failure, NO_SERVER, Result};
use crate::server::{beside, more_telling};
use redis_lock_client::redis::{ConnectionInfo, RedisConnectionInfo};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::Duration;

/// The time between two reports of a sentinel, and between two looks at them.
const PERIOD: Duration = Duration::from_millis(10);
/// The time between two tries to reach a sentinel.
const RETRY_PERIOD: Duration = Duration::from_millis(500);

pub struct Sentinels {
    master_name: String,
    /// The sentinels of the address, and then those that they have announced.
    all: Vec<Watched>,
}

struct Watched {
    host: ConnectionInfo,
    orders: Sender<Order>,
    updates: Receiver<Update>,
    /// `None` until the sentinel has first answered, or failed to.
    report: Option<Result<Report>>,
    /// When the program asked for that report.
    asked_at: Duration,
    request: Request,
}

/// What has become of the latest order to a sentinel.
enum Request {
    None,
    /// The report is older than the order.
    Sent,
    Ended(Result),
}

struct Update {
    /// The outcome of an order, which the sentinel has got before this report.
    outcome: Option<Result>,
    report: Result<Report>,
    asked_at: Duration,
}

impl Sentinels {
    /// Returns when each sentinel has answered or failed.
    pub fn watch(
        hosts: &[ConnectionInfo],
        name: &str,
        login: &RedisConnectionInfo,
    ) -> Result<Self> {
        let mut sentinels = Self { master_name: name.to_owned(), all: Vec::new() };
        for host in hosts {
            sentinels.add(host.clone().set_redis_settings(login.clone()))?;
        }
        sentinels.await_reports();
        // The address may name only the sentinel that is about to stop.
        for host in sentinels.announced() {
            sentinels.add(host)?;
        }
        sentinels.await_reports();
        Ok(sentinels)
    }

    fn announced(&self) -> Vec<ConnectionInfo> {
        let others = self.reports().flat_map(|report| &report.others);
        let is_known = |id| self.reports().any(|report| report.id == id);
        let unknown = others.filter(|it| it.is_up() && !is_known(it.id())).map(|it| it.place());
        unknown.map(|(host, port)| beside(&self.all[0].host, &host, port)).collect()
    }

    fn add(&mut self, host: ConnectionInfo) -> Result {
        if self.all.iter().any(|it| it.host.addr() == host.addr()) {
            return Ok(());
        }
        let (orders, order_receiver) = channel();
        let (update_sender, updates) = channel();
        let sentinel = Sentinel::new(host.clone(), &self.master_name);
        thread::Builder::new().spawn(move || attend(sentinel, &order_receiver, &update_sender))?;
        self.all.push(Watched {
            host,
            orders,
            updates,
            report: None,
            asked_at: Duration::ZERO,
            request: Request::None,
        });
        Ok(())
    }

    /// Lets a moment pass, and reads the reports that have arrived.
    pub fn refresh(&mut self) {
        thread::sleep(PERIOD);
        for watched in &mut self.all {
            for update in watched.updates.try_iter() {
                watched.report = Some(update.report);
                watched.asked_at = update.asked_at;
                if let Some(outcome) = update.outcome {
                    watched.request = Request::Ended(outcome);
                }
            }
        }
    }

    /// The timeouts of the connections limit this wait.
    fn await_reports(&mut self) {
        while self.all.iter().any(|it| it.report.is_none() || it.is_awaited()) {
            self.refresh();
        }
    }

    /// Waits for reports that are newer than this call. After a stall of the program, the older ones
    /// can lack a whole failover.
    fn await_new_reports(&mut self) {
        let start = now();
        while self.all.iter().any(|it| it.asked_at < start) {
            self.refresh();
        }
    }

    /// Returns the reports of the sentinels that answer.
    pub fn reports(&self) -> impl Iterator<Item = &Report> {
        self.all.iter().filter_map(Watched::report)
    }

    /// Returns the report that knows of the latest failover. Among equals, the first one wins.
    pub fn latest(&self) -> Result<&Report> {
        let reports = self.all.iter().rev().filter_map(Watched::report);
        reports.max_by_key(|it| it.epoch()).ok_or_else(|| {
            let failures = self.all.iter().filter_map(|it| it.report.as_ref()?.as_ref().err());
            let failure = failures.cloned().reduce(more_telling);
            failure.unwrap_or_else(|| Failure::new(NO_SERVER, "no sentinel has replied"))
        })
    }

    /// Returns whether a sentinel may be promoting a replica.
    pub fn are_failing_over(&self) -> bool {
        self.all.iter().any(Watched::is_awaited) || self.reports().any(Report::is_failing_over)
    }

    /// Returns whether a sentinel could promote this replica. A sentinel caches the priority for up
    /// to ten seconds, so both the cached and the current priority count.
    pub fn could_choose(&self, replica: &Member) -> bool {
        let mut entries = self.reports().flat_map(|report| &report.replicas);
        replica.at_start.text("slave_priority") != "0"
            || entries.any(|it| it.id() == replica.id() && it.has_priority())
    }

    /// Returns the position of a sentinel that can promote a replica, and has not been asked yet.
    pub fn candidate(&self) -> Result<usize> {
        let mut obstacles = Vec::new();
        for (position, watched) in self.all.iter().enumerate() {
            match (&watched.request, watched.report()) {
                (Request::None, Some(report)) => match report.can_promote() {
                    Ok(()) => return Ok(position),
                    Err(failure) => obstacles.push(failure),
                },
                (Request::Ended(Err(failure)), _) => obstacles.push(failure.clone()),
                _ => {}
            }
        }
        let text = "each sentinel has stopped, or has given up its failover";
        Err(obstacles.into_iter().next().unwrap_or_else(|| Failure::new(NO_SERVER, text)))
    }

    pub fn ask_next(&mut self) -> Result {
        let position = self.candidate()?;
        self.all[position].send(Order::Promote);
        Ok(())
    }

    /// Ends the failovers that have not named a successor. Otherwise, a sentinel could promote a
    /// replica after the pause.
    pub fn abort(&mut self) {
        if self.have_orders() {
            self.await_new_reports();
        }
        self.await_reports();
        let is_undecided = |it: &Report| it.is_failing_over() && it.named == it.master.place();
        for watched in &mut self.all {
            if watched.report().is_some_and(is_undecided) {
                watched.send(Order::Abort);
            }
        }
        self.await_reports();
    }

    /// Returns whether the program has sent an order to any sentinel.
    pub fn have_orders(&self) -> bool {
        self.all.iter().any(|it| !matches!(it.request, Request::None))
    }

    /// Returns the sentinels that were asked to promote a replica, and no longer answer.
    pub fn lost(&self) -> Vec<String> {
        let is_lost = |it: &&Watched| !matches!(it.request, Request::None) && it.report().is_none();
        self.all.iter().filter(is_lost).map(|it| it.host.addr().to_string()).collect()
    }
}

impl Watched {
    fn report(&self) -> Option<&Report> {
        self.report.as_ref()?.as_ref().ok()
    }

    fn is_awaited(&self) -> bool {
        matches!(self.request, Request::Sent)
    }

    fn send(&mut self, order: Order) {
        if self.orders.send(order).is_ok() {
            self.request = Request::Sent;
        }
    }
}

/// Asks one sentinel again and again, until the program no longer listens.
fn attend(mut sentinel: Sentinel, orders: &Receiver<Order>, updates: &Sender<Update>) {
    let mut outcome: Option<Result> = None;
    let mut asked_at = now();
    loop {
        let report = match &outcome {
            // A second timeout would only delay the order to the next sentinel.
            Some(Err(failure)) if !sentinel.has_replied() => Err(failure.clone()),
            _ => sentinel.report(),
        };
        let silence = report.as_ref().err().cloned();
        if updates.send(Update { outcome, report, asked_at }).is_err() {
            return;
        }
        let period = if silence.is_some() { RETRY_PERIOD } else { PERIOD };
        let order = orders.recv_timeout(period);
        asked_at = now();
        outcome = match (order, silence) {
            // A frozen sentinel would run the order when it resumes, perhaps after the pause.
            (Ok(_), Some(failure)) => Some(Err(failure)),
            (Ok(order), None) => Some(sentinel.obey(order)),
            (Err(RecvTimeoutError::Timeout), _) => None,
            (Err(RecvTimeoutError::Disconnected), _) => return,
        };
    }
}
