//! A program that could have been written for the first release. It compiles and runs with every
//! later one: nothing in this file is ever changed, and new features have tests of their own.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendError, AppendRequest, CallbackError, Client, ClientCallbacks, ClientConfig, ClientError,
    Conflict, FeedError, FeedOptions, InDoubt, Json, Mark, Outcome, PartitionId,
    PartitionLocalLock, Partitions, RefusedAppend, Resolution, Start, SubmitError, SubmitOptions,
    Transaction, TransactionBuilder, TransactionContext, TransactionId, partition_of,
};

/// What is applied of each partition, and the balances.
type Books = (BTreeMap<PartitionId, Mark>, BTreeMap<u64, i64>);

/// Accounts in memory.
#[derive(Clone, Default)]
struct Bank(Arc<Mutex<Books>>);

impl ClientCallbacks for Bank {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(self.0.lock().unwrap().0.get(&partition).copied().unwrap_or(Mark::NONE))
    }

    async fn start(&self, partition: PartitionId) -> Result<Start, CallbackError> {
        self.high_water_mark(partition).await.map(Start::After)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let (account, cents): (u64, i64) = transaction.data(&Json).await?;
        let (marks, accounts) = &mut *self.0.lock().unwrap();
        *accounts.entry(account).or_default() += cents;
        marks.insert(transaction.partition(), transaction.id().mark());
        Ok(())
    }

    fn on_feed_end(&self, partition: PartitionId, error: &FeedError) {
        panic!("{partition}: {error}");
    }

    fn uncaught_exception(&self, transaction: &Transaction, error: &CallbackError) {
        panic!("{}: {error}", transaction.id());
    }
}

/// Pays something out, if there is enough.
struct Withdraw {
    bank: Bank,
    account: u64,
    cents: i64,
    told: Arc<Mutex<Vec<&'static str>>>,
}

impl TransactionContext for Withdraw {
    fn partition(&self, partitions: u32) -> PartitionId {
        partition_of(self.account.to_le_bytes(), partitions)
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let balance = self.bank.0.lock().unwrap().1.get(&self.account).copied().unwrap_or(0);
        if balance < self.cents {
            return Ok(false);
        }
        let lock = PartitionLocalLock::new("account", self.account);
        builder.header(1).write_lock(lock).data(&Json, &(self.account, -self.cents))?;
        Ok(true)
    }

    fn on_completion(&mut self, committed: bool) {
        self.told.lock().unwrap().push(if committed { "committed" } else { "declined" });
    }

    fn on_application(&mut self) {
        self.told.lock().unwrap().push("applied");
    }

    fn on_exception(&mut self, _: &SubmitError) {}

    fn on_lock_failure(&mut self, _: &Conflict) {}

    fn on_in_doubt(&mut self, _: &InDoubt) {}
}

/// Every way in which a context ends.
fn ending(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Committed(TransactionId(_)) => "committed",
        Outcome::Ignored => "declined",
        Outcome::InDoubt(_) => "in doubt",
        Outcome::Abandoned => "abandoned",
        Outcome::Failed(error) => match error {
            SubmitError::Context(_) => "failed",
            SubmitError::Conflict(Conflict { id: _, lock: _, exact: _ }) => "conflict",
            SubmitError::Lost => "lost",
            SubmitError::Refused(_) | SubmitError::Record(_) => "refused",
            SubmitError::NotMounted(PartitionId(_)) => "not mounted",
            SubmitError::MountTimeout { partition: _, reason: _ } => "not mounted in time",
            SubmitError::Deadline | SubmitError::Cancelled | SubmitError::Closed => "given up",
            SubmitError::AheadOfLog { partition: _, client: _, log: _ } => "ahead",
            SubmitError::Trimmed { partition: _, client: _, start: _ } => "trimmed",
            SubmitError::TooManyPending(_) => "too many",
        },
    }
}

/// Every way in which an append fails.
fn failure(error: AppendError) -> &'static str {
    match error {
        AppendError::Conflict { id: _, lock: _, exact: _ } => "conflict",
        AppendError::Refused(RefusedAppend::Server(_) | RefusedAppend::Record(_)) => "refused",
        AppendError::Refused(RefusedAppend::TooManyPending(_)) => "too many",
        AppendError::Failed(_) => "lost",
        AppendError::NotMounted(_) => "not mounted",
        AppendError::TimedOut { partition: _, reason: _ } => "not in time",
        AppendError::AheadOfLog { partition: _, client: _, log: _ } => "ahead",
        AppendError::Trimmed { partition: _, client: _, start: _ } => "trimmed",
        AppendError::Closed | AppendError::Cancelled | AppendError::Abandoned => "given up",
        AppendError::InDoubt(_) => "in doubt",
    }
}

async fn deposit(client: &Client, account: u64, cents: i64) -> Result<TransactionId, AppendError> {
    let partitions = client.cluster().await.expect("it is known").partitions.len() as u32;
    let data = serde_json::to_vec(&(account, cents)).expect("numbers can be written");
    let lock = PartitionLocalLock::new("account", account);
    let request = AppendRequest::new(data).append_lock(lock).timeout(Duration::from_secs(5));
    client.append(partition_of(account.to_le_bytes(), partitions), request).await
}

#[tokio::test(start_paused = true)]
async fn it_runs_as_it_did() -> Result<(), ClientError> {
    let cluster = TestCluster::start();
    let config: ClientConfig = cluster.client_config().max_outstanding(100);
    let bank = Bank::default();
    let told = Arc::new(Mutex::new(Vec::new()));
    let client = cluster.connect(config, bank.clone()).await.expect("it can be reached");
    let withdraw = |cents| {
        let bank = bank.clone();
        let told = told.clone();
        client.submit_with(Withdraw { bank, account: 7, cents, told }, SubmitOptions::default())
    };
    assert_eq!(deposit(&client, 7, 100).await.map_err(failure), Ok(TransactionId(0)));
    client.flush().await?;
    assert_eq!(ending(withdraw(60).await), "committed");
    assert_eq!(ending(withdraw(60).await), "declined");
    assert_eq!(*told.lock().unwrap(), ["committed", "applied", "declined"]);

    let partition = partition_of(7_u64.to_le_bytes(), 4);
    assert_eq!(client.high_water_mark(partition), Some(Mark::at(TransactionId(1))));
    let withdrawals = FeedOptions::new().filter(|one| one.header() == 1).until_now();
    let mut feed = client.feed_with(partition, Mark::NONE, withdrawals);
    let transaction = feed.next().await.expect("there is one").expect("it is fed");
    assert_eq!(transaction.data(&Json).await.ok(), Some((7_u64, -60_i64)));
    assert!(feed.next().await.is_none());

    cluster.suspend_feeds();
    let Err(AppendError::InDoubt(in_doubt)) = deposit(&client, 7, 5).await else {
        panic!("nobody can tell")
    };
    cluster.resume_feeds();
    assert_eq!(client.outcome_of(&in_doubt).await?, Resolution::Committed(TransactionId(2)));
    client.set_partitions(Partitions::none()).await?;
    assert_eq!(deposit(&client, 7, 5).await.map_err(failure), Err("not mounted"));
    assert_eq!(ending(withdraw(1).await), "not mounted");
    client.close().await;
    Ok(())
}
