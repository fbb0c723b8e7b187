//! `SqlCallbacks`, which implements the client's callbacks on a SQL database.

use std::any::Any;
use std::fmt;
use std::num::NonZeroUsize;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use sqlx::Pool;
use tokio::sync::{Mutex, OnceCell};
use tokio::time::timeout;
use waltz_client::errors::ApplyFault;
use waltz_client::trial::{Trial, TrialSettings};
#[cfg(feature = "entities")]
use waltz_client::untyped_entities::repairs_of_resolved;
use waltz_client::{
    CallbackError, ClientCallbacks, CreationId, DatabaseFact, Events, FeedStart, Fingerprint,
    ImportStep, LogFork, Mark, PartitionId, SkippedChange, StoredFact, Transaction, TransactionId,
};
use waltz_marks::{Applied, Content, Dialect, Marks, Operation, Options, Position, SkipError};

use crate::apply::SqlApply;
use crate::checking::closing_check;
use crate::database::SqlDatabase;
use crate::driver::Driver;
use crate::error::{Cause, SqlError, callback_error, sql_error};
use crate::options::SqlOptions;
use crate::pooler;
use crate::pools::Pools;
use crate::shared::Shared;
use crate::trial::TrialMachine;

/// No watch ends the check for a pooler if its connection goes silent.
const POOLER_CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// Callbacks that keep a database up to date with the log: every transaction is applied exactly
/// once, together with the high-water mark, however many instances share the database. Clones
/// share everything.
pub struct SqlCallbacks<DB: SqlDatabase, A> {
    shared: Arc<Shared<DB, A>>,
}

impl<DB: SqlDatabase, A: SqlApply<DB>> SqlCallbacks<DB, A> {
    /// Creates callbacks on a connection pool. Each mounted partition uses one connection while it applies, and none
    /// while idle. Without trials, contexts need additional connections for their reads.
    pub fn new(pool: Pool<DB>, application: A) -> Self {
        Self::with_options(pool, application, SqlOptions::default())
    }

    /// Like [`Self::new`], with options.
    pub fn with_options(pool: Pool<DB>, application: A, options: SqlOptions) -> Self {
        let skips = options.skip_transactions.clone().with_environment();
        let events = application.events();
        let is_read_model = !application.read_model_kinds().is_empty();
        let trials = options.trial_settings(&events, is_read_model);
        let mut marks = Marks::new(Options {
            table: options.table.clone(),
            // The service of a read model starts while the database is down, so it can't wait for `migrate`.
            create_table: is_read_model,
            explicit_begin: true,
            apply_together: true,
            abort_on_error: true,
            max_transactions: options.max_transactions,
            max_bytes: options.max_bytes,
            timeout: options.patience,
            // Without randomness, instances merely pause alike.
            seed: getrandom::u64().unwrap_or_default(),
            ..Options::new(DB::DIALECT)
        })
        .joining_statements()
        .declaring(events.clone())
        .generating(&options.generated_columns)
        .skipping_imports(options.skip_imports.clone())
        .skipping_transactions(skips.clone().unwrap_or_default())
        .owning(options.owned.clone())
        .cleaning_up();
        if trials.is_some() {
            marks = marks.with_trials();
        }
        if options.has_independent_partitions {
            marks = marks.with_independent_partitions();
        }
        let pools = Arc::new(Pools::new(pool));
        let pooler_checked = OnceCell::new();
        let writer = DB::DIALECT.has_one_writer().then(|| Mutex::new(()));
        Self {
            shared: Arc::new(Shared {
                pools,
                application,
                options,
                events,
                trials,
                marks,
                invalid_variable: skips.err(),
                writer,
                pooler_checked,
                is_attached: AtomicBool::new(false),
                has_own_checks: AtomicBool::new(false),
            }),
        }
    }

    /// Creates the marks table if it is missing, or adds the column `log_id` to a table that 0.1.0 (01b2313) created,
    /// without disturbing running instances. Call it before connecting the client. Several instances may call it
    /// concurrently. A read model does this by itself, once its database is available.
    ///
    /// # Errors
    /// When the database is unavailable for longer than [`SqlOptions::patience`], the user may not create tables, a
    /// [pooler](SqlOptions::allow_transaction_pooling) is unsafe, or `WALTZ_SKIP_TRANSACTIONS` is invalid.
    pub async fn migrate(&self) -> Result<(), SqlError> {
        self.check_variable()?;
        self.run(self.shared.marks.migrate(Vec::new())).await.map_err(sql_error)?;
        self.check_pooler().await
    }

