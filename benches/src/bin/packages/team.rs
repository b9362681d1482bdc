//! The processes of one worker that take turns with one lock.

use crate::worker::{Task, Worker};
use redis_lock_bench::{Connection, Result, median};
use std::time::Duration;

/// The callers of a lock.
#[derive(Clone, Copy)]
pub struct Load {
    pub port: u16,
    pub processes: u32,
    pub callers_each: u32,
    pub work: Duration,
    /// `turns`, or `reads` for a command in each hold.
    pub workload: &'static str,
}

/// The figures of one round.
pub struct Round {
    pub turns_per_second: f64,
    /// The median time from the end of one holder's work to the start of the next one's.
    pub idle_ms: f64,
    pub work_ms: f64,
    pub longest_wait_ms: f64,
    pub commands_per_turn: f64,
    pub cpu_seconds_per_turn: f64,
}

/// Times in seconds.
struct Turn {
    asked: f64,
    began: f64,
    ended: f64,
}

/// Dropping this value ends the processes.
pub struct Team {
    /// The key of the lock.
    pub name: String,
    workers: Vec<Worker>,
}

impl Team {
    /// `worker` and `side` are the first arguments of the script benches/packages/worker.
    pub fn start(worker: &str, side: &str, load: Load) -> Result<Self> {
        let name = format!("{worker}:{side}:{}x{}", load.processes, load.callers_each);
        let Load { port, processes, callers_each: callers, work, workload } = load;
        let task = Task { worker, side, port, key: &name, callers, work, workload };
        let workers = (0..processes).map(|_| Worker::start(&task)).collect::<Result<_>>()?;
        Ok(Self { name, workers })
    }

    /// Runs one round. Fails if two callers have held the lock at the same time.
    pub fn run(&mut self, server: &mut Connection, time: Duration) -> Result<Round> {
        let commands_before = commands(server)?;
        let cpu_before = self.cpu_seconds()?;
        let turns = self.take_turns(time)?;
        let gaps = gaps(&turns)?;
        let start = turns.iter().map(|turn| turn.asked).fold(f64::INFINITY, f64::min);
        // Later turns have fewer rivals.
        let in_time = turns.partition_point(|turn| turn.began < start + time.as_secs_f64());
        let longest_wait = turns.iter().map(|turn| turn.began - turn.asked).fold(0.0, f64::max);
        let count = turns.len() as f64;
        Ok(Round {
            turns_per_second: in_time as f64 / time.as_secs_f64(),
            idle_ms: median(gaps) * 1e3,
            work_ms: median(turns.iter().map(|turn| turn.ended - turn.began)) * 1e3,
            longest_wait_ms: longest_wait * 1e3,
            commands_per_turn: (commands(server)? - commands_before) / count,
            cpu_seconds_per_turn: (self.cpu_seconds()? - cpu_before) / count,
        })
    }

    /// Lets the workers connect, and their compilers warm up.
    pub fn warm_up(&mut self, time: Duration) -> Result<()> {
        self.take_turns(time).map(drop)
    }

    /// Returns the turns in their order.
    fn take_turns(&mut self, time: Duration) -> Result<Vec<Turn>> {
        for worker in &mut self.workers {
            worker.order(time.as_secs_f64())?;
        }
        let mut turns = Vec::new();
        for worker in &self.workers {
            turns.extend(parse(&worker.reply(time)?)?);
        }
        turns.sort_by(|one, other| one.began.total_cmp(&other.began));
        Ok(turns)
    }

    fn cpu_seconds(&self) -> Result<f64> {
        self.workers.iter().map(Worker::cpu_seconds).sum()
    }
}

/// Returns the time between each two turns.
fn gaps(turns: &[Turn]) -> Result<Vec<f64>> {
    let gaps: Vec<f64> = turns.windows(2).map(|pair| pair[1].began - pair[0].ended).collect();
    if gaps.is_empty() {
        return Err("a round has had fewer than two turns".into());
    }
    if gaps.iter().any(|gap| *gap < 0.0) {
        return Err("two callers have held the lock at the same time".into());
    }
    Ok(gaps)
}

/// Reads a line such as `[[1.0, 1.5, 2.0], [1.1, 2.5, 3.0]]`.
fn parse(line: &str) -> Result<Vec<Turn>> {
    let numbers = line.split(['[', ']', ',', ' ']).filter(|word| !word.is_empty());
    let numbers = numbers.map(str::parse).collect::<Result<Vec<f64>, _>>();
    let numbers = numbers.map_err(|_| format!("a worker has printed {line:.200}"))?;
    let turn = |&[asked, began, ended]: &[f64; 3]| Turn { asked, began, ended };
    Ok(numbers.as_chunks().0.iter().map(turn).collect())
}

/// Returns the number of commands that the server has run, including those inside scripts.
fn commands(server: &mut Connection) -> Result<f64> {
    Ok(server.info("stats", "total_commands_processed")?.parse()?)
}

#[test]
fn overlapping_turns_are_an_error() -> Result<()> {
    assert_eq!(gaps(&parse("[[0, 1, 2], [0, 25e-1, 3]]")?)?, [0.5]);
    assert!(gaps(&parse("[[0, 1, 2], [0, 1.5, 3]]")?).is_err());
    Ok(())
}
