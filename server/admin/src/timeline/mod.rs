//! Answers "what happened to order 17?" for `waltz history` and the console.
//!
//! The search begins with the transactions that name the subject. It then follows their links in rounds: to the rest of
//! an atomic group, from a timer to its cancellation, from a message to its delivery, and from a job to its attempts and
//! results. Only locks and events have an index, so the other steps scan within limits. Each limit that is reached
//! leaves a note.

mod attempts;
mod entry;
mod links;
mod reader;
mod subject;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use attempts::Job;
pub use entry::{Entry, describe_bookkeeping};
use reader::Reader;
use serde::Serialize;
pub use subject::{NamedKey, Subject};
use waltz_client::workers::WorkerStatus;
use waltz_client::{Client, Mark, PartitionId, Query, TransactionId};
use waltz_core::text::lists::ranges;

use crate::workers::{JobId, JobLine};

/// The default of [`Limits::scan`].
pub const DEFAULT_SCAN: u64 = 50_000;
/// The default of [`Limits::transactions`].
pub const DEFAULT_TRANSACTIONS: usize = 200;
/// The most data of batches in one timeline. The records of further ones are cut.
const RECORD_BYTES: usize = 8 << 20;

/// Bounds the work for one timeline.
#[derive(Debug, Clone, Copy)]
pub struct Limits {
    /// The only partition to search for the subject. Messages are still followed into others.
    pub partition: Option<PartitionId>,
    /// How many transactions each search without an index reads.
    pub scan: u64,
    /// How many of the newest transactions that name the subject are shown. Links may add three times as many.
    pub transactions: usize,
    /// Leaves out this transaction and all newer ones that name a key.
    pub before: Option<JobId>,
}

/// Everything that was found about a subject.
#[derive(Debug, Default, Serialize)]
#[non_exhaustive]
pub struct Timeline {
    /// In the order of their commit times.
    pub entries: Vec<Entry>,
    pub unfinished: Vec<UnfinishedJob>,
    /// The tags and job keys of the entries, as further subjects.
    pub related: BTreeSet<String>,
    /// The reasons why entries may be missing.
    pub notes: BTreeSet<String>,
    /// The [`Limits::before`] of the next page, if the subject has older transactions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub older: Option<String>,
}

/// The current state of a job, timer or message of a timeline.
#[derive(Debug, Serialize)]
pub struct UnfinishedJob {
    pub worker: String,
    #[serde(flatten)]
    pub job: JobLine,
}

/// Builds the timeline of a subject in the client's log.
///
/// # Errors
/// When a partition can't be read, or the subject is a transaction that does not exist.
pub async fn timeline(
    client: &Client,
    subject: &Subject,
    limits: Limits,
) -> anyhow::Result<Timeline> {
    let mut reader = Reader { client, notes: BTreeSet::new() };
    let workers = client.workers().await.unwrap_or_else(|error| {
        reader.notes.insert(format!("the workers can't be listed: {error}"));
        BTreeSet::new()
    });
    let mut search = Search {
        reader,
        subject,
        limits,
        workers,
        definitions: BTreeMap::new(),
        seen: BTreeSet::new(),
        queue: Vec::new(),
        jobs: BTreeMap::new(),
        record_bytes: RECORD_BYTES,
        timeline: Timeline::default(),
    };
    match subject {
        Subject::Key(key) => search.find(key).await?,
        Subject::Transaction(id) => search.enqueue(*id, false),
    }
    while !search.queue.is_empty() {
        while let Some((id, is_by_group)) = search.queue.pop() {
            search.visit(id, is_by_group).await?;
        }
        while let Some((partition, jobs)) = search.jobs.pop_first() {
            search.follow_jobs(partition, jobs).await?;
        }
    }
    let mut timeline = Timeline { notes: search.reader.notes, ..search.timeline };
    timeline.entries.sort_by_cached_key(|entry| (entry.time.clone(), entry.partition, entry.id));
    Ok(timeline)
}

