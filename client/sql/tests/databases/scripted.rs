//! A test service whose decisions and transactions are scripts, on a table of 100 accounts.
//!
//! Semicolons separate the steps of a script. A step is `meet`, `panic`, or a statement in which `{}` stands for the
//! result of the latest query.

use std::sync::atomic::{AtomicU64, Ordering};

use sqlx::{AssertSqlSafe, Pool};
use tokio::sync::Barrier;
use waltz_client::{
    CallbackError, Client, Deciding, PartitionId, PartitionLocalLock, Transaction,
    TransactionBuilder, Utf8,
};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks, SqlOptions};
use waltz_test_node::TestNode;

use crate::support::TestDatabase;

pub(crate) struct Scripts {
    barrier: Barrier,
    /// How often a script has reached `meet`.
    pub(crate) arrivals: AtomicU64,
}

impl Scripts {
    /// The first two callers wait for each other. Later ones, such as retries, pass.
    pub(crate) async fn meet(&self) {
        if self.arrivals.fetch_add(1, Ordering::Relaxed) < 2 {
            self.barrier.wait().await;
        }
    }
}

impl<DB: TestDatabase> SqlApply<DB> for Scripts {
    fn events(&self) -> Events {
        Events::new(["*", "waltz-erased:ignored"])
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        rows: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        let mut value = 0;
        for step in transaction.data(&Utf8).await?.split_terminator("; ") {
            match step {
                "meet" => self.meet().await,
                "panic" => panic!("scripted panic"),
                _ => {
                    let sql = AssertSqlSafe(step.replace("{}", &value.to_string()));
                    value = rows.fetch_optional(sql).await?.as_ref().map_or(value, DB::integer);
                }
            }
        }
        Ok(())
    }
}

pub(crate) struct Service<DB: TestDatabase> {
    pub(crate) client: Client,
    pub(crate) database: SqlCallbacks<DB, Scripts>,
    /// Connections that the service does not use.
    pub(crate) pool: Pool<DB>,
    pub(crate) node: TestNode,
    _place: DB::Place,
}

pub(crate) fn with_trials() -> SqlOptions {
    SqlOptions::default().trials("bank")
}

pub(crate) fn callbacks<DB: TestDatabase>(
    pool: Pool<DB>,
    options: SqlOptions,
) -> SqlCallbacks<DB, Scripts> {
    SqlCallbacks::with_options(
        pool,
        Scripts { barrier: Barrier::new(2), arrivals: AtomicU64::new(0) },
        options,
    )
}

impl<DB: TestDatabase> Service<DB> {
    /// Starts it on two partitions, with a pool of this many connections.
    pub(crate) async fn start(options: SqlOptions, connections: u32) -> Self {
        let place = DB::place().await;
        let node = TestNode::start(2);
        let pool = DB::connect(&place).await;
        let accounts = Vec::from_iter((0..100).map(|id| format!("({id}, 0)"))).join(", ");
        let table = "CREATE TABLE accounts (id BIGINT PRIMARY KEY, cents BIGINT NOT NULL)";
        DB::execute(&pool, &format!("{table}; INSERT INTO accounts VALUES {accounts}")).await;
        let own = pool.options().clone().max_connections(connections);
        let database = callbacks(own.connect_lazy_with((*pool.connect_options()).clone()), options);
        database.migrate().await.expect("the marks table is created");
        let client = Client::connect(node.config(), database.clone()).await.expect("it connects");
        client.flush().await.expect("the partitions are mounted");
        Self { client, database, pool, node, _place: place }
    }

    /// Submits a decision that runs the script `reads` and appends the script `writes`. It ignores the error of a step
    /// that begins with `try`. Its value is the result of its last query, which replaces `{read}`. Nothing writes its
    /// lock, so only trials order such decisions.
    pub(crate) fn submit(&self, partition: u32, reads: &str, writes: &str) -> Deciding<i64> {
        let captured = (self.database.clone(), reads.to_owned(), writes.to_owned());
        self.client.submit_fn(PartitionId(partition), move |mut builder: TransactionBuilder| {
            let (database, reads, writes) = captured.clone();
            async move {
                let mut rows = database.read(&mut builder).await?;
                let mut value = 0;
                for step in reads.split_terminator("; ") {
                    if step == "meet" {
                        database.application().meet().await;
                        continue;
                    }
                    let sql = AssertSqlSafe(step.trim_start_matches("try ").to_owned());
                    value = match rows.fetch_optional(sql).await {
                        Err(_) if step.starts_with("try ") => -1,
                        row => row?.as_ref().map_or(value, DB::integer),
                    };
                }
                builder.read_lock(PartitionLocalLock::new("unwritten", 0));
                builder.data_bytes(writes.replace("{read}", &value.to_string()));
                Ok(builder.commit(value))
            }
        })
    }

    /// Checks the ids and balances of the accounts that are not empty, and closes the client.
    pub(crate) async fn finish(self, expected: &[[i64; 2]]) {
        self.client.flush().await.expect("no partition is stalled");
        let sql = "SELECT id, cents FROM accounts WHERE cents <> 0 ORDER BY id";
        assert_eq!(DB::integers(&self.pool, sql).await, expected);
        self.client.close().await;
    }
}
