//! Tests the results of jobs in a service with trials.

use std::time::Duration;

use futures_util::future::join_all;
use sqlx::{AssertSqlSafe, Pool};
use waltz_client::workers::{Job, JobError, Worker, WorkerOptions, WorkerStart};
use waltz_client::{
    AppendRequest, CallbackError, Client, Entity, LockId, PartitionId, Query, Transaction,
};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks};
use waltz_test_node::TestNode;

use crate::support::TestDatabase;

crate::on_every_database!(
    a_result_that_the_database_refuses_fails_only_its_own_attempt,
    a_tried_result_is_checked_from_the_mark_of_its_handler,
    a_final_decision_can_change_an_entity,
);

const P: PartitionId = PartitionId(0);

/// Stores the label `receipt`, which has to be unique.
struct Receipts;

impl<DB: TestDatabase> SqlApply<DB> for Receipts {
    fn events(&self) -> Events {
        Events::new(["charged", "ordered:ignored", "expired:ignored"])
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        if let Some(receipt) = transaction.label("receipt") {
            connection
                .execute(AssertSqlSafe(format!("INSERT INTO receipts VALUES ({receipt})")))
                .await?;
        }
        Ok(())
    }
}

fn charged(receipt: usize) -> AppendRequest {
    AppendRequest::new("").event("charged").label("receipt", receipt.to_string())
}

struct Service<DB: TestDatabase> {
    client: Client,
    worker: Worker,
    pool: Pool<DB>,
    _place: DB::Place,
    _node: TestNode,
}

impl<DB: TestDatabase> Service<DB> {
    async fn with_orders(count: usize) -> Self {
        let place = DB::place().await;
        let node = TestNode::start(1);
        let pool = DB::connect(&place).await;
        DB::execute(&pool, "CREATE TABLE receipts (id BIGINT PRIMARY KEY)").await;
        let callbacks = SqlCallbacks::new(pool.clone(), Receipts);
        callbacks.migrate().await.expect("the table is made");
        let client = Client::connect(node.config(), callbacks).await.expect("it connects");
        for _ in 0..count {
            client.append(P, AppendRequest::new("").event("ordered")).await.expect("it commits");
        }
        let options = WorkerOptions::new("charge")
            .event("ordered")
            .backoff(Duration::from_millis(1))
            .start(WorkerStart::Beginning);
        let worker = client.worker(options).await.expect("it starts");
        Self { client, worker, pool, _place: place, _node: node }
    }

    async fn job(&self) -> Job {
        self.worker.next().await.expect("the worker is open")
    }

    /// Returns the receipts in the database, after it has applied the whole log.
    async fn close(self) -> Vec<i64> {
        self.worker.close().await;
        self.client.flush().await.expect("the partition is not stalled");
        self.client.close().await;
        DB::integers(&self.pool, "SELECT id FROM receipts ORDER BY id").await.concat()
    }
}

async fn a_result_that_the_database_refuses_fails_only_its_own_attempt<DB: TestDatabase>() {
    let service = Service::<DB>::with_orders(4).await;
    let jobs = join_all((0..4).map(|_| service.job())).await;
    let completions =
        jobs.into_iter().zip([1, 2, 2, 3]).map(|(job, id)| job.complete(Some(charged(id))));
    let errors: Vec<_> = join_all(completions).await.into_iter().filter_map(Result::err).collect();
    let [JobError::Refused(reason)] = &errors[..] else { panic!("{errors:?}") };
    assert!(reason.contains("uplicate") || reason.contains("UNIQUE"), "{reason}");

    for (attempt, receipt, commits) in [(2, "3", false), (3, "4", true)] {
        let job = service.job().await;
        assert_eq!(job.attempt(), attempt);
        job.finish_with(move |mut builder| async move {
            builder.event("charged").label("receipt", receipt);
            Ok(builder.commit(()))
        });
        assert_eq!(job.complete(None).await.is_ok(), commits);
    }
    assert_eq!(service.close().await, [1, 2, 3, 4]);
}

async fn a_tried_result_is_checked_from_the_mark_of_its_handler<DB: TestDatabase>() {
    let service = Service::<DB>::with_orders(2).await;
    let lock = LockId::new("order", 1);
    let one = service.job().await;
    let other = service.job().await;
    let expiry = AppendRequest::new("").event("expired").append_lock(lock);
    let conflict =
        Err(JobError::Conflict(service.client.append(P, expiry).await.expect("it commits")));
    assert_eq!(one.complete(Some(charged(1).read_lock(lock))).await, conflict);
    assert_eq!(other.complete_unless(charged(2), Query::new().event("expired")).await, conflict);

    // Neither handler has seen the other's result, even if both results are in one trial.
    let complete = |job: Job| job.complete(Some(charged(3).write_lock(lock)));
    let ended = join_all([service.job().await, service.job().await].map(complete)).await;
    let errors: Vec<_> = ended.into_iter().filter_map(Result::err).collect();
    assert!(matches!(errors[..], [JobError::Conflict(_)]), "{errors:?}");
    assert_eq!(service.close().await, [3]);
}

#[derive(Clone, Default)]
struct Till(i64);

impl Entity for Till {
    const KIND: &str = "till";
    type Change = i64;

    fn apply(&mut self, cents: &i64) {
        self.0 += cents;
    }
}

async fn a_final_decision_can_change_an_entity<DB: TestDatabase>() {
    let service = Service::<DB>::with_orders(1).await;
    let (job, tills) = (service.job().await, service.client.entities::<Till>(1));
    let within = tills.within(&job);
    job.finish_with(move |mut builder| {
        let within = within.clone();
        async move {
            within.decide("shop", |_| Ok::<_, &str>((vec![25], ()))).await?;
            builder.event("charged").label("receipt", "1");
            Ok(builder.commit(()))
        }
    });
    assert_eq!(job.complete(None).await, Ok(()));
    assert_eq!(tills.read("shop", |till| till.0).await, Ok(25));
    assert_eq!(service.close().await, [1]);
}
