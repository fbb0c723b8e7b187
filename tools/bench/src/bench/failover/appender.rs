//! A client that appends one record after the other and notes how long it waits.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use waltz_client::{AppendRequest, Client, PartitionId};

use super::{ASIDE, TIMEOUT};

/// A client that appends in the background.
#[derive(Debug)]
pub struct Appender {
    running: JoinHandle<Outcome>,
    ends: Arc<watch::Sender<bool>>,
    /// When the newest append was sent that is committed.
    answered: watch::Receiver<Instant>,
}

/// The appender's measurements.
#[derive(Debug, Clone, Copy)]
pub struct Outcome {
    /// The longest time between two answers.
    pub(super) longest: Duration,
    /// How many appends were not committed, as far as it was told.
    pub(super) failed: u64,
}

impl Appender {
    pub(super) fn start(client: Client, partition: PartitionId) -> Self {
        let ends = Arc::new(watch::Sender::new(false));
        let (sent, answered) = watch::channel(Instant::now());
        let running = tokio::spawn(append(client, partition, ends.subscribe(), sent));
        Self { running, ends, answered }
    }

    /// Ends it a while after the first answer to what was sent after this moment, at which the server was
    /// lost.
    ///
    /// # Errors
    /// When there is no such answer in time.
    pub async fn end_after(mut self, lost_at: Instant) -> anyhow::Result<Outcome> {
        let answered = self.answered.wait_for(|sent| *sent > lost_at);
        let answered = timeout(TIMEOUT, answered).await.is_ok();
        anyhow::ensure!(
            answered,
            "nothing was appended in the {} s after a server was lost",
            TIMEOUT.as_secs()
        );
        sleep(ASIDE).await;
        self.ends.send_replace(true);
        match self.running.await {
            Ok(outcome) => Ok(outcome),
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}

async fn append(
    client: Client,
    partition: PartitionId,
    ends: watch::Receiver<bool>,
    answered: watch::Sender<Instant>,
) -> Outcome {
    let mut outcome = Outcome { longest: Duration::ZERO, failed: 0 };
    let mut last = Instant::now();
    while !*ends.borrow() {
        let sent = Instant::now();
        let request = AppendRequest::new(&b"failover"[..]).retries(u32::MAX);
        match client.append(partition, request).await {
            Ok(_) => {
                outcome.longest = outcome.longest.max(last.elapsed());
                last = Instant::now();
                answered.send_replace(sent);
            }
            Err(_) => outcome.failed += 1,
        }
    }
    client.close().await;
    outcome
}