struct Search<'a> {
    reader: Reader<'a>,
    subject: &'a Subject,
    limits: Limits,
    workers: BTreeSet<String>,
    /// The workers of the partitions that were visited, for their events and keys.
    definitions: BTreeMap<PartitionId, Vec<(String, WorkerStatus)>>,
    seen: BTreeSet<(PartitionId, TransactionId)>,
    /// The transactions to visit, and whether only their atomic group links them to the subject.
    queue: Vec<(JobId, bool)>,
    /// The visited transactions whose attempts have not been searched yet.
    jobs: BTreeMap<PartitionId, BTreeMap<TransactionId, Job>>,
    /// How much more data of batches the entries may have.
    record_bytes: usize,
    timeline: Timeline,
}

impl Search<'_> {
    fn note(&mut self, text: String) {
        self.reader.notes.insert(text);
    }

    fn enqueue(&mut self, id: JobId, is_by_group: bool) {
        let most = self.limits.transactions.saturating_mul(4);
        if self.seen.len() >= most && !self.seen.contains(&(id.0, id.1)) {
            self.note(format!("links were followed only up to {most} transactions"));
        } else if self.seen.insert((id.0, id.1)) {
            self.queue.push((id, is_by_group));
        }
    }

    /// Enqueues the newest transactions that name a key.
    async fn find(&mut self, key: &NamedKey) -> anyhow::Result<()> {
        let Limits { partition, scan, transactions: most, before } = self.limits;
        // Transactions are ordered by their time, and then by their partition and id.
        let bound = match before {
            Some(JobId(partition, id)) => {
                Some((self.reader.client.fetch(partition, id).await?.time(), partition, id))
            }
            None => None,
        };
        let partitions: Vec<_> = match partition {
            Some(partition) => vec![partition],
            None => (0..self.reader.client.partitions()).map(PartitionId).collect(),
        };
        anyhow::ensure!(
            !partitions.is_empty(),
            "the log's partitions are not known yet; try again"
        );
        let share = scan.div_ceil(partitions.len() as u64);
        let mut found = BTreeSet::new();
        let mut unscanned = BTreeSet::new();
        let mut has_older = false;
        for partition in partitions {
            let end = match bound {
                Some((_, its, id)) if its == partition => Mark::before(id),
                Some((Some(time), ..)) => {
                    self.reader
                        .client
                        .mark_before(partition, time + Duration::from_micros(1))
                        .await?
                }
                _ => self.reader.client.end_of(partition).await?,
            };
            let recent = Mark::before(TransactionId(end.count().saturating_sub(share)));
            if recent > Mark::NONE {
                unscanned.insert(partition);
            }
            for (query, after, is_indexed) in
                [(key.query(), Mark::NONE, true), (Query::new(), recent, false)]
            {
                let mut upto = end;
                let mut count = 0;
                while upto > after && count <= most {
                    let Some(page) =
                        self.reader.page_before(partition, &query, after, upto).await?
                    else {
                        break;
                    };
                    for one in
                        page.transactions.iter().filter(|one| is_indexed || key.is_named_by(one))
                    {
                        let place = (one.time(), partition, one.id());
                        if bound.is_none_or(|bound| place < bound) {
                            found.insert(place);
                            count += 1;
                        }
                    }
                    upto = page.after;
                }
            }
            while found.len() > most {
                found.pop_first();
                has_older = true;
                self.note(format!("only the newest {most} transactions of the subject are shown"));
            }
        }
        if !unscanned.is_empty() {
            self.note(format!(
                "in partitions {}, transactions before the newest {share} were searched only by their locks and tags",
                ranges(&unscanned)
            ));
        }
        let oldest = found.first().filter(|_| has_older);
        self.timeline.older = oldest.map(|(_, partition, id)| JobId(*partition, *id).to_string());
        found.into_iter().for_each(|(_, partition, id)| self.enqueue(JobId(partition, id), false));
        Ok(())
    }
}
