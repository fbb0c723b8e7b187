//! Tests workers whose application is blocked, or whose database goes back.

use std::sync::{Arc, Mutex};

use tokio::sync::RwLock;
use tokio::time::{sleep, timeout};
use waltz_client::errors::DatabaseWentBack;
use waltz_client::workers::JobError;
use waltz_client::{CallbackError, ClientCallbacks, Mark, PartitionId, Transaction};

use crate::workers::{P, SECOND, done, expect, options, order, results, start};

#[derive(Clone, Default)]
struct Database {
    marks: Arc<Mutex<[Mark; 2]>>,
    /// A writer blocks `apply`.
    gate: Arc<RwLock<()>>,
}

impl ClientCallbacks for Database {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(self.marks.lock().unwrap()[partition.0 as usize])
    }

    async fn stored_mark(&self, partition: PartitionId) -> Result<Option<Mark>, CallbackError> {
        self.high_water_mark(partition).await.map(Some)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let _open = self.gate.read().await;
        let mark = &mut self.marks.lock().unwrap()[transaction.partition().0 as usize];
        if mark.next() != transaction.id() {
            return Err(DatabaseWentBack::new("rows are missing").into());
        }
        *mark = transaction.id().mark();
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_process_whose_apply_is_blocked_keeps_its_job_and_gives_up_those_it_cannot_start() {
    let (cluster, client, other) = start(options()).await;
    let database = Database::default();
    let blocked = cluster.client(database.clone()).await.worker(options()).await.unwrap();
    order(&client, "a", "a1").await;
    let job = expect(&blocked, "a1").await;
    let gate = database.gate.write().await;
    tokio::spawn(async move { other.run(1, async |_| Ok(Some(done()))).await });
    for key in 0..8 {
        order(&client, &key.to_string(), "").await;
    }
    timeout(20 * SECOND, blocked.next()).await.unwrap_err();
    assert_eq!(results(&client).await, 8);
    drop(gate);
    job.complete(Some(done())).await.unwrap();
    assert_eq!(results(&client).await, 9);
}

#[tokio::test(start_paused = true)]
async fn no_job_starts_or_commits_while_the_database_lacks_its_transaction() {
    let (cluster, client, _) = start(options()).await;
    let database = Database::default();
    let worker = cluster.client(database.clone()).await.worker(options()).await.unwrap();
    for key in ["a", "b"] {
        order(&client, key, key).await;
    }
    let job = expect(&worker, "a").await;
    sleep(SECOND / 2).await;
    let gate = database.gate.write().await;
    database.marks.lock().unwrap()[P.0 as usize] = Mark::NONE;
    assert_eq!(job.complete(Some(done())).await, Err(JobError::Lost));
    timeout(SECOND, worker.next()).await.unwrap_err();
    drop(gate);
    expect(&worker, "a").await.complete(Some(done())).await.unwrap();

    sleep(SECOND / 2).await;
    database.marks.lock().unwrap()[P.0 as usize] = Mark::NONE;
    let job = expect(&worker, "b").await;
    assert!(database.marks.lock().unwrap()[P.0 as usize].includes(job.transaction().id()));
}

#[tokio::test(start_paused = true)]
async fn a_result_is_dropped_if_a_decision_was_the_first_to_notice_that_the_database_went_back() {
    let (cluster, client, _) = start(options()).await;
    let database = Database::default();
    let service = cluster.client(database.clone()).await;
    let worker = service.worker(options()).await.unwrap();
    order(&client, "a", "a").await;
    let job = expect(&worker, "a").await;
    sleep(SECOND / 2).await;
    database.marks.lock().unwrap()[P.0 as usize] = Mark::NONE;
    let decided = service.submit_fn(P, move |builder| {
        let stored = database.marks.lock().unwrap()[P.0 as usize];
        std::future::ready(match stored < builder.high_water_mark() {
            true => Err(DatabaseWentBack::new("rows are missing").into()),
            false => Ok(builder.decline(())),
        })
    });
    decided.await.unwrap();
    assert_eq!(job.complete(Some(done())).await, Err(JobError::Lost));
}
