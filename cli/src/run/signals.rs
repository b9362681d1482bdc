//! The signals that ask the program to end.

use nix::sys::signal::Signal::{self, SIGHUP, SIGINT, SIGQUIT, SIGTERM};
use std::future::poll_fn;
use std::os::unix::process::ExitStatusExt;
use std::process::ExitStatus;
use std::task::Poll;
use tokio::signal::unix::{self, SignalKind};

pub struct Signals(Vec<(Signal, unix::Signal)>);

impl Signals {
    /// Leaves alone the signals that the caller ignores, as `nohup` does.
    pub fn listen() -> std::io::Result<Self> {
        let status = std::fs::read_to_string("/proc/self/status")?;
        let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:\t"));
        let ignored = mask.and_then(|mask| u64::from_str_radix(mask, 16).ok()).unwrap_or_default();
        let signals = [SIGTERM, SIGINT, SIGHUP, SIGQUIT].into_iter();
        let signals = signals.filter(|signal| ignored & (1 << (*signal as i32 - 1)) == 0);
        let listen = |signal| Ok((signal, unix::signal(SignalKind::from_raw(signal as i32))?));
        signals.map(listen).collect::<Result<_, _>>().map(Self)
    }

    pub async fn next(&mut self) -> Signal {
        poll_fn(|context| {
            let mut all = self.0.iter_mut();
            let arrived =
                all.find_map(|(signal, it)| it.poll_recv(context).is_ready().then_some(*signal));
            arrived.map_or(Poll::Pending, Poll::Ready)
        })
        .await
    }
}

/// Returns the exit code that a shell reports for this status. After SIGINT, dies by that signal
/// instead, because bash continues a script if its child has handled Ctrl-C.
pub fn pass_on(status: ExitStatus) -> u8 {
    // The first process of a container cannot die by its own signal.
    if status.signal() == Some(SIGINT as i32) && std::process::id() != 1 {
        let _ = signal_hook::low_level::emulate_default_handler(SIGINT as i32);
    }
    status.code().unwrap_or_else(|| 128 + status.signal().unwrap_or_default()) as u8
}
