//! Stops commands cleanly on SIGINT and SIGTERM.

use std::ffi::c_int;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Context;
use signal_hook::consts::{SIGINT, SIGTERM};
use tokio::signal::unix::{Signal, SignalKind, signal};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::complain;

/// Wrappers such as `timeout` send one signal twice, to the command and to its process group. A repeat within this
/// time is no second request.
const ECHO: Duration = Duration::from_secs(1);

/// Ends a command that has started processes and made files when a person or a supervisor wants it
/// to end: dropping it stops the processes and removes the files.
pub async fn interruptible<T>(
    command: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<T> {
    tokio::select! {
        biased;
        error = interruption() => Err(error),
        exit = command => exit,
    }
}

/// Waits for a signal to end the program, and returns the error that an interrupted command ends with.
pub(crate) async fn interruption() -> anyhow::Error {
    told_to_end().await.map_or_else(|error| error, anyhow::Error::msg)
}

/// Runs a command that goes on until a person or a supervisor wants it to end.
pub async fn until_stopped(
    command: impl Future<Output = anyhow::Result<Exit>>,
) -> anyhow::Result<Exit> {
    tokio::select! {
        biased;
        how = told_to_end() => how.map(|_| Exit::Success),
        exit = command => exit,
    }
}

/// Runs a command that changes something. A signal ends it at once, after `advice` has said how to go on. This needs a
/// runtime with a worker thread, because the command's own thread may be waiting at a prompt.
pub async fn advising(
    advice: Option<&'static str>,
    command: impl Future<Output = anyhow::Result<Exit>>,
) -> anyhow::Result<Exit> {
    if let Some(advice) = advice {
        let mut signals = Signals::listen()?;
        end_at_second_signal()?;
        tokio::spawn(async move {
            let signal = signals.next().await;
            complain(format_args!("{}; {advice}", describe(signal)));
            end_by(signal);
        });
    }
    command.await
}

/// The advice for a command that can be repeated.
pub const RUN_AGAIN: &str = "the command may have made all or a part of its change, and the cluster continues what it has \
    begun. To finish, run the command again: it skips what is done";

/// Holds the first signal back, so that a command can settle what it has in flight.
pub(crate) struct DeferredSignal {
    signals: Signals,
    /// The signal's number, or 0. The signal handler sets it, so it shows before any other effect of the same Ctrl-C.
    received: Arc<AtomicUsize>,
}

impl DeferredSignal {
    pub(crate) fn listen() -> anyhow::Result<Self> {
        let received = Arc::new(AtomicUsize::new(0));
        for signal in [SIGINT, SIGTERM] {
            signal_hook::flag::register_usize(signal, received.clone(), signal as usize)
                .context("could not listen for signals")?;
        }
        end_at_second_signal()?;
        Ok(Self { signals: Signals::listen()?, received })
    }

    pub(crate) fn has_come(&self) -> bool {
        self.received.load(Ordering::SeqCst) != 0
    }

    pub(crate) async fn wait(&mut self) {
        self.signals.next().await;
    }

    /// Ends the process if a signal has come.
    pub(crate) fn deliver(self) {
        if self.has_come() {
            end_by(self.received.load(Ordering::SeqCst) as c_int);
        }
    }
}

/// Keeps a command stoppable whose reaction to the first signal is blocked, as by output that nobody reads.
fn end_at_second_signal() -> anyhow::Result<()> {
    let mut signals = Signals::listen()?;
    tokio::spawn(async move {
        signals.next().await;
        let echoes = async {
            loop {
                signals.next().await;
            }
        };
        let _: Result<(), _> = tokio::time::timeout(ECHO, echoes).await;
        end_by(signals.next().await);
    });
    Ok(())
}

/// Ends the process as if it had not handled the signal. After an ordinary exit, a shell would go on with its script.
fn end_by(signal: c_int) {
    signal_hook::low_level::emulate_default_handler(signal).expect("it is SIGINT or SIGTERM");
}

/// Waits until somebody wants the program to end; says how.
async fn told_to_end() -> anyhow::Result<&'static str> {
    Ok(describe(Signals::listen()?.next().await))
}

fn describe(signal: c_int) -> &'static str {
    if signal == SIGTERM { "terminated" } else { "interrupted" }
}

struct Signals {
    terminate: Signal,
    interrupt: Signal,
}

impl Signals {
    fn listen() -> anyhow::Result<Self> {
        let listen = |kind| signal(kind).context("could not listen for signals");
        let terminate = listen(SignalKind::terminate())?;
        let interrupt = listen(SignalKind::interrupt())?;
        Ok(Self { terminate, interrupt })
    }

    async fn next(&mut self) -> c_int {
        tokio::select! {
            _ = self.terminate.recv() => SIGTERM,
            _ = self.interrupt.recv() => SIGINT,
        }
    }
}
