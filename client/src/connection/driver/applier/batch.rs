//! Passes a batch to the callbacks, and publishes the result to callers, watches and metrics.

use std::future::poll_fn;
use std::pin::pin;
use std::task::Poll;
use std::time::Duration;

use waltz_core_client::{Attachment, NotApplied};
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::record::Run;
use waltz_protocol::time::Time;

use super::committed::{Committed, poll_deadlines, report_overdue};
use super::{Applier, history};
use crate::connection::database_hold::check_server;
use crate::connection::driver::Event;
use crate::connection::dynamic::Fed;
use crate::connection::mark_checks::Access;
use crate::connection::shared::Shared;
use crate::connection::telemetry::Count;
use crate::values::remedy::Remedy;
use crate::values::stall::{Stall, not_applied};
use crate::values::transaction::Transaction;

/// A batch that takes this long is logged, and again whenever its time has doubled.
const SLOW_BATCH: Duration = Duration::from_secs(10);

impl Applier {
    pub(super) async fn apply(&mut self, attachment: Attachment, runs: &[Run]) {
        let (Some(first), Some(last)) = (runs.first(), runs.last()) else { return };
        // The database has what a trial has committed or seen. The machine passes the rest of the batch again.
        let stored =
            self.trials.as_ref().map(|queue| queue.stored()).filter(|it| it.includes(first.first));
        let first = first.first;
        let last = stored.map_or(last.last(), |stored| stored.min(last.last()));
        for committed in self.committed.iter_mut().take_while(|one| last.includes(one.id)) {
            committed.complete();
        }
        let began = self.timer.now();
        let stamp = self.shared.mark_checks.begin(self.partition, Access::Apply);
        let mut warn_at = self.logs_slow_batches.then(|| began + SLOW_BATCH);
        self.report_backlog();
        let fed = Fed { partition: self.partition, runs, loader: self.loader.as_ref() };
        let (applied, result) = if stored.is_some() {
            (0, Ok(()))
        } else {
            self.trials.iter().for_each(|queue| queue.caught_up());
            let mut applying = pin!(async {
                let batch = &mut self.batch;
                if let Err(error) = history::verify(&mut self.history).await {
                    runs.iter().for_each(|run| Transaction::of_run(run, fed.loader, batch));
                    return (0, Err(error));
                }
                match &mut self.read_model {
                    Some(read_model) => {
                        Box::pin(read_model.apply(&*self.callbacks, fed, batch)).await
                    }
                    None => self.callbacks.apply(fed, batch).await,
                }
            });
            poll_fn(|cx| {
                let applied = applying.as_mut().poll(cx);
                while applied.is_pending()
                    && let Poll::Ready(now) =
                        poll_deadlines(&self.committed, warn_at, &mut *self.timer, cx)
                {
                    report_overdue(&mut self.committed, &self.shared, now);
                    if warn_at.is_some_and(|due| due <= now) {
                        warn_of_slow_batch(&self.shared, self.partition, first, now - began);
                        warn_at = Some(now + (now - began));
                    }
                }
                applied
            })
            .await
        };
        let ended = self.timer.now();
        let applied = match result {
            Ok(()) => (last.count() - first.0) as usize,
            Err(_) => applied.min(self.batch.len() - 1),
        };
        let mark = Mark::before(TransactionId(first.0 + applied as u64));
        let runs: Vec<_> = runs.iter().filter_map(|run| run.slice(first, mark)).collect();
        self.shared.watches.applied(self.partition, &runs, self.loader.is_none());
        self.history.iter_mut().for_each(|history| history.on_applied(&runs));
        self.shared.marks.store(self.partition, mark);
        let failure = result.as_ref().err().map(not_applied);
        match failure {
            Some(NotApplied::WentBack(_)) => self.went_back(),
            Some(NotApplied::Failed(_)) if !self.stands_still => {
                self.shared.mark_checks.check_all()
            }
            _ => {}
        }
        self.shared
            .mark_checks
            .end(self.partition, (failure.is_none() && stored.is_none()).then_some(stamp));
        #[cfg(feature = "workers")]
        self.shared.taps.applied(
            self.partition,
            mark,
            if self.loader.is_none() { &runs } else { &[] },
        );
        self.telemetry.high_water_mark.set(mark.count() as f64);
        self.count(&runs, matches!(failure, Some(NotApplied::Failed(_))));
        self.stand_still(mark, failure.as_ref());
        if stored.is_none() {
            self.shared.telemetry.applies.record(ended - began);
        }
        self.settle(ended, mark, last);
        if let (Err(error), Some(NotApplied::Failed(_))) = (&result, &failure) {
            let partition = self.partition;
            let failed = &self.batch[applied];
            self.callbacks.uncaught_exception(failed, error);
            let id = failed.id();
            let telemetry = &self.shared.telemetry;
            telemetry
                .say(|| format!("partition {partition}: transaction {id} fails to apply: {error}"));
        }
        self.batch.clear();
        check_server(&self.shared, &*self.callbacks, self.partition);
        self.finish_batch(attachment, mark, failure);
    }

