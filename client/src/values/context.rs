//! The types that build transactions: `TransactionContext`, which is executed again after each conflict, its builder
//! and options, and `AppendRequest` for a plain append.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use thiserror::Error;
use waltz_core_client::gate::Entrance;
use waltz_core_client::{CallLimits, Conflict, Draft, InDoubt};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::locks::{LockId, LockKind, Tag};
use waltz_protocol::query::Query;
use waltz_protocol::record::ReservedLabel;

use crate::values::envelope::CANCELLATION;
use crate::values::error::{AppendError, CallbackError, SubmitError};
use crate::values::final_checks::{Checking, FinalChecks};
use crate::values::gate::{self, Facts, Gate};
use crate::values::request_name::RequestName;
use crate::values::serializer::Serializer;
use crate::values::trial::Trial;

/// A command handler: code that computes a transaction from the application's current state.
///
/// The client executes the context and appends the result. After a conflict or a lost append it executes the context
/// again, until it commits. If another context of the same client is changing one of its locks, the next execution
/// waits for that context.
///
/// A context that declines or fails is executed once more if the client had not applied everything that was committed
/// before the submission. It is also executed again if it ran while a transaction failed to apply. Neither counts as a retry.
///
/// Exactly one of `on_completion(true)`, `on_completion(false)`, `on_exception` and `on_in_doubt` is called, once. A
/// panic in `execute` fails the context. A panic in an `on_` callback is logged and does not affect the outcome.
pub trait TransactionContext: Send + 'static {
    /// Chooses the transaction's partition, given the log's current number of partitions. That number can grow, and a key
    /// must stay in its partition, so hash keys over a constant or over [`Layouts`](crate::Layouts).
    fn partition(&self, partitions: u32) -> PartitionId;

    /// Computes the transaction from the application's state. Return `true` to append it, or `false` to decline, which
    /// gives [`Outcome::Ignored`](crate::Outcome::Ignored).
    ///
    /// # Errors
    /// The error of the last execution fails the submission, except for [`DatabaseWentBack`](crate::errors::DatabaseWentBack) and
    /// [`StaleSnapshot`](crate::errors::StaleSnapshot).
    fn execute(
        &mut self,
        builder: &mut TransactionBuilder,
    ) -> impl Future<Output = Result<bool, CallbackError>> + Send;

    /// Called with `true` when the transaction is committed, before it is applied, or with `false` if the context
    /// declined.
    fn on_completion(&mut self, committed: bool) {
        let _ = committed;
    }

    /// Called after the transaction has been applied.
    fn on_application(&mut self) {}

    /// Called if the context failed, or was cancelled before its transaction was sent. The transaction is not in the
    /// log and never will be.
    fn on_exception(&mut self, error: &SubmitError) {
        let _ = error;
    }

    /// Called after a conflict. If retries remain, the context is executed again once the client has applied the
    /// conflicting transaction.
    fn on_lock_failure(&mut self, conflict: &Conflict) {
        let _ = conflict;
    }

    /// Called if the submission was given up after its transaction was sent, so that it may have committed.
    fn on_in_doubt(&mut self, in_doubt: &InDoubt) {
        let _ = in_doubt;
    }
}

/// Options for a submitted context. By default there is no timeout and no retry limit.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SubmitOptions {
    pub(crate) limits: CallLimits,
    pub(crate) timeout_covers_apply: bool,
    pub(crate) order_key: Option<u64>,
    pub(crate) is_internal: bool,
}

impl SubmitOptions {
    /// The options of the client's own contexts, such as a job's result. The Locks check does not execute those again.
    #[cfg(feature = "workers")]
    pub(crate) fn internal() -> Self {
        Self { is_internal: true, ..Self::default() }
    }

