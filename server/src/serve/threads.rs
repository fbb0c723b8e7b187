//! Runs each shard on its own thread. All shards stop on a stop signal, or when one of them fails.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::thread;

use anyhow::{Context, bail};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::sync::oneshot;

use super::stop::StopSignals;
use crate::endpoint::Listeners;

/// How a shard ended: by its loop, for a reason, or with a panic.
type Outcome = thread::Result<anyhow::Result<String>>;

/// The shards that were started.
#[derive(Debug)]
pub(super) struct Threads {
    shards: Vec<Thread>,
    ends: UnboundedSender<(usize, Outcome)>,
    ended: UnboundedReceiver<(usize, Outcome)>,
}

#[derive(Debug)]
struct Thread {
    /// Dropped to stop it.
    stop: Option<oneshot::Sender<()>>,
    has_ended: bool,
}

impl Threads {
    pub(super) fn new() -> Self {
        let (ends, ended) = unbounded_channel();
        Self { shards: Vec::new(), ends, ended }
    }

    /// Runs the next shard.
    ///
    /// # Errors
    /// When the operating system has no thread to give.
    pub(super) fn start(
        &mut self,
        shard: impl FnOnce(oneshot::Receiver<()>) -> anyhow::Result<String> + Send + 'static,
    ) -> anyhow::Result<()> {
        let number = self.shards.len();
        let ends = self.ends.clone();
        let (stop, stopped) = oneshot::channel();
        let run = move || {
            let outcome = catch_unwind(AssertUnwindSafe(|| shard(stopped)));
            // Whoever started the shards hears of all their ends.
            let _ = ends.send((number, outcome));
        };
        let thread = thread::Builder::new().name(format!("shard-{number}")).spawn(run);
        thread.context("could not start a shard's thread")?;
        self.shards.push(Thread { stop: Some(stop), has_ended: false });
        Ok(())
    }

    /// Waits until the process is to stop, lets the listeners finish, and stops all shards.
    ///
    /// # Errors
    /// Why a shard could not go on.
    ///
    /// # Panics
    /// When a shard has.
    pub(super) async fn supervise(
        mut self,
        signals: StopSignals,
        listeners: Listeners,
    ) -> anyhow::Result<()> {
        let failed = tokio::select! {
            () = signals.next() => None,
            ended = self.next_end() => Some(ended),
        };
        listeners.shut_down().await;
        // The first shard may coordinate, and the others take their leave of it.
        self.stop(1).await;
        self.stop(0).await;
        match failed {
            None => {
                tracing::info!("stopped");
                Ok(())
            }
            Some((_, Err(panic))) => resume_unwind(panic),
            Some((_, Ok(Err(error)))) => Err(error),
            Some((0, Ok(Ok(reason)))) => bail!("the node had to stop: {reason}"),
            Some((number, Ok(Ok(reason)))) => bail!("shard {number} had to stop: {reason}"),
        }
    }

    async fn next_end(&mut self) -> (usize, Outcome) {
        let ended = self.ended.recv().await.expect("this end keeps a sender");
        self.shards[ended.0].has_ended = true;
        ended
    }

    /// Stops the shards from this one on.
    async fn stop(&mut self, from: usize) {
        self.shards[from..].iter_mut().for_each(|shard| shard.stop = None);
        while self.shards[from..].iter().any(|shard| !shard.has_ended) {
            let (number, outcome) = self.next_end().await;
            if outcome.is_err() {
                tracing::error!("shard {number} panicked while it stopped");
            }
        }
    }
}