    /// Advances the high-water mark over transactions that the callbacks would ignore.
    pub(super) fn skip(&mut self, attachment: Attachment, mark: Mark) {
        self.committed.iter_mut().for_each(Committed::complete);
        let before = self.shared.watches.skipped(self.partition, mark);
        self.shared.marks.store(self.partition, mark);
        self.telemetry.high_water_mark.set(mark.count() as f64);
        self.shared
            .telemetry
            .add(Count::AppliedTransactions, mark.count().saturating_sub(before.count()));
        #[cfg(feature = "workers")]
        self.shared.taps.applied(self.partition, mark, &[]);
        self.settle(self.timer.now(), mark, mark);
        self.finish_batch(attachment, mark, None);
    }

    fn finish_batch(&mut self, attachment: Attachment, mark: Mark, failure: Option<NotApplied>) {
        let is_observing = failure.is_none() && self.callbacks.is_observing(self.partition);
        self.tell(Event::Applied { attachment, mark, failure, is_observing });
        // Notify callers only after the mark has moved. Otherwise their next context would execute at the old mark, and
        // have to execute again.
        while let Some(mut committed) = self.committed.pop_front_if(|one| mark.includes(one.id)) {
            committed.tell();
        }
    }

    /// Updates health checks and metrics: the partition is stalled after `mark` if there is a `failure`.
    pub(super) fn stand_still(&mut self, mark: Mark, failure: Option<&NotApplied>) {
        if failure.is_none() && !self.stands_still {
            return;
        }
        let left = matches!(failure, Some(NotApplied::LeftToNewer(_)));
        self.telemetry.left_to_newer.set(f64::from(u8::from(left)));
        self.stands_still = failure.is_some();
        let partition = self.partition;
        let id = mark.next();
        let remedy = failure.and_then(|_| self.remedy(id));
        let newest_repair = self.read_model.as_ref().map_or(Mark::NONE, |it| it.newest_repair);
        let stall = failure.map(|why| Stall {
            id,
            why: why.clone(),
            remedy: remedy.clone(),
            newest_repair,
        });
        let before = self.shared.standstills.set(partition, stall);
        let is_new = before.is_none_or(|it| it.id != id || it.remedy != remedy);
        // Waiting for a newer version is a normal part of an upgrade.
        if let Some(remedy) = remedy.filter(|_| is_new && !left) {
            let text = format!("partition {partition} is stalled at transaction {id}. {remedy}");
            tracing::warn!("{text}");
            self.shared.telemetry.say(|| text);
        }
    }

    /// The setting that would get a database integration past the transaction `id` of the current batch.
    fn remedy(&mut self, id: TransactionId) -> Option<Remedy> {
        if let Some(read_model) = &mut self.read_model {
            return read_model.remedy.take();
        }
        let (failed, value) = self.callbacks.rejection(self.partition, id)?;
        let failed = self.batch.iter().find(|one| one.id() == failed)?;
        Remedy::choose(failed.event_kind(), value)
    }

    /// Updates the metrics and the gate with the batch's result.
    fn count(&self, applied: &[Run], failed: bool) {
        let telemetry = &self.shared.telemetry;
        let bytes: usize = applied.iter().map(Run::plain_bytes).sum();
        let count = applied.iter().map(|run| u64::from(run.count)).sum();
        telemetry.add(Count::AppliedTransactions, count);
        telemetry.add(Count::AppliedBytes, bytes as u64);
        telemetry.add(Count::ApplyFailures, failed.into());
        telemetry.add(Count::Skips, self.callbacks.take_skip_count());
        telemetry.add(Count::SkippedHooks, self.callbacks.take_skipped_hook_count());
        let faults = self.callbacks.take_apply_faults();
        faults.into_iter().for_each(|fault| self.shared.gate().add_fault(fault));
        self.telemetry.apply_failures.increment(failed.into());
    }

    /// Finishes the calls up to `applied`, except for notifying their callers. Calls up to `given` that failed to apply
    /// are still reported as committed; only their `on_application` has to wait.
    fn settle(&mut self, now: Time, applied: Mark, given: Mark) {
        let shared = &*self.shared;
        let given = self.committed.iter_mut().take_while(|one| given.includes(one.id));
        let freed = given.filter_map(|committed| {
            if applied.includes(committed.id) {
                return committed.applied(shared, now);
            }
            committed.report(shared, now);
            None
        });
        shared.permits.free(freed.sum());
    }
}

fn warn_of_slow_batch(
    shared: &Shared,
    partition: PartitionId,
    first: TransactionId,
    took: Duration,
) {
    let text = format!(
        "the batch from transaction {first} on is still being applied after {} s; check whether it waits for a lock or a connection",
        took.as_secs()
    );
    tracing::warn!(%partition, "{text}");
    shared.telemetry.say(|| format!("partition {partition}: {text}"));
}
