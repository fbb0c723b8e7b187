//! A client that appends one record after the other and notes how long it waits.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use waltz_client::{AppendRequest, Client, Mark, PartitionId, TransactionId};
use waltz_core::locks::LockId;

use super::{ASIDE, RECOVERY_TIMEOUT};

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
    /// Each append is checked against a mark that is `behind` transactions older than the client's own.
    pub(super) fn start(client: Client, partition: PartitionId, behind: u64) -> Self {
        let ends = Arc::new(watch::Sender::new(false));
        let (sent, answered) = watch::channel(Instant::now());
        let running = tokio::spawn(append(client, partition, behind, ends.subscribe(), sent));
        Self { running, ends, answered }
    }

    /// Ends it a while after the first answer to what was sent after this moment, at which the server was
    /// lost.
    ///
    /// # Errors
    /// When there is no such answer in time.
    pub async fn end_after(mut self, lost_at: Instant) -> anyhow::Result<Outcome> {
        let answered = self.answered.wait_for(|sent| *sent > lost_at);
        let answered = timeout(RECOVERY_TIMEOUT, answered).await.is_ok();
        anyhow::ensure!(
            answered,
            "nothing was appended in the {} s after a server was lost",
            RECOVERY_TIMEOUT.as_secs()
        );
        sleep(ASIDE).await;
        self.ends.send_replace(true);
        match self.running.await {
            Ok(outcome) => Ok(outcome),
            Err(error) => std::panic::resume_unwind(error.into_panic()),
        }
    }
}

/// A small record for the id `next`. No earlier record has changed its lock, so it passes the conflict check.
pub(super) fn locked_request(next: TransactionId) -> AppendRequest {
    AppendRequest::new(&b"failover"[..]).write_lock(LockId(next.0)).retries(u32::MAX)
}

async fn append(
    client: Client,
    partition: PartitionId,
    behind: u64,
    ends: watch::Receiver<bool>,
    answered: watch::Sender<Instant>,
) -> Outcome {
    let mut outcome = Outcome { longest: Duration::ZERO, failed: 0 };
    let mut last = Instant::now();
    let mut next = client.high_water_mark(partition).unwrap_or(Mark::NONE).next();
    while !*ends.borrow() {
        let sent = Instant::now();
        let mark = Mark::before(TransactionId(next.0.saturating_sub(behind)));
        match client.append(partition, locked_request(next).at(mark)).await {
            Ok(id) => {
                next = id.next();
                outcome.longest = outcome.longest.max(last.elapsed());
                last = Instant::now();
                answered.send_replace(sent);
            }
            Err(_) => {
                outcome.failed += 1;
                // An append that ended in doubt may have been committed.
                next = client.high_water_mark(partition).map_or(next, |mark| mark.next().max(next));
            }
        }
    }
    client.close().await;
    outcome
}
