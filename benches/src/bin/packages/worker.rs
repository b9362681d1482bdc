//! One process of the script benches/packages/worker.

use redis_lock_bench::Result;
use redis_lock_testkit::Process;
use std::io::{BufRead, BufReader, PipeWriter, Write};
use std::process::{Command, Stdio};
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

/// How long a worker may need to start, or to serve the callers that wait at the end of a round.
const PATIENCE: Duration = Duration::from_secs(120);

/// The unit of the times in /proc.
const TICKS_PER_SECOND: f64 = 100.0;

/// The arguments of the script.
pub struct Task<'a> {
    pub worker: &'a str,
    pub side: &'a str,
    pub port: u16,
    pub key: &'a str,
    pub callers: u32,
    pub work: Duration,
    pub workload: &'a str,
}

/// Dropping this value ends the process.
pub struct Worker {
    process: Process,
    input: PipeWriter,
    lines: Receiver<String>,
}

impl Worker {
    pub fn start(task: &Task) -> Result<Self> {
        let (orders, input) = std::io::pipe()?;
        let mut program = Command::new("benches/packages/worker");
        program.args([task.worker, task.side, &task.port.to_string(), task.key]);
        program.args([task.callers.to_string(), task.work.as_secs_f64().to_string()]);
        program.arg(task.workload);
        let mut process = Process::start(program.stdin(orders).stdout(Stdio::piped()));
        let output = BufReader::new(process.take_output());
        let (sender, lines) = channel();
        std::thread::spawn(move || {
            output.lines().map_while(Result::ok).try_for_each(|line| sender.send(line))
        });
        Ok(Self { process, input, lines })
    }

    /// Sends one line of input.
    pub fn order(&mut self, number: f64) -> Result<()> {
        Ok(self.input.write_all(format!("{number}\n").as_bytes())?)
    }

    /// Waits for the reply to an order that takes this time. A failed call ends the worker.
    pub fn reply(&self, time: Duration) -> Result<String> {
        let line = self.lines.recv_timeout(time + PATIENCE);
        Ok(line.map_err(|_| "a worker has ended, or gives no reply")?)
    }

    /// Sends an order that takes this time, and returns the number of locks in the reply.
    pub fn count(&mut self, order: f64, time: Duration) -> Result<u32> {
        self.order(order)?;
        self.await_count(time)
    }

    /// Waits for the reply to an order that takes this time, and returns its number of locks.
    pub fn await_count(&self, time: Duration) -> Result<u32> {
        let line = self.reply(time)?;
        Ok(line.parse().map_err(|_| format!("a worker has printed {line:.200}"))?)
    }

    /// Returns the largest size that the resident set has had.
    pub fn peak_bytes(&self) -> Result<f64> {
        let status = std::fs::read_to_string(format!("/proc/{}/status", self.process.id()))?;
        let size = status.lines().find_map(|line| line.strip_prefix("VmHWM:")?.strip_suffix("kB"));
        Ok(size.ok_or("the worker has ended")?.trim().parse::<f64>()? * 1024.0)
    }

    /// Returns the CPU time of all threads.
    pub fn cpu_seconds(&self) -> Result<f64> {
        let status = std::fs::read_to_string(format!("/proc/{}/stat", self.process.id()))?;
        let (_name, fields) = status.rsplit_once(") ").ok_or("the process has no name")?;
        let mut ticks = 0.0;
        // These fields are utime and stime.
        for field in fields.split(' ').skip(11).take(2) {
            ticks += field.parse::<f64>()?;
        }
        Ok(ticks / TICKS_PER_SECOND)
    }
}
