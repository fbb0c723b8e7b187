//! Decodes a worker's `waltz-jobs` records for tools that show them to people.

use std::fmt;
use std::time::Duration;

use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::query::Query;
use waltz_workers::queue::claims::{Note, Watch};
use waltz_workers::queue::definitions::Definition;
use waltz_workers::queue::format::{self, CHECKPOINT, Name, PROGRESS, Progress, Step};
use waltz_workers::queue::reason;
use waltz_workers::queue::roster::Priority;

use super::WorkerError;
use crate::values::transaction::Transaction;

/// The content of a `waltz-jobs` record. The results of the jobs that it finishes follow it in its atomic group.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct Bookkeeping {
    /// The worker's name.
    pub worker: String,
    /// The random id that the writing process has in this partition. Operators' records, definitions and checkpoints
    /// have none.
    pub process: Option<u64>,
    /// The recorded changes. A heartbeat has none.
    pub entries: Vec<BookkeepingEntry>,
}

/// One change of a worker's state. A job is named by its event, timer or delivery in the record's partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub enum BookkeepingEntry {
    /// An attempt is running. Only long attempts and attempts after a crash are recorded.
    Started {
        /// The job.
        job: TransactionId,
        /// Whether the process runs no other job meanwhile.
        is_isolated: bool,
    },
    /// A process has given a job up without a failure.
    Released {
        /// The job.
        job: TransactionId,
    },
    /// A job is finished.
    Done {
        /// The job.
        job: TransactionId,
    },
    /// An attempt has failed, or an operator has parked the job.
    Failed {
        /// The job.
        job: TransactionId,
        /// The backoff, or `None` if the job is parked.
        retry_after: Option<Duration>,
        /// The reason. Only records of releases up to 0.1.5 have the text of the application's error.
        error: String,
    },
    /// An operator has given a parked job all its attempts again.
    Retried {
        /// The job.
        job: TransactionId,
    },
    /// An operator has discarded a job.
    Discarded {
        /// The job.
        job: TransactionId,
    },
    /// Messages have reached their destination, or an operator has discarded them.
    Delivered {
        /// The destination.
        to: PartitionId,
        /// The newest of the messages.
        last: TransactionId,
    },
    /// A message can't be delivered in sequence, so its delivery has become a job.
    Diverted {
        /// The message.
        job: TransactionId,
        /// The destination.
        to: PartitionId,
    },
    /// Any other change, in words.
    Other(String),
}

impl Bookkeeping {
    /// The events of workers' binary records: progress, and the parts of checkpoints.
    pub const EVENTS: [&str; 2] = [PROGRESS, CHECKPOINT];

    /// Matches the `waltz-jobs` records of a worker.
    pub fn query(worker: &str) -> Query {
        Name::new(worker).query().event(PROGRESS)
    }

    /// Decodes a transaction, or returns `None` if its event is not `waltz-jobs`.
    ///
    /// # Errors
    /// [`WorkerError::Unreadable`] if the data is not loaded, is damaged, or has a newer format.
    pub fn decode(transaction: &Transaction) -> Result<Option<Self>, WorkerError> {
        if transaction.event() != Some(PROGRESS) {
            return Ok(None);
        }
        let partition = transaction.partition();
        let id = transaction.id();
        let data = transaction.loaded_bytes().ok_or_else(|| "its data is not loaded".to_owned());
        let (Progress { member, steps }, notes) = data
            .and_then(format::decode::<Progress, Vec<Note>>)
            .map_err(|reason| WorkerError::Unreadable { partition, id, reason })?;
        let notes = notes.into_iter().map(BookkeepingEntry::of_note);
        Ok(Some(Self {
            worker: transaction.label("worker").unwrap_or_default().to_owned(),
            process: member.map(|member| member.0),
            entries: steps.into_iter().map(BookkeepingEntry::of_step).chain(notes).collect(),
        }))
    }
}

impl BookkeepingEntry {
    /// Returns the job that the entry is about, if it is about exactly one.
    pub fn job(&self) -> Option<TransactionId> {
        match self {
            Self::Started { job, .. }
            | Self::Released { job }
            | Self::Done { job }
            | Self::Failed { job, .. }
            | Self::Retried { job }
            | Self::Discarded { job }
            | Self::Diverted { job, .. } => Some(*job),
            Self::Delivered { .. } | Self::Other(_) => None,
        }
    }

    fn of_step(step: Step) -> Self {
        let other = |text: &str| Self::Other(text.to_owned());
        match step {
            Step::Done(job) => Self::Done { job },
            Step::Failed { job, retry_after, error } => {
                Self::Failed { job, retry_after, error: reason::shown(&error).to_owned() }
            }
            Step::Retry(job) => Self::Retried { job },
            Step::Discard(job) => Self::Discarded { job },
            Step::Delivered { to, last } => Self::Delivered { to, last },
            Step::Divert { message, to, .. } => Self::Diverted { job: message, to },
            Step::ExactKeys => other("the keys of later events are read exactly"),
            Step::Join => other("the process joined"),
            Step::Leave => other("the process left"),
            Step::RollCall => other("all processes were asked for a heartbeat"),
            Step::Evict { member, .. } => {
                Self::Other(format!("process {:016x} was reported as silent", member.0))
            }
            Step::HandOver(slots) => {
                Self::Other(format!("the process handed over {} of its slots", slots.count_ones()))
            }
            Step::Checkpoint(_) => other("a checkpoint was published"),
            Step::Define(Definition { selection, version }) => Self::Other(format!(
                "version {version} was defined with the events {:?} and {}",
                selection.events,
                selection.key.map_or("no key".to_owned(), |key| format!("the key {key:?}"))
            )),
            Step::Prioritize(Priority::Draining) => other("the process stopped taking jobs"),
            Step::Prioritize(Priority::Outdated) => other("the process gave way to others"),
            Step::Prioritize(Priority::Current) => other("the process resumed taking jobs"),
        }
    }

    fn of_note(note: Note) -> Self {
        match note {
            Note::Started(job, watch) => Self::Started { job, is_isolated: watch == Watch::Alone },
            Note::Released(job) => Self::Released { job },
            Note::Suspected(job) => Self::Other(format!("job {job} will run in isolation")),
        }
    }
}

impl fmt::Display for Bookkeeping {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Some((first, rest)) = self.entries.split_first() else { return write!(f, "heartbeat") };
        write!(f, "{first}")?;
        rest.iter().try_for_each(|entry| write!(f, "; {entry}"))
    }
}

impl fmt::Display for BookkeepingEntry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Started { job, is_isolated: false } => write!(f, "job {job} is running"),
            Self::Started { job, .. } => write!(f, "job {job} is running in isolation"),
            Self::Released { job } => write!(f, "job {job} was released, and will run again"),
            Self::Done { job } => write!(f, "job {job} is done"),
            Self::Failed { job, retry_after: Some(wait), error } => {
                write!(f, "job {job} failed, and is retried after {wait:.1?}: {error}")
            }
            Self::Failed { job, error, .. } => write!(f, "job {job} is parked: {error}"),
            Self::Retried { job } => write!(f, "an operator retried job {job}"),
            Self::Discarded { job } => write!(f, "an operator discarded job {job}"),
            Self::Delivered { to, last } => {
                write!(f, "the messages up to {last} left the outbox for partition {}", to.0)
            }
            Self::Diverted { job, to } => {
                write!(f, "message {job} to partition {} is delayed", to.0)
            }
            Self::Other(text) => f.write_str(text),
        }
    }
}
