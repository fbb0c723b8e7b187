//! `Marks`, which starts the operations on a marks table.

use std::collections::BTreeSet;
use std::num::{NonZeroU32, NonZeroUsize};
use std::time::Duration;

use waltz_core_client::gate::ApplyFault;
use waltz_core_client::read_model::SkippedChange;
use waltz_core_client::{DatabaseFact, Events, Fingerprint, LogFork, StoredFact};
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};

use crate::backend::Backend;
use crate::dialect::Dialect;
use crate::error::{Error, Stale};
use crate::generated_columns::GeneratedColumns;
use crate::guard::Guard;
use crate::instance::Instance;
use crate::operation::{Operation, Port};
use crate::options::Options;
use crate::owned::OwnedTables;
use crate::rows::{Comparison, Reading, Scope};
use crate::session::Session;
use crate::session::apply::Applied;
use crate::session::imports::{CONFIRMED, SkipError};
use crate::session::position::Position;
use crate::skip_transactions::SkipTransactions;
use crate::skipped::{Content, Selected, Selection};
use crate::trial::TrialOperation;

/// A marks table as one instance of a service uses it. Clones share their state.
#[derive(Debug, Clone)]
pub struct Marks {
    pub(crate) instance: Instance,
}

impl Marks {
    /// Describes a table. The database is not contacted.
    pub fn new(options: Options) -> Self {
        Self { instance: Instance::new(options) }
    }

    /// Declares that the driver can execute several statements of PostgreSQL in one round trip. The text of a
    /// [`Step::Execute`](crate::Step::Execute) may then contain several, and the reply describes the last one. Other
    /// dialects ignore this.
    #[must_use]
    pub fn joining_statements(mut self) -> Self {
        self.instance.joins_statements = self.options().dialect == Dialect::Postgres;
        self
    }

    /// Declares that the driver executes [`Backend::cleanup`] directly after each commit or rollback, and discards the
    /// connection if it can't. Without this, MySQL keeps the locks of a frozen instance.
    #[must_use]
    pub fn cleaning_up(mut self) -> Self {
        self.instance.cleans_up = true;
        self
    }

    /// Declares that the instance runs [trials](Self::trial). On PostgreSQL, those of all partitions take turns.
    #[must_use]
    pub fn with_trials(mut self) -> Self {
        self.instance.has_trials = true;
        self
    }

    /// Declares that no partition reads or writes a row that another one writes. On PostgreSQL, the trials and batches of
    /// an instance [with trials](Self::with_trials) then run in parallel, and use snapshot isolation.
    #[must_use]
    pub fn with_independent_partitions(mut self) -> Self {
        self.instance.has_independent_partitions = true;
        self
    }

    /// Names the imports whose rows the database has already, according to the application's settings.
    #[must_use]
    pub fn skipping_imports(mut self, ids: BTreeSet<String>) -> Self {
        self.instance.imports_to_skip = ids.into();
        self
    }

    /// Names the transactions that the application does not get, according to an operator. The driver has to describe its
    /// batches with [`Selection::with_contents`].
    #[must_use]
    pub fn skipping_transactions(mut self, transactions: SkipTransactions) -> Self {
        self.instance.transactions_to_skip = transactions.into();
        self
    }

    /// Declares the events that the application applies. [`Self::position`] records them in the database.
    #[must_use]
    pub fn declaring(mut self, events: Events) -> Self {
        self.instance.events = Some(events);
        self
    }

    /// Declares over how many partitions the application spreads its keys. [`Self::position`] records that in the
    /// database, and fails if the database has another number.
    #[must_use]
    pub fn spreading_keys(mut self, partitions: Option<NonZeroU32>) -> Self {
        self.instance.key_partitions = partitions;
        self
    }

    /// Names the columns, as `table.column`, and the sequences whose generated values don't fail a trial. Comparisons and
    /// the checks leave these columns out.
    #[must_use]
    pub fn generating(mut self, columns: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.instance.generated_columns = GeneratedColumns::new(columns);
        self
    }

    /// Declares the tables that belong to the log. A trial fails if its `apply` writes another table, and comparisons and
    /// the checks read only these.
    #[must_use]
    pub fn owning(mut self, tables: OwnedTables) -> Self {
        self.instance.owned = tables;
        self
    }

