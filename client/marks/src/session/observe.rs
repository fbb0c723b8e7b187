//! Lets one instance apply a partition while the others observe its progress.
//!
//! Instances that race for every batch mostly wait for the row lock and then fail. So an instance that finds its batch
//! applied by another one becomes an *observer* of the partition: it reads the mark until that covers its next batch.
//! If the mark does not move, it claims the batch itself. There is no election and nothing is stored. An observer that
//! claims too early only loses the race again, because the claim alone decides who applies.
//!
//! The applying instance receives a transaction at about the same time as the observer, so an immediate read would be in
//! vain. The observer therefore learns a delay after which about four of five reads find the whole batch applied.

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
/// The longest delay before an observer's first read.
const LONGEST_DELAY: Duration = Duration::from_millis(8);

/// The delay that follows this one, depending on whether the first read has found the whole batch applied.
fn next_delay(delay: Duration, was_enough: bool) -> Duration {
    match was_enough {
        true => (delay - delay / 16).saturating_sub(FIRST_PAUSE / 4),
        false => LONGEST_DELAY.min(delay + delay / 4 + FIRST_PAUSE),
    }
}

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
        let delay = self.instance.known().observer_delays.get(&partition).copied();
        let delay = delay.unwrap_or_default();
        if delay >= FIRST_PAUSE && !self.is_hurried(partition, first) {
            self.port.ask(Step::Sleep(delay)).await;
        }
        let mut pause = FIRST_PAUSE;
        loop {
            let applied = self.read_progress(partition, first, count).await;
            self.release().await;
            if let (FIRST_PAUSE, Ok(applied)) = (pause, &applied) {
                let next = next_delay(delay, *applied >= count.get());
                self.instance.known().observer_delays.insert(partition, next);
            }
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
