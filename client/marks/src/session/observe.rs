//! Lets one instance apply a partition while the others observe its progress.
//!
//! Instances that race for every batch mostly wait for the row lock and then fail. So an instance that finds its batch
//! applied by another one becomes an *observer* of the partition: it reads the mark until that covers its next batch.
//! If the mark does not move, it claims the batch itself. There is no election and nothing is stored. An observer that
//! claims too early only loses the race again, because the claim alone decides who applies.

use std::num::NonZeroUsize;
use std::time::Duration;

use waltz_protocol::id::{PartitionId, TransactionId};

use crate::operation::Step;
use crate::planted::MarksBug;
use crate::session::{Session, Setback, bigint};
use crate::statement::Mode;

/// The pauses between an observer's reads double from the first to the last, which makes 16 ms in all.
const FIRST_PAUSE: Duration = Duration::from_micros(250);
const LAST_PAUSE: Duration = Duration::from_millis(8);

impl<E> Session<E> {
    /// Returns how many of the transactions another instance has applied, or `None` if this one has to claim them.
    pub(crate) async fn observe(
        &mut self,
        partition: PartitionId,
        first: TransactionId,
        count: NonZeroUsize,
    ) -> Option<usize> {
        if !self.instance.known().observed.contains(&partition) {
            return None;
        }
        let planted = self.options().planted;
        let mut pause = FIRST_PAUSE;
        loop {
            let applied = self.read_progress(partition, first, count).await;
            self.release().await;
            match applied {
                Ok(0) if self.is_hurried(partition, first) => break,
                Ok(0) if pause <= LAST_PAUSE => {}
                Ok(0) if planted.has(MarksBug::NeverTakeOverApplying) => pause = LAST_PAUSE,
                // The claim meets the same error, and retries or reports it.
                Ok(0) | Err(_) => break,
                Ok(_) if planted.has(MarksBug::AnyProgressIsAll) => return Some(count.get()),
                Ok(applied) => return Some(applied.min(count.get())),
            }
            self.port.ask(Step::Sleep(pause)).await;
            pause *= 2;
        }
        self.instance.known().observed.remove(&partition);
        None
    }

    /// Whether a caller waits for a read model's transaction. The other instance does not know that, and may be resting.
    fn is_hurried(&self, partition: PartitionId, id: TransactionId) -> bool {
        self.instance.known().hurried.get(&partition).is_some_and(|mark| mark.includes(id))
    }

    async fn read_progress(
        &mut self,
        partition: PartitionId,
        first: TransactionId,
        count: NonZeroUsize,
    ) -> Result<usize, Setback<E>> {
        let layout = self.layout().await?;
        let end = bigint(partition, TransactionId(first.0.saturating_add(count.get() as u64)))?;
        self.begin(Mode::Autocommit).await?;
        self.await_running_batch(layout, partition, layout.encode(end));
        Ok(self.applied_elsewhere(layout, partition, first).await?.unwrap_or(0))
    }
}