    /// The tables that [`Self::owning`] has declared.
    pub fn owned(&self) -> &OwnedTables {
        &self.instance.owned
    }

    /// If the application has failed to apply the transaction or atomic group that begins at `first`, returns the member
    /// that has failed, and the value for [`Self::skipping_transactions`] if a skip is allowed. An unavailable database
    /// gives `None`, because a skip is no remedy for that.
    pub fn rejection(
        &self,
        partition: PartitionId,
        first: TransactionId,
    ) -> Option<(TransactionId, Option<String>)> {
        let known = self.instance.known();
        let rejection = known.skips.rejections.get(&partition).filter(|it| it.first == first)?;
        Some((rejection.failed, rejection.value.map(|value| value.to_string())))
    }

    /// Returns how many skips the mark has passed since the last call. An atomic group counts as one.
    pub fn take_skip_count(&self) -> u64 {
        std::mem::take(&mut self.instance.known().skips.uncounted)
    }

    /// Takes the client's report of where the log ended when the feed started. The after-commit hooks up to there may have
    /// run already. `None` means that the feed has not reached that mark.
    pub fn on_backlog(&self, partition: PartitionId, end: Option<Mark>) {
        self.instance.known().feeds.backlog_ends.insert(partition, end);
    }

    /// Identifies the database's server if it has changed. No hooks run there until [`Self::on_log_end`] is called.
    pub fn new_server(&self, partition: PartitionId) -> Option<u64> {
        self.instance.known().feeds.started.get(&partition)?.new_server
    }

    /// Takes where the log has ended after [`Self::new_server`] returned `server`. Later transactions get their hooks.
    pub fn on_log_end(&self, partition: PartitionId, server: u64, end: Mark) {
        let feeds = &mut self.instance.known().feeds;
        if let Some(feed) = feeds.started.get_mut(&partition)
            && feed.new_server.take_if(|newest| *newest == server).is_some()
        {
            feed.server = Some(server);
            feed.before_server = end;
        }
    }

    /// Returns for how many transactions [`Guard::request_commit`] has refused the hooks since the last call.
    pub fn take_skipped_hook_count(&self) -> u64 {
        std::mem::take(&mut self.instance.known().feeds.skipped_hooks)
    }

    /// Returns the events whose `apply` has broken a rule for a committed transaction since the last call.
    pub fn take_apply_faults(&self) -> Vec<ApplyFault> {
        std::mem::take(&mut self.instance.known().apply_faults)
    }

    /// The latest result of [`Self::identify`].
    pub fn consumer(&self) -> Option<String> {
        self.instance.known().consumer.clone()
    }

    /// The ids of the imports that [`Self::skipping_imports`] has named.
    pub fn imports_to_skip(&self) -> Vec<String> {
        let settings = self.instance.imports_to_skip.iter();
        settings
            .map(|setting| setting.strip_suffix(CONFIRMED).unwrap_or(setting).to_owned())
            .collect()
    }

    /// The single changes that [`Self::skipping_transactions`] has named. The client leaves them out of a read model.
    pub fn changes_to_skip(&self) -> Vec<SkippedChange> {
        self.instance.transactions_to_skip.changes()
    }

    /// Whether another instance has applied the partition's latest batch.
    pub fn is_observing(&self, partition: PartitionId) -> bool {
        self.instance.known().observed.contains(&partition)
    }

    /// Stops waiting for another instance to apply the transactions up to `mark`, also in a running batch.
    pub fn hurry(&self, partition: PartitionId, mark: Mark) {
        self.instance.known().hurried.insert(partition, mark);
    }

    /// How long a decision may wait for a pooled connection, and still finish in the time that it has left.
    pub fn pool_wait(&self, time_left: Duration) -> Duration {
        self.instance.known().decision_pace.longest_wait(time_left)
    }

    /// Records how long a decision has held its snapshot, for [`Self::pool_wait`].
    pub fn decision_took(&self, time: Duration) {
        self.instance.known().decision_pace.record(time);
    }

    /// The options.
    pub fn options(&self) -> &Options {
        self.instance.options()
    }

