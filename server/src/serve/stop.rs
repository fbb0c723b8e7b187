//! Stops the node on SIGTERM or SIGINT, or optionally when standard input closes.

use std::backtrace::{Backtrace, BacktraceStatus};
use std::io::Read;
use std::time::Duration;

use anyhow::Context;
use tokio::signal::unix::{Signal, SignalKind, signal};
use waltz_client::standard_error;

/// How long the process waits for its log lines before it ends abruptly.
pub(super) const FLUSH_TIME: Duration = Duration::from_secs(1);

/// The signals by which an operator wants the process to stop.
#[derive(Debug)]
pub(super) struct StopSignals {
    terminate: Signal,
    interrupt: Signal,
}

impl StopSignals {
    /// Hears them from now on. Without that, they end a process as a crash does.
    ///
    /// # Errors
    /// When the operating system refuses it.
    ///
    /// # Panics
    /// Outside of a runtime.
    pub(super) fn hear() -> anyhow::Result<Self> {
        let hear = |kind| signal(kind).context("could not listen for signals");
        let terminate = SignalKind::terminate();
        let interrupt = SignalKind::interrupt();
        Ok(Self { terminate: hear(terminate)?, interrupt: hear(interrupt)? })
    }

    /// Waits for one.
    pub(super) async fn next(mut self) {
        tokio::select! {
            _ = self.terminate.recv() => {}
            _ = self.interrupt.recv() => {}
        }
    }
}

/// For nodes that must not outlive whoever started them. Ending like a crash loses nothing.
pub(super) fn end_with_stdin() {
    std::thread::spawn(|| {
        let mut stdin = std::io::stdin();
        let mut buffer = [0; 64];
        while stdin.read(&mut buffer).is_ok_and(|bytes| bytes > 0) {}
        std::process::exit(1);
    });
}

/// Reports panics without blocking. The default report waits for standard error, and so could keep a node that has
/// panicked from stopping.
pub(super) fn report_panics() {
    std::panic::set_hook(Box::new(|panic| {
        let thread = std::thread::current();
        let mut report = format!("thread '{}' {panic}\n", thread.name().unwrap_or("<unnamed>"));
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            report += &backtrace.to_string();
        }
        standard_error::write_line(report.into_bytes());
        standard_error::flush(FLUSH_TIME);
    }));
}
