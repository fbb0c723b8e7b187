//! Finds the attempts at jobs in the workers' bookkeeping, which has no index by job.

use std::collections::{BTreeMap, BTreeSet};

use waltz_client::workers::{Bookkeeping, BookkeepingEntry, WorkerError};
use waltz_client::{HistoryOptions, Mark, PartitionId, Query, Transaction, TransactionId};

use super::{Entry, Search, UnfinishedJob};
use crate::workers::JobId;

/// A job that is retried without limit shows only this many steps, and its outcome.
const MOST_STEPS: usize = 100;

/// A transaction that workers may have run as a job.
#[derive(Default)]
pub(super) struct Job {
    /// The workers that should run it, and whose outcome has not been found.
    pub(super) awaited: BTreeSet<String>,
    /// The log's end at a timer's deadline. No attempt comes earlier.
    pub(super) due_after: Option<Mark>,
    /// The transaction that has cancelled or replaced a timer. No attempt comes later.
    pub(super) replaced_by: Option<TransactionId>,
    /// Each worker's failures since an operator last retried the job.
    failures: BTreeMap<String, u32>,
    steps: usize,
    /// Whether bookkeeping was skipped, so that later attempts can't be numbered.
    has_gap: bool,
}

impl Job {
    fn may_run_after(&self, mark: Mark) -> bool {
        !self.awaited.is_empty() || self.replaced_by.is_some_and(|id| !mark.includes(id))
    }
}

impl Search<'_> {
    /// Reads a partition's bookkeeping once, from each job until its outcome, and skips the ranges in between.
    pub(super) async fn follow_jobs(
        &mut self,
        partition: PartitionId,
        mut jobs: BTreeMap<TransactionId, Job>,
    ) -> anyhow::Result<()> {
        let mut starts = BTreeSet::new();
        for (id, job) in &jobs {
            starts.insert((Mark::at(*id), *id));
            starts.extend(job.due_after.map(|due| (due, *id)));
        }
        let query = Query::new().event("waltz-jobs");
        let mut cursor = Mark::NONE;
        let end = self.reader.client.end_of(partition).await?;
        for (start, id) in starts {
            let is_due = jobs[&id].due_after.is_none_or(|due| due == start);
            let mut count = 0;
            cursor = cursor.max(start);
            // The first page is always read, because a worker that has since been changed may have run the job.
            while cursor < end && (cursor == start || is_due && jobs[&id].may_run_after(cursor)) {
                if count > self.limits.scan {
                    self.note(format!(
                        "attempts at job {} were searched only up to transaction {cursor}",
                        JobId(partition, id)
                    ));
                    jobs.entry(id).or_default().has_gap = true;
                    break;
                }
                let page = self
                    .reader
                    .read(partition, &query, cursor, HistoryOptions::new().partial())
                    .await?;
                for record in &page.transactions {
                    self.add_steps(record, &mut jobs).await?;
                }
                cursor = page.mark;
                count += page.transactions.len() as u64;
            }
        }
        for (id, job) in jobs {
            for worker in job.awaited {
                self.add_state(worker, JobId(partition, id)).await;
            }
        }
        Ok(())
    }

    async fn add_steps(
        &mut self,
        record: &Transaction,
        jobs: &mut BTreeMap<TransactionId, Job>,
    ) -> anyhow::Result<()> {
        let Ok(Some(decoded)) = Bookkeeping::decode(record) else {
            self.note(format!("some bookkeeping in partition {} is damaged, or needs a newer version of this program", record.partition().0));
            return Ok(());
        };
        for step in &decoded.entries {
            let Some(id) = step.job() else { continue };
            let Some(job) = jobs.get_mut(&id) else { continue };
            let failures = job.failures.entry(decoded.worker.clone()).or_default();
            let id = JobId(record.partition(), id);
            let attempt = (!job.has_gap).then_some(*failures + 1);
            match step {
                BookkeepingEntry::Failed { .. } => *failures += 1,
                BookkeepingEntry::Retried { .. } => *failures = 0,
                BookkeepingEntry::Done { .. } => self.follow_group(record).await?,
                _ => {}
            }
            let is_outcome =
                matches!(step, BookkeepingEntry::Done { .. } | BookkeepingEntry::Discarded { .. })
                    && job.awaited.remove(&decoded.worker);
            job.steps += 1;
            if is_outcome || job.steps <= MOST_STEPS {
                let mut step = step.clone();
                if let BookkeepingEntry::Failed { error, .. } = &mut step {
                    self.reader.client.explain_failures(id.0, vec![error]).await;
                }
                self.timeline.entries.push(Entry::of_job(record, &decoded, &step, id, attempt));
            } else {
                self.note(format!("only the first {MOST_STEPS} steps of job {id} are shown"));
            }
        }
        Ok(())
    }

    /// Asks for the current state of a job whose outcome was not found.
    async fn add_state(&mut self, worker: String, id: JobId) {
        match self.reader.client.worker_job(&worker, id.0, id.1).await {
            Ok(job) => self.timeline.unfinished.push(UnfinishedJob { worker, job: job.into() }),
            Err(WorkerError::NotFound(_)) => self.note(format!(
                "worker {worker} has no unfinished job {id}, and no outcome of it was found"
            )),
            Err(error) => self.note(format!("worker {worker} can't be read: {error}")),
        }
    }
}
