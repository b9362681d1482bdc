//! `redis-lock top`

mod sample;
mod screen;
mod signals;
mod table;

use crate::address::Address;
use crate::failure::{Failure, Result};
use crate::locks::Fields;
use crate::output::Output;
use crate::show::standstill::Standstill;
use nix::sys::signal::SigSet;
use ratatui::crossterm::event::{self, Event};
use sample::{Query, Sample, Sampler};
use screen::Screen;
use serde_json::json;
use std::io::IsTerminal;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

const INTERVAL: Duration = Duration::from_secs(1);

pub fn top(address: Address, out: Output) -> Result {
    if !out.is_json && !std::io::stdout().is_terminal() {
        return Err(Failure::usage("top needs a terminal: use --json or `redis-lock list`"));
    }
    let progress = out.progress("reading the locks");
    let mut sampler = Sampler::new(address);
    let first = sampler.take(&Query::default())?;
    drop(progress);
    if out.is_json {
        std::thread::sleep(INTERVAL);
        let Sample { held, forgotten, waiters, grants_per_s, locks, servers, .. } =
            sampler.take(&Query::default())?;
        let locks: Vec<_> = locks.iter().map(Fields::json).collect();
        let server = |(name, standstill): &(String, Standstill)| {
            let mut json = json!({ "server": name });
            Standstill::add_to(&mut json, Some(standstill));
            json
        };
        let json = json!({
            "held": held, "waiters": waiters, "grants-per-s": grants_per_s, "locks": locks,
            "forgotten": forgotten,
            "servers": servers.iter().map(server).collect::<Vec<_>>(),
        });
        return out.print("", &json);
    }
    let (ask, queries) = channel();
    let (deliver, samples) = channel();
    let deferred = crate::signals::defer()?;
    std::thread::spawn(move || keep_sampling(sampler, &queries, &deliver));
    let result = show(Screen::new(first), &ask, &samples, deferred);
    ratatui::restore();
    result
}

/// Runs on its own thread, so that the keyboard works while a server is slow.
fn keep_sampling(
    mut sampler: Sampler,
    queries: &Receiver<Query>,
    samples: &Sender<Result<Sample>>,
) {
    let mut query = Query::default();
    let mut pause = INTERVAL;
    loop {
        match queries.recv_timeout(pause) {
            Ok(next) => query = queries.try_iter().last().unwrap_or(next),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
        let start = crate::clock::now();
        let _ = samples.send(sampler.take(&query));
        // Pause longer after a slow sample, to limit the load on a server with many locks.
        pause = INTERVAL.max((crate::clock::now() - start) * 4);
    }
}

fn show(
    mut screen: Screen,
    ask: &Sender<Query>,
    samples: &Receiver<Result<Sample>>,
    deferred: SigSet,
) -> Result {
    let mut terminal = ratatui::try_init()?;
    std::thread::spawn(move || signals::restore_and_end(deferred));
    while !screen.is_closed {
        for sample in samples.try_iter() {
            screen.update(sample);
        }
        terminal.draw(|frame| screen.draw(frame))?;
        if event::poll(Duration::from_millis(100))?
            && let Event::Key(key) = event::read()?
        {
            let before = screen.query.clone();
            screen.press(key);
            if screen.query != before {
                let _ = ask.send(screen.query.clone());
            }
        }
    }
    Ok(())
}