    fn check_variable(&self) -> Result<(), SqlError> {
        let Some(error) = self.shared.invalid_variable.clone() else { return Ok(()) };
        let source = sqlx::Error::Configuration(error.into());
        Err(SqlError::Database { action: "use the database", source })
    }

    /// Refuses a pooler that mixes up prepared statements. The state machine's own statements are not prepared, so they
    /// can run first, and wait until the database is reachable.
    async fn check_pooler(&self) -> Result<(), SqlError> {
        let Shared { pools, options, pooler_checked, .. } = &*self.shared;
        if DB::DIALECT != Dialect::Postgres || options.allows_transaction_pooling {
            return Ok(());
        }
        let check = pooler_checked.get_or_try_init(|| async {
            let pool = pools.current();
            let probing = timeout(POOLER_CHECK_TIMEOUT, pooler::mixes_statements(&pool));
            let (action, source) = match probing.await.unwrap_or(Err(sqlx::Error::PoolTimedOut)) {
                Ok(false) => return Ok(()),
                Ok(true) => {
                    ("use the database", sqlx::Error::Configuration(pooler::REFUSAL.into()))
                }
                Err(source) => ("check for a pooler in transaction mode", source),
            };
            Err(SqlError::Database { action, source })
        });
        Box::pin(check).await.copied()
    }

    async fn run<T: Send>(&self, operation: Operation<T, Cause>) -> T {
        Driver::new(&self.shared, operation, &[]).run().await
    }

    /// Returns the connection pool. Contexts should read through [`Self::read`] instead: on a lagging replica or
    /// after a failover, a direct read may be older than the client's high-water mark, and the lock check would not
    /// detect that.
    pub fn pool(&self) -> &Pool<DB> {
        &self.shared.pools.given
    }

    pub(crate) fn shared(&self) -> &Shared<DB, A> {
        &self.shared
    }

    /// Returns the application's [`SqlApply`] implementation.
    pub fn application(&self) -> &A {
        &self.shared.application
    }
}