    /// Gives up after this long, even while the context is in `execute` or `on_lock_failure`. That call is not
    /// interrupted, but its result is discarded, and [`TransactionContext::on_exception`] is called when it has returned.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.limits.timeout = Some(timeout);
        self
    }

    /// Ends the submission at its [timeout](Self::timeout) also if its transaction is committed and still being
    /// applied. The outcome is then [`Committed`](crate::Outcome::Committed), and
    /// [`Client::is_applied`](crate::Client::is_applied) is false. Without this, a committed submission waits until
    /// the callbacks return.
    #[must_use]
    pub fn timeout_covers_apply(mut self) -> Self {
        self.timeout_covers_apply = true;
        self
    }

    /// Limits how many times the context is executed again after its first execution.
    #[must_use]
    pub fn retries(mut self, retries: u32) -> Self {
        self.limits.retries = Some(retries);
        self
    }

    /// Appends the context after all contexts that were submitted earlier to its partition with the same key. They
    /// still execute concurrently, and a finished one that waits counts towards
    /// [`ClientConfig::max_executing`](crate::ClientConfig::max_executing). Contexts with another key, or none, do not
    /// wait for them.
    ///
    /// A context loses its place only when it is executed again: after a conflict, after it was lost in a failover, or
    /// after it waited for a lock that another context of this client was changing.
    #[must_use]
    pub fn order_key(mut self, key: u64) -> Self {
        self.order_key = Some(key);
        self
    }
}

/// A query without alternatives was given as a condition. It matches nothing, so it would protect nothing.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
#[error(
    "the condition `unless` is empty and would protect nothing: name an event or a lock, or leave it out"
)]
pub struct EmptyCondition;

impl EmptyCondition {
    /// Checks that a query can serve as a condition.
    ///
    /// # Errors
    /// When it has no alternatives.
    pub fn check(query: &Query) -> Result<(), Self> {
        if query.alternatives().is_empty() { Err(Self) } else { Ok(()) }
    }
}

/// Collects the data, locks and labels of the transaction that a context computes.
#[derive(Debug)]
pub struct TransactionBuilder {
    partition: PartitionId,
    high_water_mark: Mark,
    computed_at: Option<Mark>,
    has_empty_condition: bool,
    reserved_label: Option<ReservedLabel>,
    /// The draft stores its conditions only as hashes, which can't be searched for.
    unless: Option<Query>,
    pub(crate) names: Vec<RequestName>,
    pub(crate) checks: FinalChecks,
    pub(crate) time_left: Option<Duration>,
    pub(crate) trial: Option<Trial>,
    pub(crate) is_submitted: bool,
    /// Set if this is the application's own decision.
    pub(crate) gate: Option<Gate>,
    pub(crate) has_read_database: bool,
    pub(crate) draft: Draft,
}

/// What a [`TransactionBuilder`] has collected, without its request names.
pub(crate) struct Built {
    pub(crate) draft: Draft,
    pub(crate) computed_at: Option<Mark>,
    pub(crate) unless: Option<Query>,
}

impl TransactionBuilder {
    pub(crate) fn new(partition: PartitionId, high_water_mark: Mark) -> Self {
        let draft = Draft::default();
        Self {
            partition,
            high_water_mark,
            computed_at: None,
            has_empty_condition: false,
            reserved_label: None,
            unless: None,
            names: Vec::new(),
            checks: FinalChecks::default(),
            time_left: None,
            trial: None,
            is_submitted: false,
            gate: None,
            has_read_database: false,
            draft,
        }
    }

    /// Returns an empty builder for the same execution, to pass to a closure, which drops it if it fails.
    pub(crate) fn for_closure(&mut self) -> Self {
        let checks = self.checks.share();
        let trial = self.trial.clone();
        Self {
            checks,
            trial,
            time_left: self.time_left,
            is_submitted: self.is_submitted,
            gate: self.gate.clone(),
            ..Self::new(self.partition, self.high_water_mark)
        }
    }

    /// Fails if a call was invalid.
    pub(crate) fn finish(self) -> Result<Built, CallbackError> {
        let Self { draft, computed_at, unless, .. } = self;
        match (self.has_empty_condition, self.reserved_label) {
            (true, _) => Err(EmptyCondition.into()),
            (_, Some(reserved)) => Err(reserved.into()),
            _ => Ok(Built { draft, computed_at, unless }),
        }
    }

    /// The partition that the transaction is for.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// Returns the client's high-water mark from before this execution. The transaction's locks are checked against it,
    /// unless [`Self::computed_at`] sets an older mark.
    pub fn high_water_mark(&self) -> Mark {
        self.high_water_mark
    }

    /// How much of the submission's timeout was left when this execution began.
    pub fn time_left(&self) -> Option<Duration> {
        self.time_left
    }

    /// The trial that this execution runs in, for database integrations.
    #[doc(hidden)]
    pub fn trial(&self) -> Option<&Trial> {
        self.trial.as_ref()
    }

