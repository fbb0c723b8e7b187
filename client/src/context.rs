//! Contexts, which applications submit: a context computes a transaction, as often as it takes.

use std::future::Future;
use std::time::Duration;

use bytes::Bytes;
use thiserror::Error;
use waltz_core::client::{CallLimits, Conflict, Draft, InDoubt};
use waltz_core::id::{Mark, PartitionId};
use waltz_core::locks::{LockId, LockKind};
use waltz_core::query::Query;
use waltz_core::record::ReservedLabel;

use crate::error::{CallbackError, SubmitError};
use crate::serializer::Serializer;

/// One thing to be done to the application's state.
///
/// The client executes it, appends what it built, and executes it again whenever the append met
/// a conflict or was lost, until it is committed. A context whose locks another one of the same client
/// is changing waits for that one before it is executed again. Of `on_completion(true)`, `on_completion(false)`,
/// `on_exception` and `on_in_doubt` exactly one is called, once. A panic in `execute` fails the
/// context; one in a callback is logged and changes nothing.
pub trait TransactionContext: Send + 'static {
    /// Where the transaction belongs, of so many partitions.
    fn partition(&self, partitions: u32) -> PartitionId;

    /// Computes the transaction from the application's state. `false`: there is nothing to
    /// append, and the context ends as ignored.
    ///
    /// # Errors
    /// The context ends as failed.
    fn execute(
        &mut self,
        builder: &mut TransactionBuilder,
    ) -> impl Future<Output = Result<bool, CallbackError>> + Send;

    /// The transaction is in the log and not yet applied (`true`), or was ignored (`false`).
    fn on_completion(&mut self, committed: bool) {
        let _ = committed;
    }

    /// The transaction was applied.
    fn on_application(&mut self) {}

    /// The context failed, or was withdrawn before its transaction was sent: nothing of it is in
    /// the log, or ever will be.
    fn on_exception(&mut self, error: &SubmitError) {
        let _ = error;
    }

    /// A lock stood against the transaction; it will be executed again once the client has
    /// applied what changed the lock.
    fn on_lock_failure(&mut self, conflict: &Conflict) {
        let _ = conflict;
    }

    /// The application gave up while it was not known whether the transaction is in the log.
    fn on_in_doubt(&mut self, in_doubt: &InDoubt) {
        let _ = in_doubt;
    }
}

/// How long and how often a context may try. By default, for ever.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Default)]
pub struct SubmitOptions {
    pub(crate) patience: CallLimits,
    pub(crate) timeout_covers_apply: bool,
    pub(crate) order_key: Option<u64>,
}

impl SubmitOptions {
    /// Gives up after this long, even while the context executes. The execution is not interrupted, but its result is
    /// discarded, and [`TransactionContext::on_exception`] is called when it has returned.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.patience.timeout = Some(timeout);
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

    /// Executes a context at most so many times again.
    #[must_use]
    pub fn retries(mut self, retries: u32) -> Self {
        self.patience.retries = Some(retries);
        self
    }

    /// Appends the context after all contexts that were submitted earlier to its partition with the same key. They
    /// still execute concurrently, and a finished one that waits counts towards
    /// [`ClientConfig::max_executing`](crate::ClientConfig::max_executing). Contexts with another key, or none, do not
    /// wait for them.
    ///
    /// A context loses its place when it has to be executed again, or its partition gets another server.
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

/// Takes what a context computes.
#[derive(Debug)]
pub struct TransactionBuilder {
    partition: PartitionId,
    high_water_mark: Mark,
    computed_at: Option<Mark>,
    has_empty_condition: bool,
    reserved_label: Option<ReservedLabel>,
    draft: Draft,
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
            draft,
        }
    }

    /// The partition that the transaction is for.
    pub fn partition(&self) -> PartitionId {
        self.partition
    }

    /// What the client had applied before the context was executed; the transaction's locks are
    /// checked against it, unless [`Self::computed_at`] names another mark.
    pub fn high_water_mark(&self) -> Mark {
        self.high_water_mark
    }

    /// Names the mark of a state that the context has read: the one that was stored together with it, read
    /// in the same snapshot. The transaction's locks are checked against that, so that a decision is never
    /// made on one state and judged by the mark of another. Of several marks, and
    /// [`Self::high_water_mark`], the oldest counts.
    ///
    /// The state may be older than [`Self::high_water_mark`], as that of a replica which lags behind. If the
    /// database that the client itself applies to is older, it went back: fail with
    /// [`DatabaseWentBack`](crate::DatabaseWentBack).
    pub fn computed_at(&mut self, mark: Mark) -> &mut Self {
        self.computed_at = self.computed_at.into_iter().chain([mark]).min();
        self
    }

    /// Sets the application's 32 bits.
    pub fn header(&mut self, header: u32) -> &mut Self {
        self.draft.header = header;
        self
    }

    /// Names what the transaction says, such as `deposited`. Readers see it before they load the data, so
    /// that they can pass over what is not theirs. An empty name is none.
    pub fn event(&mut self, name: impl Into<String>) -> &mut Self {
        self.draft.labels.set_event(name);
        self
    }

    /// Sets a text beside the data, such as the `traceparent` of a trace. Readers see it before they load
    /// the data, too. A reserved name, such as the empty one, fails the context with [`ReservedLabel`].
    pub fn label(&mut self, name: impl Into<String>, text: impl Into<String>) -> &mut Self {
        self.reserved_label = self.reserved_label.or(self.draft.labels.set(name, text).err());
        self
    }

    /// Depends on this lock, changes it, or both.
    pub fn lock(&mut self, kind: LockKind, lock: impl Into<LockId>) -> &mut Self {
        self.draft.locks.push((kind, lock.into()));
        self
    }

    /// Conflicts with every change of this lock since the high-water mark, and changes it.
    pub fn write_lock(&mut self, lock: impl Into<LockId>) -> &mut Self {
        self.lock(LockKind::Write, lock)
    }

    /// Conflicts with every change of this lock since the high-water mark.
    pub fn read_lock(&mut self, lock: impl Into<LockId>) -> &mut Self {
        self.lock(LockKind::Read, lock)
    }

    /// Changes this lock without conflicting with other changes.
    pub fn append_lock(&mut self, lock: impl Into<LockId>) -> &mut Self {
        self.lock(LockKind::Append, lock)
    }

    /// Conflicts with every transaction since the high-water mark that matches a query. A read lock is the
    /// simplest such condition. A query without alternatives fails the context with [`EmptyCondition`].
    pub fn unless(&mut self, query: &Query) -> &mut Self {
        self.has_empty_condition |= EmptyCondition::check(query).is_err();
        self.draft.labels.add_condition(query);
        self
    }

    /// Sets the data to a serialized value.
    ///
    /// # Errors
    /// What the serializer fails with.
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