impl<DB: SqlDatabase, A: SqlApply<DB>> ClientCallbacks for SqlCallbacks<DB, A> {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        self.run(self.shared.marks.mark(partition)).await.map_err(callback_error)
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        self.check_variable()?;
        let position = self.run(self.shared.marks.position(partition)).await;
        let Position { mark, log } = position.map_err(callback_error)?;
        self.check_pooler().await?;
        Ok(FeedStart { start: mark.into(), log })
    }

    async fn stored_mark(&self, partition: PartitionId) -> Result<Option<Mark>, CallbackError> {
        self.run(self.shared.marks.stored_mark(partition)).await.map(Some).map_err(callback_error)
    }

    async fn read_fact(&self, fact: &DatabaseFact) -> Result<StoredFact, CallbackError> {
        self.run(self.shared.marks.fact(fact.clone(), None)).await.map_err(callback_error)
    }

    async fn record_fact(&self, fact: &DatabaseFact, value: u64) -> Result<(), CallbackError> {
        let record = self.shared.marks.fact(fact.clone(), Some(value));
        self.run(record).await.map(drop).map_err(callback_error)
    }

    fn imports_to_skip(&self) -> Vec<String> {
        self.shared.marks.imports_to_skip()
    }

    async fn settle_import(&self, id: &str, step: ImportStep) -> Result<bool, CallbackError> {
        let marks = &self.shared.marks;
        let id = id.to_owned();
        let operation = match step {
            ImportStep::Starting => marks.may_start(id),
            ImportStep::Searched(rows) => {
                marks.import_searched(id, rows).map(|result| result.map(|()| true))
            }
            ImportStep::Importing => marks.importing(id).map(|result| result.map(|()| true)),
        };
        self.run(operation).await.map_err(callback_error)
    }

    async fn follow(&self, partition: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        self.run(self.shared.marks.follow(partition, log)).await.map_err(callback_error)
    }

    async fn follow_fork(
        &self,
        partition: PartitionId,
        fork: &LogFork,
    ) -> Result<(), CallbackError> {
        self.run(self.shared.marks.follow_fork(partition, *fork)).await.map_err(callback_error)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.apply_batch(std::slice::from_ref(transaction)).await.1
    }

    async fn apply_batch(&self, batch: &[Transaction]) -> (usize, Result<(), CallbackError>) {
        let imports = batch.iter().filter_map(Transaction::import_id).map(str::to_owned).collect();
        let skipped_imports = match self.run(self.shared.marks.skipped_imports(imports)).await {
            Ok(imports) => imports,
            Err(SkipError::Marks(error)) => return (0, Err(callback_error(error))),
            Err(unconfirmed) => return (0, Err(unconfirmed.to_string().into())),
        };
        let mut applied = 0;
        while let Some(left) = NonZeroUsize::new(batch.len() - applied) {
            let next = &batch[applied];
            let left = self.shared.marks.admit(next.partition(), next.id(), left).await;
            let rest = &batch[applied..applied + left.get()];
            let contents = Vec::from_iter(rest.iter().map(|one| Content {
                event: one.event(),
                import: one.import_id(),
                group_continues: one.group_continues(),
            }));
            let (selection, chosen) = self.shared.marks.select(&skipped_imports, &contents);
            // Each transaction comes with the last one of its group that the application gets.
            let mut selected =
                Vec::from_iter(chosen.iter().map(|it| (&rest[it.offset], rest[it.offset].id())));
            for next in (1..selected.len()).rev().filter(|next| chosen[next - 1].group_continues) {
                selected[next - 1].1 = selected[next].1;
            }
            let partition = rest[0].partition();
            let first = rest[0].id();
            #[cfg(feature = "entities")]
            let selection =
                selection.with_repairs(repairs_of_resolved(rest.iter().map(Transaction::event)));
            let operation = self.shared.marks.apply_selected(partition, first, left, selection);
            let Applied { count, error } =
                Driver::new(&self.shared, operation, &selected).run().await;
            applied += count;
            if let Some(error) = error {
                return (applied, Err(callback_error(error)));
            }
        }
        (applied, Ok(()))
    }

    fn events(&self) -> Option<Events> {
        Some(self.shared.events.clone())
    }

    async fn identify_database(&self) -> Result<Option<String>, CallbackError> {
        self.run(self.shared.marks.identify()).await.map_err(callback_error)
    }

    async fn fingerprint(
        &self,
        partition: PartitionId,
    ) -> Result<Option<Fingerprint>, CallbackError> {
        self.run(self.shared.marks.fingerprint(partition)).await.map_err(callback_error)
    }

    async fn store_fingerprint(
        &self,
        partition: PartitionId,
        new: Option<Fingerprint>,
    ) -> Result<(), CallbackError> {
        self.run(self.shared.marks.store_fingerprint(partition, new)).await.map_err(callback_error)
    }

    fn on_backlog(&self, partition: PartitionId, end: Option<Mark>) {
        self.shared.marks.on_backlog(partition, end);
    }

    fn new_server(&self, partition: PartitionId) -> Option<u64> {
        self.shared.marks.new_server(partition)
    }

    fn on_log_end(&self, partition: PartitionId, server: u64, end: Mark) {
        self.shared.marks.on_log_end(partition, server, end);
    }

    fn take_skipped_hook_count(&self) -> u64 {
        self.shared.marks.take_skipped_hook_count()
    }

    fn take_apply_faults(&self) -> Vec<ApplyFault> {
        self.shared.marks.take_apply_faults()
    }

    fn trials(&self) -> Option<TrialSettings> {
        self.shared.is_attached.store(true, Ordering::Relaxed);
        self.shared.trials.clone()
    }

    async fn run_trial(&self, trial: Trial) -> Result<(), CallbackError> {
        Driver::new(&self.shared, TrialMachine::new(&self.shared, trial), &[]).run().await
    }

    fn read_model_kinds(&self) -> Vec<String> {
        self.shared.application.read_model_kinds()
    }

    fn changes_to_skip(&self) -> Vec<SkippedChange> {
        self.shared.marks.changes_to_skip()
    }

    fn is_observing(&self, partition: PartitionId) -> bool {
        self.shared.marks.is_observing(partition)
    }

    fn hurry(&self, partition: PartitionId, mark: Mark) {
        self.shared.marks.hurry(partition, mark);
    }

    fn rejection(
        &self,
        partition: PartitionId,
        first: TransactionId,
    ) -> Option<(TransactionId, Option<String>)> {
        self.shared.marks.rejection(partition, first)
    }

    fn take_skip_count(&self) -> u64 {
        self.shared.marks.take_skip_count()
    }

    fn closing_check(&self) -> Option<Box<dyn Any + Send>> {
        Some(Box::new(closing_check(self.shared.clone())?))
    }

    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError) {
        self.shared.application.uncaught_exception(transaction, error);
    }
}

impl<DB: SqlDatabase, A> Clone for SqlCallbacks<DB, A> {
    fn clone(&self) -> Self {
        Self { shared: self.shared.clone() }
    }
}

impl<DB: SqlDatabase, A> fmt::Debug for SqlCallbacks<DB, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Shared { pools, options, .. } = &*self.shared;
        f.debug_struct("SqlCallbacks")
            .field("database", &DB::NAME)
            .field("pool", &pools.given)
            .field("options", options)
            .finish_non_exhaustive()
    }
}