    /// Whether a client runs this execution, and not a test helper.
    #[doc(hidden)]
    pub fn is_submitted(&self) -> bool {
        self.is_submitted
    }

    /// Notes that the decision has read the client's database, so that it has to name a lock. For database integrations.
    #[doc(hidden)]
    pub fn note_database_read(&mut self) {
        self.has_read_database = true;
    }

    /// Declares the mark of the state that the context has read. Read the mark and the state in the same database
    /// snapshot. Locks are then checked against this mark, which detects a decision on stale state. The oldest of all
    /// declared marks and [`Self::high_water_mark`] is used.
    ///
    /// The state may be older than [`Self::high_water_mark`], for example on a lagging read replica. But if the
    /// database that this client applies to is older, it has lost transactions. The context should then return
    /// [`DatabaseWentBack`](crate::errors::DatabaseWentBack) from [`TransactionContext::execute`].
    pub fn computed_at(&mut self, mark: Mark) -> &mut Self {
        self.computed_at = self.computed_at.into_iter().chain([mark]).min();
        self
    }

    /// Adds a check that the client awaits after this execution, whether the context builds a transaction, declines or
    /// fails. The check gets the context's error, if there is one. All checks run, in order, and the first error of a
    /// check replaces the context's outcome. A database integration returns [`StaleSnapshot`](crate::errors::StaleSnapshot)
    /// here if the context's reads can't be trusted.
    ///
    /// A decision on entities reads no database, and fails if it adds a check.
    pub fn check_afterwards(
        &mut self,
        check: impl FnOnce(Option<&CallbackError>) -> Checking + Send + 'static,
    ) -> &mut Self {
        self.checks.add(Box::new(check));
        self
    }

    /// Drops this execution's future if `interruption` ends first, and fails the execution with its error. A database
    /// integration uses this to end a query on a connection that has died silently.
    pub fn interrupt_when(
        &mut self,
        interruption: impl Future<Output = CallbackError> + Send + 'static,
    ) -> &mut Self {
        self.checks.add_interruption(Box::pin(interruption));
        self
    }

    /// Sets the header: 32 bits for the application's own use.
    pub fn header(&mut self, header: u32) -> &mut Self {
        self.draft.header = header;
        self
    }

    /// Sets the event name, such as `deposited`. Readers can filter by it without fetching the data. An empty name
    /// means no event.
    pub fn event(&mut self, name: impl Into<String>) -> &mut Self {
        self.draft.labels.set_event(name);
        self
    }

    /// Sets a label: a named string, such as the `traceparent` of a trace. Readers see labels without fetching the
    /// data. A reserved name, such as the empty one, fails the context with [`ReservedLabel`].
    pub fn label(&mut self, name: impl Into<String>, text: impl Into<String>) -> &mut Self {
        self.reserved_label = self.reserved_label.or(self.draft.labels.set(name, text).err());
        self
    }

    /// Adds a lock of the given kind.
    pub fn lock(&mut self, kind: LockKind, lock: impl Into<LockId>) -> &mut Self {
        self.draft.add_lock(kind, lock);
        self
    }

    /// Adds a lock of the given kind, and stores its text for readers.
    pub fn tag(&mut self, kind: LockKind, tag: &Tag) -> &mut Self {
        self.draft.add_tag(kind, tag);
        self
    }

    /// Ends this transaction and starts another one, which later calls describe. All of them are appended as one
    /// [atomic group](AppendRequest::followed_by).
    pub fn next_transaction(&mut self) -> &mut Self {
        self.draft.extend_group(Draft::default());
        self
    }

    /// Ends this transaction and adds a prepared one, such as a timer, to its [atomic group](AppendRequest::followed_by).
    /// Later calls change the added transaction. The request's timeout and retries are ignored.
    pub fn followed_by(&mut self, next: AppendRequest) -> &mut Self {
        self.draft.extend_group(next.draft);
        self.computed_at = self.computed_at.into_iter().chain(next.at).min();
        self.reserved_label = self.reserved_label.or(next.reserved_label);
        self
    }

    /// Adds a write lock: the transaction conflicts if the lock was changed after the high-water mark, and changes the
    /// lock when it commits.
    pub fn write_lock(&mut self, lock: impl Into<LockId>) -> &mut Self {
        self.lock(LockKind::Write, lock)
    }

    /// Adds a read lock: the transaction conflicts if the lock was changed after the high-water mark, but does not
    /// change it.
    pub fn read_lock(&mut self, lock: impl Into<LockId>) -> &mut Self {
        self.lock(LockKind::Read, lock)
    }