/// Executes a context once, on what was applied up to a mark: what is to be appended, if anything, and the
/// mark of what the context has read, if it names one.
pub(crate) async fn compute<C: TransactionContext>(
    context: &mut C,
    partition: PartitionId,
    at: Mark,
) -> Result<Option<(Draft, Option<Mark>)>, CallbackError> {
    let mut builder = TransactionBuilder::new(partition, at);
    let wanted = context.execute(&mut builder).await?;
    if wanted && builder.has_empty_condition {
        return Err(EmptyCondition.into());
    }
    if wanted && let Some(reserved) = builder.reserved_label {
        return Err(reserved.into());
    }
    Ok(wanted.then_some((builder.draft, builder.computed_at)))
}

/// One record to append, once.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct AppendRequest {
    pub(crate) draft: Draft,
    pub(crate) at: Option<Mark>,
    pub(crate) patience: CallLimits,
    /// The first label that could not be set. A request with one is refused.
    pub(crate) reserved_label: Option<ReservedLabel>,
}

impl AppendRequest {
    /// A record with this data.
    pub fn new(data: impl Into<Bytes>) -> Self {
        let draft = Draft { data: data.into(), ..Draft::default() };
        Self { draft, ..Self::default() }
    }

    /// Sets the application's 32 bits.
    #[must_use]
    pub fn header(mut self, header: u32) -> Self {
        self.draft.header = header;
        self
    }

    /// Names what the record says, as [`TransactionBuilder::event`] does.
    #[must_use]
    pub fn event(mut self, name: impl Into<String>) -> Self {
        self.draft.labels.set_event(name);
        self
    }

    /// Sets a text beside the data, as [`TransactionBuilder::label`] does. A request with a
    /// [reserved name](ReservedLabel) is refused when it is appended.
    #[must_use]
    pub fn label(mut self, name: impl Into<String>, text: impl Into<String>) -> Self {
        self.reserved_label = self.reserved_label.or(self.draft.labels.set(name, text).err());
        self
    }

    /// Checks a lock, changes it, or both.
    #[must_use]
    pub fn lock(mut self, kind: LockKind, lock: impl Into<LockId>) -> Self {
        self.draft.locks.push((kind, lock.into()));
        self
    }

    /// Checks and changes a lock.
    #[must_use]
    pub fn write_lock(self, lock: impl Into<LockId>) -> Self {
        self.lock(LockKind::Write, lock)
    }

    /// Checks a lock.
    #[must_use]
    pub fn read_lock(self, lock: impl Into<LockId>) -> Self {
        self.lock(LockKind::Read, lock)
    }

    /// Changes a lock.
    #[must_use]
    pub fn append_lock(self, lock: impl Into<LockId>) -> Self {
        self.lock(LockKind::Append, lock)
    }

    /// The mark the record was computed at. Without it, what the client has applied when the
    /// append is called.
    #[must_use]
    pub fn at(mut self, mark: Mark) -> Self {
        self.at = Some(mark);
        self
    }

    /// Sends the record again, at most so many times, when it got lost because its server changed: before
    /// all that this client has not sent yet. Its locks are checked against the same mark. By default
    /// it is a single try.
    #[must_use]
    pub fn retries(mut self, retries: u32) -> Self {
        self.patience.retries = Some(retries);
        self
    }

    /// Gives up after this long.
    #[must_use]
    pub fn timeout(mut self, timeout: Duration) -> Self {
        self.patience.timeout = Some(timeout);
        self
    }
}