    /// Creates the table unless it exists, adds the `log_id` column if it is missing, and executes
    /// the application's own idempotent `definitions`. Several instances may do so at once.
    pub fn migrate<E: Send + 'static>(
        &self,
        definitions: Vec<String>,
    ) -> Operation<Result<(), Error<E>>, E> {
        self.start(|mut session| async move { session.migrate(&definitions).await })
    }

    /// Returns the name of the consumer that holds back retention for this database. A clone of the database gets another
    /// name, and a database in memory none. Repeated calls also notice a restore or a failover that no mark shows.
    pub fn identify<E: Send + 'static>(&self) -> Operation<Result<Option<String>, Error<E>>, E> {
        self.start(|mut session| async move { session.identify_database().await })
    }

    /// Starts a feed: records the [declared](Self::declaring) events, reads the partition's mark, and inserts its row if
    /// there is none. Later operations check the row against the log that this one returns.
    pub fn position<E: Send + 'static>(
        &self,
        partition: PartitionId,
    ) -> Operation<Result<Position, Error<E>>, E> {
        self.start(move |mut session| async move { session.position(partition).await })
    }

    /// Reads a partition's mark as [`Self::position`] does, but leaves the followed log as it is.
    pub fn mark<E: Send + 'static>(
        &self,
        partition: PartitionId,
    ) -> Operation<Result<Mark, Error<E>>, E> {
        self.start(move |mut session| async move { Ok(session.stored(partition).await?.mark) })
    }

    /// Reads a partition's mark with one query, to notice a database that went back. It inserts no row: without one,
    /// nothing is applied. It fails if the row names another log than the followed one.
    pub fn stored_mark<E: Send + 'static>(
        &self,
        partition: PartitionId,
    ) -> Operation<Result<Mark, Error<E>>, E> {
        self.start(move |mut session| async move { session.stored_mark(partition).await })
    }

    /// Stores the log that a partition follows. It fails if the row names another log.
    pub fn follow<E: Send + 'static>(
        &self,
        partition: PartitionId,
        log: CreationId,
    ) -> Operation<Result<(), Error<E>>, E> {
        self.start(move |mut session| async move { session.follow(partition, log, None).await })
    }

    /// Replaces a log by its fork after an unsafe recovery. It fails if the database has applied
    /// more than the two logs share.
    pub fn follow_fork<E: Send + 'static>(
        &self,
        partition: PartitionId,
        fork: LogFork,
    ) -> Operation<Result<(), Error<E>>, E> {
        let former = Some((fork.former, fork.shared));
        self.start(
            move |mut session| async move { session.follow(partition, fork.log, former).await },
        )
    }

    /// Reads the stored fingerprint of a partition.
    pub fn fingerprint<E: Send + 'static>(
        &self,
        partition: PartitionId,
    ) -> Operation<Result<Option<Fingerprint>, Error<E>>, E> {
        self.start(move |mut session| async move { session.fingerprint(partition).await })
    }

    /// Stores the fingerprint of an applied transaction, unless a later one is stored. `None` removes the fingerprint.
    pub fn store_fingerprint<E: Send + 'static>(
        &self,
        partition: PartitionId,
        new: Option<Fingerprint>,
    ) -> Operation<Result<(), Error<E>>, E> {
        self.start(
            move |mut session| async move { session.store_fingerprint(partition, new).await },
        )
    }

    /// Reads a fact about the database. With a `new` value it records the fact, and fails if that has another value.
    pub fn fact<E: Send + 'static>(
        &self,
        fact: DatabaseFact,
        new: Option<u64>,
    ) -> Operation<Result<StoredFact, Error<E>>, E> {
        self.start(move |mut session| async move { session.fact(&fact, new).await })
    }

    /// Whether feeds may start without a search of the log for an import that the settings name.
    pub fn may_start<E: Send + 'static>(
        &self,
        import: String,
    ) -> Operation<Result<bool, Error<E>>, E> {
        self.start(move |mut session| async move { session.may_start(&import).await })
    }

    /// Takes the result of that search: the import's first row in each partition that has any.
    pub fn import_searched<E: Send + 'static>(
        &self,
        import: String,
        first_rows: Vec<(PartitionId, TransactionId)>,
    ) -> Operation<Result<(), Error<E>>, E> {
        self.start(
            move |mut session| async move { session.import_searched(&import, &first_rows).await },
        )
    }

    /// Records that the database is the source of an import that the settings name, unless its tables are empty.
    pub fn importing<E: Send + 'static>(
        &self,
        import: String,
    ) -> Operation<Result<(), Error<E>>, E> {
        self.start(move |mut session| async move { session.importing(&import).await })
    }

    /// Selects the imports that the database skips, among the imports that have rows in a batch.
    pub fn skipped_imports<E: Send + 'static>(
        &self,
        imports: BTreeSet<String>,
    ) -> Operation<Result<BTreeSet<String>, SkipError<E>>, E> {
        self.start(move |mut session| async move { session.skipped_imports(imports).await })
    }

    /// Applies the `count` transactions from `first` on, or as many of them as fit one batch. It
    /// skips those that another instance has applied.
    pub fn apply<E: Send + 'static>(
        &self,
        partition: PartitionId,
        first: TransactionId,
        count: NonZeroUsize,
    ) -> Operation<Applied<E>, E> {
        self.apply_selected(partition, first, count, Selection::default())
    }

    /// Chooses the transactions of a batch that the application gets, given the [skipped imports](Self::skipped_imports).
    ///
    /// # Panics
    /// When no events are [declared](Self::declaring).
    pub fn select(
        &self,
        skipped_imports: &BTreeSet<String>,
        contents: &[Content<'_>],
    ) -> (Selection, Vec<Selected>) {
        let events = self.instance.events.as_ref().expect("a driver declares its events first");
        Selection::of(events, skipped_imports, contents)
    }

    /// Like [`Self::apply`], but only moves the mark over the transactions that are not [selected](Self::select). The
    /// indexes in steps refer to the selected ones, while `count` and [`Applied::count`] include all.
    pub fn apply_selected<E: Send + 'static>(
        &self,
        partition: PartitionId,
        first: TransactionId,
        count: NonZeroUsize,
        selection: Selection,
    ) -> Operation<Applied<E>, E> {
        self.start(move |mut session| async move {
            session.apply(partition, first, count, selection).await
        })
    }

    /// Runs [`Self::skipped_imports`], passes the result to `select`, and goes on like [`Self::apply_selected`].
    pub fn select_and_apply<E: Send + 'static>(
        &self,
        partition: PartitionId,
        first: TransactionId,
        count: NonZeroUsize,
        imports: BTreeSet<String>,
        select: impl FnOnce(BTreeSet<String>) -> Selection + Send + 'static,
    ) -> Operation<Result<Applied<E>, SkipError<E>>, E> {
        self.start(move |mut session| async move {
            let selection = select(session.skipped_imports(imports).await?);
            Ok(session.apply(partition, first, count, selection).await)
        })
    }

    /// Executes and applies the client's waiting decisions in one database transaction, has the client append their
    /// records, and commits if the rows are what applying the log would give.
    ///
    /// `applied` is the client's mark. `is_fresh` declares that no statement of the application runs in the driver's
    /// transactions before the first step, which may then commit it and begin another one.
    pub fn trial<E: Send + 'static>(
        &self,
        partition: PartitionId,
        applied: Mark,
        is_fresh: bool,
    ) -> TrialOperation<E> {
        TrialOperation(self.start(move |mut session| async move {
            session.observe_fixtures().await;
            session.trial(partition, applied, is_fresh).await
        }))
    }

    /// Opens a read transaction, and leaves it open for the driver to lend out and release.
    ///
    /// For a decision, `at_least` is its partition and the mark that the client has applied. The
    /// result is then the mark of the snapshot, by which the log has to judge the decision.
    ///
    /// What the application reads in it counts only once [`Self::end_snapshot`] has succeeded.
    pub fn snapshot<E: Send + 'static>(
        &self,
        at_least: Option<(PartitionId, Mark)>,
    ) -> Operation<Result<Option<Mark>, Error<E>>, E> {
        self.start(move |mut session| async move { session.snapshot(at_least).await })
    }

    /// Has the next snapshot read the schema version first. Otherwise, a snapshot that is no longer open at its
    /// [end](Self::end_snapshot) can be stale because of a migration that was over before it began.
    pub fn refresh_schema_version(&self) {
        self.instance.known().schema_version = None;
    }

    /// Confirms that no migration has hidden rows from a [snapshot](Self::snapshot), whose operation had this `guard`
    /// and `backend`. The driver runs it when the application has finished reading, even if that has declined or failed.
    ///
    /// If the snapshot `is_open`, the steps continue on its connection, which the driver may still hold at the end.
    /// Otherwise they take another connection, and a migration of any table makes the snapshot stale.
    pub fn end_snapshot<E: Send + 'static>(
        &self,
        guard: &Guard,
        backend: &Backend,
        is_open: bool,
    ) -> Operation<Result<(), Stale>, E> {
        self.start_on(guard.clone(), backend.clone(), move |mut session| async move {
            session.end_snapshot(is_open).await
        })
    }

    /// Compares the tables of this copy with those of the `original`, in bounded memory.
    ///
    /// With a `timeout`, the comparison is made at equal marks, and [`Self::admit`] holds the copy back for at most that
    /// long. Without one, the marks are ignored.
    pub fn compare(
        &self,
        original: &Self,
        scope: Scope,
        timeout: Option<Duration>,
    ) -> Reading<Comparison> {
        let gate = timeout.map(|timeout| (self.instance.gate.clone(), timeout));
        let generated = self.instance.generated_columns.names();
        let scope = scope.owned(self.owned()).owned(original.owned()).ignore(generated);
        Reading::of_two(original.options(), self.options().clone(), scope, gate)
    }

    /// Waits while a [comparison](Self::compare) holds the partition back, and returns how many of the `count`
    /// transactions the driver may [apply](Self::apply) now. The wait must not occupy a thread that other partitions need.
    pub async fn admit(
        &self,
        partition: PartitionId,
        first: TransactionId,
        count: NonZeroUsize,
    ) -> NonZeroUsize {
        self.instance.gate.admit(partition, first, count).await
    }

    /// Finds out whether a connection has died silently. The driver starts this when a step or a statement of the
    /// application has waited for [`WATCH_AFTER`](crate::WATCH_AFTER), performs it on another connection, and drops it
    /// when the wait ends. If it ends first, the driver abandons the waiting connection, and reports the returned text as
    /// a failure of the connection. It is only for a dialect that [has a server](Dialect::has_server).
    pub fn watch<E: Send + 'static>(&self, waiting: &Backend) -> Operation<String, E> {
        let waiting = waiting.clone();
        self.start(move |mut session| async move { session.watch(&waiting).await })
    }

    /// Like [`Self::watch`], for a snapshot whose statements the driver does not see. The driver runs it beside the whole
    /// decision, and interrupts that if this ends first.
    pub fn watch_unseen<E: Send + 'static>(&self, snapshot: &Backend) -> Operation<String, E> {
        let snapshot = snapshot.clone();
        self.start(move |mut session| async move { session.watch_unseen(&snapshot).await })
    }

    /// Tries to cancel the statement of a connection that the driver closes for a caller's deadline or an interrupt.
    /// Sessions would otherwise pile up in the server while they wait for a lock.
    pub fn cancel<E: Send + 'static>(&self, waiting: &Backend) -> Operation<(), E> {
        let waiting = waiting.lock().clone();
        self.start(move |mut session| async move { session.cancel(waiting).await })
    }

    pub(crate) fn start<E, F: Future + Send + 'static>(
        &self,
        rules: impl FnOnce(Session<E>) -> F,
    ) -> Operation<F::Output, E> {
        let writes = self.instance.known().observer.as_ref().map(|it| it.writes.clone());
        let backend = Backend::default();
        let guard = Guard::new(self.options()).recording(writes).of_session(backend.clone());
        self.start_on(guard, backend, rules)
    }

    fn start_on<E, F: Future + Send + 'static>(
        &self,
        guard: Guard,
        backend: Backend,
        rules: impl FnOnce(Session<E>) -> F,
    ) -> Operation<F::Output, E> {
        let (inner, outer) = Port::pair();
        let session = Session::new(self.instance.clone(), inner, guard.clone(), backend.clone());
        Operation::new(outer, guard, backend, rules(session))
    }
}
