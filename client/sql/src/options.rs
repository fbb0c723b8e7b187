//! `SqlOptions`: trials, the name of the marks table, batch limits, the retry timeout and the tables of the log.

use std::collections::BTreeSet;
use std::num::NonZeroUsize;
use std::time::Duration;

use waltz_client::Events;
use waltz_client::trial::TrialSettings;
use waltz_marks::{Dialect, Options, OwnedTables, SkipTransactions, TableName};

/// Options for [`SqlCallbacks`](crate::SqlCallbacks).
///
/// ```
/// use std::time::Duration;
/// use waltz_sql::SqlOptions;
///
/// # fn example() -> Result<(), waltz_sql::TableNameError> {
/// let options = SqlOptions::default().table("orders_marks".parse()?).patience(Duration::from_secs(5));
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct SqlOptions {
    pub(crate) table: TableName,
    pub(crate) max_transactions: NonZeroUsize,
    pub(crate) max_bytes: usize,
    pub(crate) patience: Duration,
    pub(crate) skip_imports: BTreeSet<String>,
    pub(crate) skip_transactions: SkipTransactions,
    pub(crate) owned: OwnedTables,
    pub(crate) generated_columns: Vec<String>,
    pub(crate) allows_transaction_pooling: bool,
    trials: Trials,
    pub(crate) has_independent_partitions: bool,
}

#[derive(Debug, Clone)]
enum Trials {
    Default,
    Named(String),
    Off,
}

impl Default for SqlOptions {
    fn default() -> Self {
        // No default depends on the dialect.
        let Options { table, max_transactions, max_bytes, timeout, .. } =
            Options::new(Dialect::Other);
        Self {
            table,
            max_transactions,
            max_bytes,
            patience: timeout,
            skip_imports: BTreeSet::new(),
            skip_transactions: SkipTransactions::default(),
            owned: OwnedTables::default(),
            generated_columns: Vec::new(),
            allows_transaction_pooling: false,
            trials: Trials::Default,
            has_independent_partitions: false,
        }
    }
}

impl SqlOptions {
    /// Returns `None` if trials are off.
    pub(crate) fn trial_settings(
        &self,
        events: &Events,
        is_read_model: bool,
    ) -> Option<TrialSettings> {
        let service = match &self.trials {
            Trials::Default if !is_read_model => events.service_name(),
            Trials::Named(service) => service.clone(),
            _ => return None,
        };
        Some(TrialSettings { service, events: events.clone() })
    }

    /// Names the service's trials. The default name follows from the [events](crate::SqlApply::events), so only two
    /// services that apply the same events need names. All instances of a service pass the same one.
    ///
    /// In a trial, the waiting decisions of a partition run one after another in one database transaction, in which their
    /// records are [applied](crate::SqlApply::apply) at once. If that fails, only the decision's caller gets the error,
    /// and nothing of the decision is appended. Decisions have to use [`SqlCallbacks::read`](crate::SqlCallbacks::read).
    ///
    /// On PostgreSQL, the trials of all partitions take turns, unless they are [independent](Self::independent_partitions).
    /// On SQLite, a trial replaces its connection's progress handler, to be able to interrupt a slow statement.
    ///
    /// # Panics
    /// When the name is empty.
    #[must_use]
    pub fn trials(mut self, service: impl Into<String>) -> Self {
        let service = service.into();
        assert!(!service.is_empty(), "`trials` needs the name of the service, such as \"bank\"");
        self.trials = Trials::Named(service);
        self
    }

    /// Turns [trials](Self::trials) off. Decisions then run in parallel, each in a snapshot, and a transaction that
    /// `apply` fails for stalls its partition. A read model never needs this.
    #[must_use]
    pub fn without_trials(mut self) -> Self {
        self.trials = Trials::Off;
        self
    }

    /// Promises that no partition reads or writes a row that another one writes. On PostgreSQL, the [trials](Self::trials)
    /// of different partitions then run in parallel, in `REPEATABLE READ`. If the promise is broken, two partitions can
    /// miss each other's rows without any error.
    #[must_use]
    pub fn independent_partitions(mut self) -> Self {
        self.has_independent_partitions = true;
        self
    }

    /// Sets the name of the marks table; `waltz_marks` by default.
    #[must_use]
    pub fn table(mut self, table: TableName) -> Self {
        self.table = table;
        self
    }

    /// Sets the maximum number of transactions that are applied in one database transaction; 256 by default.
    #[must_use]
    pub fn max_transactions(mut self, count: NonZeroUsize) -> Self {
        self.max_transactions = count;
        self
    }

    /// Sets the data size at which no more transactions are added to a database transaction; 4 MiB by default.
    #[must_use]
    pub fn max_bytes(mut self, bytes: usize) -> Self {
        self.max_bytes = bytes;
        self
    }

    /// Sets how long transient database errors are retried before they are reported; 30 s by default. The client
    /// continues to retry the transaction after the report.
    #[must_use]
    pub fn patience(mut self, timeout: Duration) -> Self {
        self.patience = timeout;
        self
    }

    /// Names transactions that the application does not get, such as a mistyped one that it fails to apply. The report of a
    /// stall shows the value. Later decisions ignore a skipped transaction, and every rebuild needs the same values.
    ///
    /// The values in the environment variable `WALTZ_SKIP_TRANSACTIONS` count too, even without this call.
    #[must_use]
    pub fn skip_transactions(mut self, transactions: SkipTransactions) -> Self {
        self.skip_transactions = transactions;
        self
    }

    /// Names the tables that belong to the log, such as `orders` or `sales.orders`. A trial then fails if `apply` writes
    /// another table, and comparisons and the checks read only these. Waltz can't see the application's other connections,
    /// so use database roles to refuse their writes.
    #[must_use]
    pub fn owned_tables(mut self, names: impl IntoIterator<Item = impl AsRef<str>>) -> Self {
        self.owned = OwnedTables::new(names);
        self
    }

    /// Names the columns, such as `audit.id`, and the sequences whose values the database may generate in `apply`. Nothing
    /// may refer to such a value, because a rebuild generates another one. Any other generated key fails its trial.
    #[must_use]
    pub fn generated_columns(mut self, names: impl IntoIterator<Item = impl Into<String>>) -> Self {
        self.generated_columns = names.into_iter().map(Into::into).collect();
        self
    }

    /// Accepts a pooler in transaction mode that does not track prepared statements. That is safe only if the pool has
    /// `statement-cache-capacity=0`, and the application runs each of its own queries inside a transaction.
    #[must_use]
    pub fn allow_transaction_pooling(mut self) -> Self {
        self.allows_transaction_pooling = true;
        self
    }

    /// Skips the transactions of an import, because this database has its rows already. All instances that share the
    /// database must have this option before the import begins. An empty database and a rebuild apply the import anyway.
    #[must_use]
    pub fn skip_import(mut self, id: impl Into<String>) -> Self {
        self.skip_imports.insert(id.into());
        self
    }
}
