//! The mark checks of `flush`, of `wait_until_applied` and of jobs.

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use waltz_protocol::id::PartitionId;

use super::{Access, Checked, Settings, request};
use crate::connection::channel::call::{Question, ask};
use crate::connection::client::Client;
use crate::values::error::ClientError;

/// How many marks a flush reads at a time. The bindings have four callback threads.
const AT_ONCE: usize = 2;
/// The pause before a flush starts over.
const RETRY: Duration = Duration::from_millis(50);
/// The least and the longest time that `wait_until_applied` gives its check.
const BRIEF_WAIT: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(2));

impl Client {
    /// Awaits a check for at most `limit`. The driver measures the time, because the caller may be outside its runtime.
    async fn await_check(
        &self,
        limit: Duration,
        check: impl Future<Output = Checked>,
    ) -> Option<Checked> {
        let mut check = pin!(check);
        let mut timer = pin!(self.pause(limit));
        poll_fn(|cx| match check.as_mut().poll(cx) {
            Poll::Ready(checked) => Poll::Ready(Some(checked)),
            Poll::Pending => {
                timer.as_mut().poll(cx).map(|paused| paused.err().map(|_| Checked::Failed))
            }
        })
        .await
    }

    /// Returns the outcome of a check that begins after this call.
    pub(crate) async fn check_database(&self, partition: PartitionId) -> Checked {
        request(&self.calls, partition, self.shared.mark_checks.stamp()).await
    }

    /// Has a partition's mark checked, unless a running batch compares it anyway. The wait is short, because the caller
    /// may hold the connection or the thread that the check needs.
    pub(crate) async fn check_briefly(&self, partition: PartitionId, timeout: Duration) {
        let checks = &self.shared.mark_checks;
        if checks.settings.get().is_some()
            && checks.is_checked_and(partition, |entry| entry.access != Some(Access::Apply))
        {
            let wait = timeout.clamp(BRIEF_WAIT.0, BRIEF_WAIT.1);
            self.await_check(wait, self.check_database(partition)).await;
        }
    }

    /// Flushes, and repeats that until the database confirms that it has what was applied.
    pub(crate) async fn flush_and_check(&self) -> Result<(), ClientError> {
        let Some(&Settings { timeout, .. }) = self.shared.mark_checks.settings.get() else {
            return Ok(ask(&self.calls, Question::Flush).await.map(drop)?);
        };
        let mut deadline = None;
        loop {
            let before = self.feed_starts();
            ask(&self.calls, Question::Flush).await?;
            let deadline = *deadline.get_or_insert(self.clock.now() + timeout);
            let Some(partition) = self.find_unconfirmed(&before, timeout).await else {
                return Ok(());
            };
            if self.clock.now() >= deadline {
                let doubt = self.shared.mark_checks.doubt(partition);
                let reason = doubt.as_deref().unwrap_or("the database does not confirm its mark");
                return Err(ClientError::TimedOut(format!(
                    "partition {partition}: {reason}. A flush needs a free database connection, so return \
                     yours to the pool before you flush, or enlarge the pool"
                )));
            }
            self.pause(RETRY).await?;
        }
    }

    /// How often the feed of each partition has started. A first start that is still to come is included.
    fn feed_starts(&self) -> BTreeMap<PartitionId, u64> {
        let attached = self.shared.inspect(|machine| Vec::from_iter(machine.attached_partitions()));
        let starts =
            |partition| (partition, self.shared.watches.place(partition).beginnings.max(1));
        attached.unwrap_or_default().into_iter().map(starts).collect()
    }

    /// Checks the flushed partitions, and returns one whose transactions the database may lack.
    async fn find_unconfirmed(
        &self,
        starts: &BTreeMap<PartitionId, u64>,
        timeout: Duration,
    ) -> Option<PartitionId> {
        let checks = &self.shared.mark_checks;
        let is_checked = |partition: &PartitionId| checks.is_checked_and(*partition, |_| true);
        let since = checks.stamp();
        let partitions: Vec<_> = starts.keys().copied().filter(is_checked).collect();
        for chunk in partitions.chunks(AT_ONCE) {
            let requests: Vec<_> =
                chunk.iter().map(|one| (*one, request(&self.calls, *one, since))).collect();
            for (partition, checked) in requests {
                let mut checked = pin!(checked);
                loop {
                    match self.await_check(timeout, &mut checked).await {
                        Some(Checked::Done | Checked::Unsupported) => break,
                        // A slow batch does not fail a flush.
                        None if checks.is_applying(partition) => {}
                        Some(Checked::Failed) | None => return Some(partition),
                    }
                }
            }
        }
        // A feed that has restarted agrees with the database, but may not have reached the flushed mark again.
        partitions.into_iter().filter(is_checked).find(|partition| {
            let place = self.shared.watches.place(*partition);
            place.applied.is_none()
                || place.beginnings != starts[partition]
                || checks.doubt(*partition).is_some()
        })
    }
}
