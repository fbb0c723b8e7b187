//! `WorkerOptions`: which transactions are a worker's jobs, and how failures are handled.

use std::time::{Duration, SystemTime};

use waltz_protocol::query::Query;
use waltz_workers::queue::definitions::{Definition, Selection};
use waltz_workers::queue::format::is_reserved;
use waltz_workers::{Config, Policy, YEAR};

use super::WorkerError;
use super::budget::MemoryBudget;
use super::subscription::Subscription;
use crate::connection::client::Client;
use crate::values::envelope::is_valid_name;

/// The first event that a new worker handles. An existing worker continues where it was. Timers and messages are never
/// skipped, nor are the events of partitions that are added later.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum WorkerStart {
    /// The oldest event that the log or its archive has.
    Beginning,
    /// The first event after the worker is created.
    End,
    /// The first event that was committed at or after this time, which must not be in the future.
    Time(SystemTime),
}

/// The settings of a [`Worker`](super::Worker). The log records its definition: the events, the types of change, the key
/// and the [version](Self::version).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct WorkerOptions {
    pub(super) name: String,
    pub(super) definition: Definition,
    pub(super) start: Option<WorkerStart>,
    pub(super) policy: Policy,
    pub(super) memory: Option<MemoryBudget>,
    pub(super) lease: Duration,
    pub(super) window: usize,
    pub(super) report_every: Duration,
    /// Whether the worker is created anew if it was removed and its checkpoint was trimmed. A schedule loses nothing then.
    pub(super) restarts_after_removal: bool,
    pub(super) has_remote_handlers: bool,
    /// More than one is invalid.
    pub(super) subscriptions: Vec<Subscription>,
    pub(super) reads_rows: bool,
}

impl WorkerOptions {
    /// A worker that handles only its timers and messages. The name has up to 48 letters, digits, `-`, `_` and `.`.
    pub fn new(name: impl Into<String>) -> Self {
        Self {
            name: name.into(),
            definition: Definition::default(),
            start: None,
            policy: Policy {
                attempts: 10,
                backoff: Duration::from_secs(1),
                max_backoff: Duration::from_secs(300),
                timeout: Duration::from_secs(30),
                hands_out_exhausted: false,
            },
            memory: None,
            lease: Duration::from_secs(3),
            window: 1 << 13,
            report_every: Duration::from_secs(5),
            restarts_after_removal: false,
            has_remote_handlers: false,
            subscriptions: Vec::new(),
            reads_rows: true,
        }
    }

    /// Makes every transaction with this event name a job. An event that is added to an existing worker makes jobs
    /// only from then on, so it needs a higher [version](Self::version) if the log already has that event.
    /// [Imported](crate::import) events are jobs only if their import asks for that.
    #[must_use]
    pub fn event(mut self, name: impl Into<String>) -> Self {
        let name = name.into();
        if let Err(index) = self.definition.selection.events.binary_search(&name) {
            self.definition.selection.events.insert(index, name);
        }
        self
    }

    /// Runs the jobs of a partition in order if they have the same value in the label, tag or JSON field of this
    /// name, which may be nested as in `customer.id`. Jobs without the value share one key, and a job whose value can't
    /// be read is parked. By default jobs are not ordered.
    ///
    /// With `key.0`, a job is ordered by every entity that its transaction changes. The key of an erasure is the person's id, and a new worker
    /// that handles erasures and other events needs a key.
    #[must_use]
    pub fn key(mut self, name: impl Into<String>) -> Self {
        self.definition.selection.key = Some(name.into());
        self
    }

    /// Sets the version of the definition; 0 by default. Raise it to remove events or types of change, or to change the
    /// key. A process with an earlier definition changes nothing, and gets jobs only while no newer process runs.
    #[must_use]
    pub fn version(mut self, version: u32) -> Self {
        self.definition.version = version;
        self
    }

    /// Sets where a new worker begins. It is required if the log already has events of the worker, because a renamed
    /// worker would otherwise run them again. An existing worker ignores it.
    #[must_use]
    pub fn start(self, start: WorkerStart) -> Self {
        Self { start: Some(start), ..self }
    }

    /// Parks a job after this many failed attempts; 10 by default. If the worker has several processes, the last two
    /// attempts run in different ones.
    #[must_use]
    pub fn attempts(self, attempts: u32) -> Self {
        Self { policy: Policy { attempts, ..self.policy }, ..self }
    }

