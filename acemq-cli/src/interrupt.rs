//! Ctrl-C, SIGTERM and SIGHUP.
//!
//! The first signal drops the command, unless the command shuts down gracefully. The second ends the
//! process. SIGHUP counts only as the first, because a terminal that closes can send it twice.

use std::{
    future::pending,
    io, process,
    sync::{
        Arc,
        atomic::{AtomicBool, Ordering},
    },
    time::Duration,
};

use tokio::time::sleep;
use tokio_util::{sync::CancellationToken, task::AbortOnDropHandle};

use crate::exit::Exit;

/// How long the process may take to exit after its command is dropped.
const GRACE: Duration = Duration::from_secs(1);

/// Tracks termination signals.
#[derive(Clone, Debug, Default)]
pub(crate) struct Interrupt {
    first: CancellationToken,
    /// The first signal, if it is SIGHUP.
    hangup: CancellationToken,
    /// The signal that drops the command: the second, if the command handles the first.
    last: CancellationToken,
    handled: Arc<AtomicBool>,
}

impl Interrupt {
    /// Listens for signals for as long as it is polled.
    pub(crate) async fn listen(&self) -> io::Result<()> {
        let mut signals = Signals::new()?;
        let hangup = hangup()?;
        let this = self.clone();
        // A separate task, because a command that writes to a full pipe blocks its thread.
        let listening = tokio::spawn(async move {
            tokio::select! {
                // systemd sends SIGHUP right after SIGTERM, which must not count as the second.
                biased;
                () = signals.next() => {}
                () = hangup => this.hangup.cancel(),
            }
            this.first.cancel();
            if this.handled.load(Ordering::Relaxed) {
                signals.next().await;
            }
            this.last.cancel();
            sleep(GRACE).await;
            process::exit(Exit::Interrupted.code().into())
        });
        Ok(AbortOnDropHandle::new(listening).await?)
    }

    /// Completes on the first signal, which then no longer drops the command.
    pub(crate) async fn requested(&self) {
        self.keep();
        self.first.cancelled().await;
    }

    /// Completes if the first signal is SIGHUP, for a command that handles only the others itself.
    pub(crate) async fn hung_up(&self) {
        self.hangup.cancelled().await;
    }

    /// Keeps the first signal from dropping a command that handles signals itself.
    pub(crate) fn keep(&self) {
        self.handled.store(true, Ordering::Relaxed);
    }

    /// Whether the first signal has arrived.
    pub(crate) fn is_requested(&self) -> bool {
        self.first.is_cancelled()
    }

    /// Completes when the command is to be dropped.
    pub(crate) async fn dropped(&self) {
        self.last.cancelled().await;
    }
}

/// Completes on SIGHUP, unless that is ignored, as under `nohup`: a handler would undo that.
#[cfg(unix)]
fn hangup() -> io::Result<impl Future<Output = ()>> {
    use tokio::signal::unix::{SignalKind, signal};
    let hangups = (!may_ignore_hangup()).then(|| signal(SignalKind::hangup())).transpose()?;
    Ok(async move {
        let Some(mut hangups) = hangups else { return pending().await };
        hangups.recv().await;
    })
}

/// Only Linux shows the ignored signals to safe code. Elsewhere, a terminal rules out `nohup`.
#[cfg(unix)]
fn may_ignore_hangup() -> bool {
    use std::io::IsTerminal as _;
    const SIGHUP_BIT: u128 = 1;
    let status = std::fs::read_to_string("/proc/self/status").unwrap_or_default();
    let ignored = status.lines().find_map(|line| line.strip_prefix("SigIgn:"));
    match ignored.and_then(|mask| u128::from_str_radix(mask.trim(), 16).ok()) {
        Some(mask) => mask & SIGHUP_BIT != 0,
        None => !io::stderr().is_terminal(),
    }
}

#[cfg(not(unix))]
fn hangup() -> io::Result<impl Future<Output = ()>> {
    Ok(pending())
}

#[cfg(unix)]
struct Signals {
    interrupt: tokio::signal::unix::Signal,
    terminate: tokio::signal::unix::Signal,
}

#[cfg(unix)]
impl Signals {
    fn new() -> io::Result<Self> {
        use tokio::signal::unix::{SignalKind, signal};
        Ok(Self {
            interrupt: signal(SignalKind::interrupt())?,
            terminate: signal(SignalKind::terminate())?,
        })
    }

    async fn next(&mut self) {
        tokio::select! {
            _ = self.interrupt.recv() => {}
            _ = self.terminate.recv() => {}
        }
    }
}

#[cfg(not(unix))]
struct Signals;

#[cfg(not(unix))]
impl Signals {
    fn new() -> io::Result<Self> {
        Ok(Self)
    }

    async fn next(&mut self) {
        if tokio::signal::ctrl_c().await.is_err() {
            pending::<()>().await;
        }
    }
}