    /// Adds an append lock: the transaction changes the lock without checking it for conflicts.
    pub fn append_lock(&mut self, lock: impl Into<LockId>) -> &mut Self {
        self.lock(LockKind::Append, lock)
    }

    /// Adds a condition: the transaction conflicts if any transaction after the high-water mark matches `query`. A read
    /// lock is the simplest such condition. A query without alternatives fails the context with [`EmptyCondition`].
    pub fn unless(&mut self, query: &Query) -> &mut Self {
        self.has_empty_condition |= EmptyCondition::check(query).is_err();
        self.draft.labels.add_condition(query);
        self.unless = self.unless.take().into_iter().chain([query.clone()]).reduce(Query::or);
        self
    }

    /// Names the request, so that it is committed at most once, whichever clients repeat it.
    ///
    /// After the execution, the client searches the log for the name. If it is there, the execution is discarded even
    /// if it has declined, and the caller gets an error with the earlier transaction: see [`SubmitError::repeated`].
    /// So call this first, before any reason to decline. A decision that appends nothing does not use up its name.
    pub fn once(&mut self, name: RequestName) -> &mut Self {
        self.names.push(name);
        self
    }

    /// Sets the data to a serialized value.
    ///
    /// # Errors
    /// When the serializer fails.
    pub fn data<T, S: Serializer<T>>(
        &mut self,
        serializer: &S,
        value: &T,
    ) -> Result<&mut Self, CallbackError> {
        self.draft.data = serializer.serialize(value)?;
        Ok(self)
    }

    /// Sets the data to bytes.
    pub fn data_bytes(&mut self, data: impl Into<Bytes>) -> &mut Self {
        self.draft.data = data.into();
        self
    }
}

/// Executes a context once. Returns what is to be appended, if anything, and the
/// request names that the caller has to search the log for.
pub(crate) async fn compute<C: TransactionContext>(
    context: &mut C,
    mut builder: TransactionBuilder,
) -> (Result<Option<Built>, CallbackError>, Vec<RequestName>) {
    let wanted =
        builder.checks.share().supervise(std::pin::pin!(context.execute(&mut builder))).await;
    let mut wanted = builder.checks.run(wanted).await;
    if let (Ok(true), Some(gate)) = (&wanted, &builder.gate) {
        let facts =
            Facts { has_read: builder.has_read_database, is_named: !builder.names.is_empty() };
        let checked = gate.check(Entrance::Decision, &builder.draft, facts);
        wanted = checked.map(|()| true).map_err(gate::into_error);
    }
    let names = std::mem::take(&mut builder.names);
    names.iter().for_each(|name| _ = builder.write_lock(name.lock));
    (wanted.and_then(|wanted| wanted.then(|| builder.finish()).transpose()), names)
}

/// A record for [`Client::append`](crate::Client::append). Unlike a context, it is not recomputed after a conflict.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AppendRequest {
    pub(crate) draft: Draft,
    pub(crate) at: Option<Mark>,
    pub(crate) limits: CallLimits,
    /// The first label that could not be set. A request with one is refused.
    pub(crate) reserved_label: Option<ReservedLabel>,
    /// Whether the caller handles an inexact conflict itself.
    pub(crate) accepts_inexact: bool,
    pub(crate) entrance: Entrance,
    /// Whether one of its locks is a request name.
    pub(crate) is_named: bool,
}

impl AppendRequest {
    /// Creates a request with this data and no locks.
    pub fn new(data: impl Into<Bytes>) -> Self {
        let draft = Draft { data: data.into(), ..Draft::default() };
        Self { draft, ..Self::default() }
    }

    /// Sets the header: 32 bits for the application's own use.
    #[must_use]
    pub fn header(mut self, header: u32) -> Self {
        self.draft.header = header;
        self
    }

    /// Sets the event name; see [`TransactionBuilder::event`].
    #[must_use]
    pub fn event(mut self, name: impl Into<String>) -> Self {
        self.draft.labels.set_event(name);
        self
    }

    /// Sets a label, as [`TransactionBuilder::label`] does. A request with a [reserved name](ReservedLabel) is refused
    /// when it is appended.
    #[must_use]
    pub fn label(mut self, name: impl Into<String>, text: impl Into<String>) -> Self {
        self.reserved_label = self.reserved_label.or(self.draft.labels.set(name, text).err());
        self
    }