    /// Hands a job whose attempts are used up out again, in place of parking it. Its
    /// [`Job::exhaustion`](super::Job::exhaustion) is then set, and the caller must end it without running the handler.
    /// [`Worker::run_with`](super::Worker::run_with) needs no such option.
    #[must_use]
    pub fn hand_out_exhausted(self) -> Self {
        Self { policy: Policy { hands_out_exhausted: true, ..self.policy }, ..self }
    }

    /// Declares that the handlers and final decisions don't read the client's database. Jobs then don't wait for it, and
    /// go on while it is stalled or down. A client with trials still tries each result in its database.
    #[must_use]
    pub fn reads_no_rows(self) -> Self {
        Self { reads_rows: false, ..self }
    }

    /// Sets the wait before the first retry; 1 s by default. It doubles with each failure.
    #[must_use]
    pub fn backoff(self, backoff: Duration) -> Self {
        Self { policy: Policy { backoff, ..self.policy }, ..self }
    }

    /// Limits the doubling of the backoff; 5 minutes by default.
    #[must_use]
    pub fn max_backoff(self, max_backoff: Duration) -> Self {
        Self { policy: Policy { max_backoff, ..self.policy }, ..self }
    }

    /// Fails an attempt that takes longer, and refuses its result; 30 s by default.
    #[must_use]
    pub fn timeout(self, timeout: Duration) -> Self {
        Self { policy: Policy { timeout, ..self.policy }, ..self }
    }

    /// Sets how long a silent process keeps its jobs; 3 s by default. All processes should use the same value.
    #[must_use]
    pub fn lease(self, lease: Duration) -> Self {
        Self { lease, ..self }
    }

    /// Keeps few jobs in memory and writes frequent checkpoints, for Waltz's own tests.
    #[doc(hidden)]
    #[must_use]
    pub fn tiny(self) -> Self {
        Self { window: 16, report_every: Duration::from_millis(200), ..self }
    }

    /// Shares a memory limit with other workers.
    #[doc(hidden)]
    #[must_use]
    pub fn memory(self, budget: MemoryBudget) -> Self {
        Self { memory: Some(budget), ..self }
    }

    /// Declares that the handlers run in other processes. No job can then kill this process, so none is isolated.
    #[doc(hidden)]
    #[must_use]
    pub fn remote_handlers(self) -> Self {
        Self { has_remote_handlers: true, ..self }
    }

    /// Whether both have the same name, events, key and version.
    #[doc(hidden)]
    pub fn has_definition_of(&self, other: &Self) -> bool {
        self.name == other.name && self.definition == other.definition
    }

    /// The settings of the machine of a process with this client.
    pub(super) fn config(&self, client: &Client) -> Config {
        Config {
            definition: self.definition.clone(),
            lease: self.lease,
            hold_interval: self.report_every,
            has_remote_handlers: self.has_remote_handlers,
            has_database: client.has_callbacks && self.reads_rows,
            planted: client.planted,
        }
    }

    /// Checks the options, as opening a worker does.
    #[doc(hidden)]
    pub fn check(&self) -> Result<(), WorkerError> {
        let Selection { events, key } = &self.definition.selection;
        let Policy { attempts, backoff, max_backoff, timeout, .. } = self.policy;
        let is_change = |event: &str| self.subscriptions.iter().any(|it| it.is_stored_as(event));
        if let Some(name) = self.subscriptions.iter().find_map(|it| it.unknown_name.as_ref()) {
            return Err(WorkerError::Invalid(format!(
                "worker {:?}: no change of its entities has the name {name:?}, so it would cause no job",
                self.name
            )));
        }
        let problem = if !is_valid_name(&self.name) {
            "a name has 1 to 48 letters, digits, `-`, `_` and `.`"
        } else if events
            .iter()
            .any(|event| event.is_empty() || is_reserved(event) && !is_change(event))
        {
            "an event name can't be empty or begin with `waltz-`, except `waltz-erased`"
        } else if events.iter().fold(Query::new(), Query::event).check().is_err() {
            "it has more events than a query can have"
        } else if self.subscriptions.len() > 1 {
            "it can subscribe to changes only once; use one worker for each type of entities"
        } else if key.as_deref() == Some("") {
            "the name of its key is empty"
        } else if attempts == 0 || timeout.is_zero() {
            "its attempts and its timeout must be above zero"
        } else if self.lease < Duration::from_millis(100) {
            "its lease must be at least 100 ms"
        } else if [backoff, max_backoff, timeout, self.lease].iter().any(|time| *time > YEAR) {
            "its backoff, timeout and lease can't exceed a year"
        } else {
            return Ok(());
        };
        Err(WorkerError::Invalid(format!("worker {:?}: {problem}", self.name)))
    }
}
