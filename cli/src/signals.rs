//! Stops commands cleanly on SIGINT and SIGTERM.

use anyhow::Context;
use tokio::signal::unix::{SignalKind, signal};
use waltz_admin::command::exit::Exit;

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

/// Waits until somebody wants the program to end; says how.
async fn told_to_end() -> anyhow::Result<&'static str> {
    let mut terminate = signal(SignalKind::terminate()).context("could not listen for signals")?;
    let mut interrupt = signal(SignalKind::interrupt()).context("could not listen for signals")?;
    tokio::select! {
        _ = terminate.recv() => Ok("terminated"),
        _ = interrupt.recv() => Ok("interrupted"),
    }
}
