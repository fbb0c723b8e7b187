//! Tests services that run a worker beside their database.

use std::sync::Mutex;

use futures_util::TryStreamExt;
use sqlx::{AssertSqlSafe, Pool, Sqlite};
use waltz_client::workers::{Job, Timer, WorkerOptions, WorkerStart, message};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, EventKind, FeedOptions, Mark,
    PartitionId, Transaction,
};
use waltz_sql::{Connection, Events, SqlApply, SqlCallbacks, SqlOptions};
use waltz_test_node::TestNode;

use crate::support::TestDatabase;

crate::on_every_database!(
    no_job_starts_or_commits_without_its_row_after_the_database_went_back,
    the_records_of_a_worker_are_classified_and_skipped,
);

const P: PartitionId = PartitionId(0);

/// Stores the id of each transaction that it gets.
struct Ids;

impl<DB: TestDatabase> SqlApply<DB> for Ids {
    fn events(&self) -> Events {
        Events::all()
    }

    async fn apply(
        &self,
        transaction: &Transaction,
        connection: &mut Connection<'_, DB>,
    ) -> Result<(), CallbackError> {
        let insert = format!("INSERT INTO applied VALUES ({})", transaction.id().0);
        connection.execute(AssertSqlSafe(insert)).await?;
        Ok(())
    }
}

struct Service<DB: TestDatabase> {
    client: Client,
    callbacks: SqlCallbacks<DB, Ids>,
    pool: Pool<DB>,
    _place: DB::Place,
    _node: TestNode,
}

impl<DB: TestDatabase> Service<DB> {
    async fn start() -> Self {
        let place = DB::place().await;
        let node = TestNode::start(1);
        let pool = DB::connect(&place).await;
        DB::execute(&pool, "CREATE TABLE applied (id BIGINT PRIMARY KEY)").await;
        let options = SqlOptions::default().without_trials();
        let callbacks = SqlCallbacks::with_options(pool.clone(), Ids, options);
        callbacks.migrate().await.expect("the table is made");
        let client = Client::connect(node.config(), callbacks.clone()).await.expect("it connects");
        Self { client, callbacks, pool, _place: place, _node: node }
    }

    async fn applied(&self) -> Vec<u64> {
        let rows = DB::integers(&self.pool, "SELECT id FROM applied ORDER BY id").await;
        rows.iter().map(|row| row[0] as u64).collect()
    }

    async fn has_row(&self, job: &Job) -> bool {
        self.applied().await.contains(&job.transaction().id().0)
    }

    async fn log(&self) -> Vec<Transaction> {
        let feed = self.client.feed_with(P, Mark::NONE, FeedOptions::new().until_now());
        feed.try_collect().await.expect("the log is read")
    }
}

async fn no_job_starts_or_commits_without_its_row_after_the_database_went_back<DB: TestDatabase>() {
    const JOBS: usize = 10;
    const GO_BACK: &str =
        "UPDATE waltz_marks SET next_id = 0 WHERE partition_id = 0; DELETE FROM applied";
    let service = Service::<DB>::start().await;
    for _ in 0..JOBS {
        let order = AppendRequest::new("").event("ordered");
        service.client.append(P, order).await.expect("it is committed");
    }
    let options = WorkerOptions::new("charge").event("ordered").start(WorkerStart::Beginning);
    let worker = service.client.worker(options).await.expect("it starts");
    let result =
        |has_row| Some(AppendRequest::new("").event(if has_row { "found" } else { "missed" }));

    // The database goes back while a job runs.
    let job = worker.next().await.expect("there is a backlog");
    DB::execute(&service.pool, GO_BACK).await;
    let has_row = service.has_row(&job).await;
    let mut finished = usize::from(job.complete(result(has_row)).await.is_ok());

    while finished < JOBS {
        if finished == JOBS / 2 {
            // The database goes back between two jobs.
            service.client.flush().await.expect("everything is applied");
            DB::execute(&service.pool, GO_BACK).await;
            // Jobs start on a mark that was read in the last 2 ms. The next job needs a new one.
            tokio::time::sleep(std::time::Duration::from_millis(10)).await;
        }
        let job = worker.next().await.expect("there is a backlog");
        assert!(service.has_row(&job).await, "job {} started without its row", job.id());
        finished += usize::from(job.complete(result(true)).await.is_ok());
    }
    worker.close().await;
    let log = service.log().await;
    let count = |event| log.iter().filter(|one| one.event() == Some(event)).count();
    assert_eq!((count("found"), count("missed")), (JOBS, 0));
    service.client.close().await;
}

async fn the_records_of_a_worker_are_classified_and_skipped<DB: TestDatabase>() {
    let service = Service::<DB>::start().await;
    let worker = service.client.worker(WorkerOptions::new("credit")).await.expect("it starts");
    let timer = Timer::new("credit", "later");
    let request = AppendRequest::new("")
        .event("sent")
        .followed_by(timer.after(std::time::Duration::from_secs(3600), ""))
        .followed_by(message("credit", P, "bo", ""));
    service.client.append(P, request).await.expect("it is committed");
    service.client.append(P, timer.cancel()).await.expect("it is committed");
    let job = worker.next().await.expect("the message arrives");
    job.complete(Some(AppendRequest::new("").event("received"))).await.expect("it is committed");
    worker.close().await;

    let log = service.log().await;
    service.client.flush().await.expect("everything is applied");
    let own = log.iter().filter(|one| one.event_kind() == EventKind::Application);
    assert_eq!(
        own.clone().filter_map(Transaction::event).collect::<Vec<_>>(),
        ["sent", "received"]
    );
    assert_eq!(service.applied().await, own.map(|one| one.id().0).collect::<Vec<_>>());
    let last = log.last().expect("the log has transactions");
    assert!(last.is_bookkeeping(), "a worker that closes records that it has left");
    let stored = service.callbacks.stored_mark(P).await.expect("it is read");
    assert!(stored >= Some(last.id().mark()), "{stored:?}");
    service.client.close().await;
}

/// Records whether each transaction's group continues, and the id of the group's last member.
#[derive(Default)]
struct GroupEnds(Mutex<Vec<(bool, Option<u64>)>>);

impl SqlApply<Sqlite> for GroupEnds {
    fn events(&self) -> Events {
        Events::all()
    }

    async fn apply(
        &self,
        one: &Transaction,
        _: &mut Connection<'_, Sqlite>,
    ) -> Result<(), CallbackError> {
        let end = one.group().map(|group| group.end().0);
        self.0.lock().expect("nothing panics").push((one.group_continues(), end));
        Ok(())
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_ends_with_its_last_member_that_is_not_skipped() {
    let place = Sqlite::place().await;
    let node = TestNode::start(1);
    let pool = Sqlite::connect(&place).await;
    let callbacks = SqlCallbacks::new(pool, GroupEnds::default());
    callbacks.migrate().await.expect("the table is made");
    let client = Client::connect(node.config(), callbacks.clone()).await.expect("it connects");
    let pair = || AppendRequest::new("").followed_by(message("credit", P, "bo", ""));
    client.append(P, pair().followed_by(pair())).await.expect("it is committed");
    client.flush().await.expect("everything is applied");
    client.close().await;
    let seen = callbacks.application().0.lock().expect("nothing panics");
    assert_eq!(*seen, [(true, Some(2)), (false, Some(2))]);
}