    /// Adds a lock of the given kind.
    #[must_use]
    pub fn lock(mut self, kind: LockKind, lock: impl Into<LockId>) -> Self {
        self.draft.add_lock(kind, lock);
        self
    }

    /// Adds a lock of the given kind, and stores its text for readers.
    #[must_use]
    pub fn tag(mut self, kind: LockKind, tag: &Tag) -> Self {
        self.draft.add_tag(kind, tag);
        self
    }

    /// Combines both requests into an atomic group: their transactions get consecutive ids and one commit time, and
    /// either all of them are committed or none. The append returns the id of the last one.
    ///
    /// The locks of all members are checked against the oldest mark that was [set](Self::at), and members don't conflict
    /// with each other. The whole group must fit the limit of one record. Later calls such as [`Self::event`] change its
    /// last member.
    ///
    /// ```
    /// use waltz_client::AppendRequest;
    ///
    /// let order = AppendRequest::new("17").event("placed").followed_by(AppendRequest::new("17").event("paid"));
    /// # let _ = order;
    /// ```
    #[must_use]
    pub fn followed_by(mut self, next: Self) -> Self {
        self.draft.extend_group(next.draft);
        self.at = self.at.into_iter().chain(next.at).min();
        self.limits.timeout = next.limits.timeout.or(self.limits.timeout);
        self.limits.retries = next.limits.retries.or(self.limits.retries);
        self.reserved_label = self.reserved_label.or(next.reserved_label);
        self
    }

    /// Adds a write lock, which is checked for conflicts and changed; see [`TransactionBuilder::write_lock`].
    #[must_use]
    pub fn write_lock(self, lock: impl Into<LockId>) -> Self {
        self.lock(LockKind::Write, lock)
    }

    /// Adds a read lock, which is checked for conflicts but not changed.
    #[must_use]
    pub fn read_lock(self, lock: impl Into<LockId>) -> Self {
        self.lock(LockKind::Read, lock)
    }

    /// Adds an append lock: the transaction changes the lock without checking it for conflicts.
    #[must_use]
    pub fn append_lock(self, lock: impl Into<LockId>) -> Self {
        self.lock(LockKind::Append, lock)
    }

    /// Sets the mark of the state from which the record was computed. Write and read locks are checked against it, so an
    /// append that has one of the application's is refused without a mark.
    ///
    /// The mark may be of any age. With [`Mark::NONE`], the append commits only if its locks were never changed.
    #[must_use]
    pub fn at(mut self, mark: Mark) -> Self {
        self.at = Some(mark);
        self
    }

    /// Resends the record up to `retries` times if it is lost because the partition's server changed. It is resent
    /// ahead of this client's unsent records, and its locks are checked against the same mark. The default is no retry.
    #[must_use]
    pub fn retries(mut self, retries: u32) -> Self {
        self.limits.retries = Some(retries);
        self
    }

    /// Has an inexact conflict returned, instead of searching the log while later appends wait.
    #[cfg(feature = "json")]
    pub(crate) fn accepting_inexact(self) -> Self {
        Self { accepts_inexact: true, ..self }
    }

    /// Declares that the records have passed the gate before, as those of a backup have.
    #[doc(hidden)]
    #[must_use]
    pub fn forwarded(self) -> Self {
        Self { entrance: Entrance::Forwarded, ..self }
    }

    /// Fails if the request can't be appended on its own.
    pub(crate) fn check(&self) -> Result<(), AppendError> {
        if let Some(reserved) = self.reserved_label {
            return Err(AppendError::invalid(reserved));
        }
        // The cancellation of a timer has one write lock, which only orders it with that timer's job.
        let is_cancellation = |member: &&Draft| member.labels.event() == Some(CANCELLATION);
        let own_locks = || self.draft.members().filter(is_cancellation).count();
        let needs_mark = || self.draft.checked_locks().count() > own_locks();
        if self.at.is_none() && self.draft.checks_locks() && needs_mark() {
            return Err(AppendError::invalid(
                "a write or read lock requires `at`: set it to the mark of the state that you have read, or use \
                 `submit`, which knows that mark",
            ));
        }
        Ok(())
    }

    /// Gives up after this long. If the record was already sent, the append ends in doubt.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.limits.timeout = Some(timeout);
        self
    }
}
