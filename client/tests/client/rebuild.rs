//! Tests a second copy that is built beside the serving one: its progress, its retention hold, and what it refuses.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::sleep;
use waltz_client::errors::{FeedError, RebuildError};
use waltz_client::operator::{NodeId, OperatorRequest};
use waltz_client::testing::TestCluster;
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, ClientConfig, CreationId, DatabaseFact,
    FeedStart, Mark, NoDatabase, PartitionId, Partitions, Rebuild, RebuildOptions, RebuildProgress,
    StoredFact, Transaction, TransactionId,
};

use crate::gated::{Gated, Mode, P, SECOND, append};

const HOLD: &str = "rebuild.v2";

/// A copy that keeps only its marks. Clones are further runs on the same copy.
#[derive(Clone, Default)]
struct Tables {
    marks: Arc<Mutex<BTreeMap<PartitionId, Position>>>,
    time_per_transaction: Duration,
    /// If set, each transaction fails unless the cluster's hold precedes it.
    observer: Option<Client>,
}

type Position = (Mark, Option<CreationId>);

impl Tables {
    fn update(&self, partition: PartitionId, change: impl FnOnce(&mut Position)) -> Position {
        let mut marks = self.marks.lock().unwrap();
        let position = marks.entry(partition).or_default();
        change(position);
        *position
    }
}

impl ClientCallbacks for Tables {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        Ok(self.update(partition, |_| {}).0)
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        let (mark, log) = self.update(partition, |_| {});
        Ok(FeedStart { start: mark.into(), log })
    }

    async fn follow(&self, partition: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        self.update(partition, |position| position.1 = Some(log));
        Ok(())
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let partition = transaction.partition();
        let id = transaction.id();
        if let Some(observer) = &self.observer {
            let hold = observer.consumer_marks(HOLD).await?;
            assert_eq!(hold.partitions().count(), 4, "it reads before it holds");
            assert!(!hold.mark(partition).includes(id), "the hold is ahead of the copy");
        }
        sleep(self.time_per_transaction).await;
        self.update(partition, |position| position.0 = id.mark());
        Ok(())
    }
}

/// A cluster with transactions in partition [`P`], and their writer.
async fn log_of(transactions: usize) -> (TestCluster, Client) {
    let cluster = TestCluster::with_partitions(4);
    let writer = cluster.client(NoDatabase::newest()).await;
    for _ in 0..transactions {
        append(&writer).await;
    }
    (cluster, writer)
}

/// Its little credit keeps the batches small, so that the mark moves steadily.
async fn start(cluster: &TestCluster, copy: impl ClientCallbacks) -> Result<Rebuild, RebuildError> {
    let config = ClientConfig { credit_bytes: 4096, ..cluster.client_config() };
    cluster.rebuild(config, copy, RebuildOptions::new("v2")).await
}

async fn until(rebuild: &mut Rebuild, holds: impl Fn(&RebuildProgress) -> bool) -> RebuildProgress {
    for _ in 0..100 {
        let progress = rebuild.progress().await.expect("the copy can catch up");
        if holds(&progress) {
            return progress;
        }
    }
    panic!("it stays at {:?}", rebuild.progress().await);
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_reports_its_rate_and_the_time_left_and_then_stays_current() {
    let (cluster, writer) = log_of(400).await;
    let copy = Tables { time_per_transaction: SECOND / 20, ..Tables::default() };
    let mut rebuild = start(&cluster, copy.clone()).await.expect("it starts");
    let halfway = until(&mut rebuild, |progress| progress.applied >= 200).await;
    assert!(!halfway.is_caught_up && halfway.total == 400 && halfway.problem.is_none());
    assert!(matches!(halfway.per_second, Some(18..=22)), "{halfway:?}");
    assert!(matches!(halfway.time_left.map(|left| left.as_secs()), Some(8..=11)), "{halfway:?}");
    assert!(halfway.to_string().contains("of 400 transactions applied (5"), "{halfway}");

    let end = until(&mut rebuild, |progress| progress.is_caught_up).await;
    assert_eq!(end.to_string(), "caught up: 400 transactions applied");
    let id = append(&writer).await;
    sleep(SECOND).await;
    assert_eq!(copy.high_water_mark(P).await.unwrap(), id.mark());
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_is_slower_than_the_log_never_catches_up() {
    let (cluster, writer) = log_of(30).await;
    let copy = Tables { time_per_transaction: SECOND / 10, ..Tables::default() };
    let mut rebuild = start(&cluster, copy).await.expect("it starts");
    tokio::spawn(async move {
        loop {
            append(&writer).await;
            sleep(SECOND / 20).await;
        }
    });
    let progress = until(&mut rebuild, |now| now.is_caught_up || now.applied > 100).await;
    assert!(!progress.is_caught_up && progress.time_left.is_none(), "{progress:?}");
    assert!(progress.to_string().ends_with("not gaining on the log"), "{progress}");
}

#[tokio::test(start_paused = true)]
async fn the_hold_precedes_every_read_follows_the_copy_and_outlives_the_process() {
    let (cluster, writer) = log_of(5).await;
    writer.advance_consumer(P, "v2", Mark::at(TransactionId(1))).await.expect("it is stored");
    let held = async |name| writer.consumer_marks(name).await.expect("it is known").mark(P);
    let empty = || Tables { observer: Some(writer.clone()), ..Tables::default() };
    let copy = empty();
    // The second run continues the copy. Before the third, it was emptied.
    for copy in [copy.clone(), copy, empty()] {
        let id = append(&writer).await;
        let mut rebuild = start(&cluster, copy).await.expect("it starts");
        assert_eq!(rebuild.consumer(), HOLD);
        until(&mut rebuild, |progress| progress.is_caught_up).await;
        drop(rebuild);
        sleep(SECOND).await;
        assert_eq!(held(HOLD).await, id.mark());
    }
    assert_eq!(held("v2").await, Mark::at(TransactionId(1)), "another consumer has moved");
}

#[tokio::test(start_paused = true)]
async fn a_partition_that_is_added_later_is_applied_and_held() {
    let (cluster, writer) = log_of(0).await;
    let mut rebuild = start(&cluster, Tables::default()).await.expect("it starts");
    writer.operate(OperatorRequest::AddPartitions { partitions: 5 }).await.expect("it is added");
    sleep(5 * SECOND).await;
    let id = writer.append(PartitionId(4), AppendRequest::new("new")).await.expect("it commits");
    assert_eq!(until(&mut rebuild, |progress| progress.is_caught_up).await.applied, 1);
    let hold = writer.consumer_marks(HOLD).await.expect("it is known");
    assert_eq!(hold.mark(PartitionId(4)), id.mark());
}

#[tokio::test(start_paused = true)]
async fn the_marks_of_another_copy_are_refused_unless_it_is_adopted() {
    // A serving copy that has applied nothing yet has stored the log's id.
    for transactions in [0, 3] {
        let (cluster, writer) = log_of(transactions).await;
        let copy = Tables::default();
        let serving = cluster.client(copy.clone()).await;
        serving.flush().await.expect("it applies");
        // A refusal leaves no hold, which would make the next attempt look like a restart.
        for _ in 0..2 {
            let refused = start(&cluster, copy.clone()).await;
            assert!(matches!(refused, Err(RebuildError::MarksInUse { .. })), "{refused:?}");
        }
        serving.close().await;
        append(&writer).await;
        let options = RebuildOptions::new("v1").adopt(true);
        let mut old = cluster.rebuild(cluster.client_config(), copy, options).await.unwrap();
        let progress = until(&mut old, |progress| progress.is_caught_up).await;
        assert_eq!(progress.applied, transactions as u64 + 1);
    }
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_that_would_apply_nothing_or_has_no_name_is_refused() {
    let (cluster, _) = log_of(0).await;
    let config = || cluster.client_config();
    let named = RebuildOptions::new;
    let results = [
        start(&cluster, NoDatabase::newest()).await,
        cluster
            .rebuild(config().partitions(Partitions::none()), Tables::default(), named("v2"))
            .await,
        cluster.rebuild(config(), Tables::default(), named("")).await,
    ];
    for result in results {
        assert!(matches!(result, Err(RebuildError::Invalid(_))), "{result:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_copy_that_needs_trimmed_transactions_or_another_log_fails() {
    let (cluster, writer) = log_of(5).await;
    let start_of_log = Mark::at(TransactionId(2));
    let trim = OperatorRequest::Trim { partition: P, start: start_of_log };
    writer.operate(trim).await.expect("it is trimmed");
    let error = start(&cluster, Tables::default()).await.unwrap().progress().await.unwrap_err();
    assert!(matches!(error, FeedError::Trimmed { start, .. } if start == start_of_log), "{error}");

    // Its mark is at the end of this log, which must not count as caught up.
    let other = Tables::default();
    other.update(P, |position| *position = (Mark::at(TransactionId(4)), Some(CreationId(7))));
    cluster.set_latency(SECOND / 20);
    let error = start(&cluster, other).await.unwrap().progress().await.unwrap_err();
    assert!(matches!(error, FeedError::OtherLog { .. }), "{error}");
}

#[tokio::test(start_paused = true)]
async fn a_failing_apply_and_an_outage_are_reported_and_survived() {
    let (cluster, _) = log_of(1).await;
    let copy = Gated::new(Mode::Fails);
    let mut rebuild = start(&cluster, copy.clone()).await.expect("it starts");
    let progress = rebuild.progress().await.expect("it keeps trying");
    assert!(progress.to_string().contains("the disk is full"), "{progress}");
    copy.set(Mode::Applies);
    until(&mut rebuild, |progress| progress.is_caught_up).await;

    cluster.stop_node(NodeId(1)).await;
    let progress = rebuild.progress().await.expect("it keeps trying");
    assert!(!progress.is_caught_up && progress.problem.is_some(), "{progress:?}");
    cluster.start_node(NodeId(1));
    until(&mut rebuild, |progress| progress.is_caught_up).await;
}

#[tokio::test(start_paused = true)]
async fn a_rebuild_that_stops_making_progress_says_why_and_gives_no_estimate() {
    for (mode, reason, reports) in
        [(Mode::Fails, "another partition", 7), (Mode::Hangs, "waits for a lock", 12)]
    {
        let (cluster, writer) = log_of(50).await;
        let copy = Gated::new(Mode::Hangs);
        let mut rebuild = start(&cluster, copy.clone()).await.expect("it starts");
        rebuild.progress().await.expect("it reports");
        copy.set(Mode::Applies);
        let mut progress = until(&mut rebuild, |progress| progress.is_caught_up).await;
        copy.set(mode);
        append(&writer).await;
        for _ in 0..reports {
            progress = rebuild.progress().await.expect("it keeps trying");
        }
        assert!(progress.time_left.is_none(), "{progress}");
        assert!(progress.to_string().contains(reason), "{progress}");
    }
}

/// A copy that implements `stored_mark`, and stores no facts.
#[derive(Clone, Default)]
struct MarksTable(Tables);

impl ClientCallbacks for MarksTable {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        self.0.high_water_mark(partition).await
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        self.0.feed_start(partition).await
    }

    async fn follow(&self, partition: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        self.0.follow(partition, log).await
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.0.apply_transaction(transaction).await
    }

    async fn stored_mark(&self, partition: PartitionId) -> Result<Option<Mark>, CallbackError> {
        self.high_water_mark(partition).await.map(Some)
    }
}

/// A copy that stores facts apart from its marks.
#[derive(Clone, Default)]
struct WithFacts(Tables, Arc<Mutex<BTreeMap<String, u64>>>);

impl ClientCallbacks for WithFacts {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        assert!(partition.0 < 4, "the log has no partition {partition}");
        self.0.high_water_mark(partition).await
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.0.apply_transaction(transaction).await
    }

    async fn stored_mark(&self, partition: PartitionId) -> Result<Option<Mark>, CallbackError> {
        self.high_water_mark(partition).await.map(Some)
    }

    async fn read_fact(&self, fact: &DatabaseFact) -> Result<StoredFact, CallbackError> {
        Ok(self
            .1
            .lock()
            .unwrap()
            .get(&fact.key())
            .copied()
            .map_or(StoredFact::Absent, StoredFact::Value))
    }

    async fn record_fact(&self, fact: &DatabaseFact, value: u64) -> Result<(), CallbackError> {
        self.1.lock().unwrap().insert(fact.key(), value);
        Ok(())
    }
}

async fn assert_restart_checks_the_owner<C: ClientCallbacks + Clone + Default>() {
    let (cluster, _writer) = log_of(3).await;
    let own = C::default();
    let other = C::default();
    for (name, copy) in [("v2", &own), ("v3", &other)] {
        let started =
            cluster.rebuild(cluster.client_config(), copy.clone(), RebuildOptions::new(name));
        let mut rebuild = started.await.expect("it starts");
        until(&mut rebuild, |progress| progress.is_caught_up).await;
        rebuild.close().await;
    }
    let refused = start(&cluster, other).await;
    assert!(matches!(refused, Err(RebuildError::MarksInUse { .. })), "{refused:?}");
    start(&cluster, own).await.expect("it continues its own copy");
}

#[tokio::test(start_paused = true)]
async fn a_restart_finds_the_owner_of_a_copy_among_its_facts() {
    assert_restart_checks_the_owner::<WithFacts>().await;
}

#[tokio::test(start_paused = true)]
async fn callbacks_with_only_a_stored_mark_still_record_their_owner() {
    assert_restart_checks_the_owner::<MarksTable>().await;
}

/// Returns the last report of a replay.
async fn run_replay(
    cluster: &TestCluster,
    copy: impl ClientCallbacks,
    adopts: bool,
) -> Result<RebuildProgress, RebuildError> {
    let options = RebuildOptions::replay().adopt(adopts);
    let mut replay = cluster.rebuild(cluster.client_config(), copy, options).await?;
    let last = until(&mut replay, |progress| progress.is_caught_up || progress.has_failed).await;
    replay.close().await;
    Ok(last)
}

#[tokio::test(start_paused = true)]
async fn a_replay_holds_nothing_and_cannot_pass_without_applying_the_log() {
    let (cluster, writer) = log_of(0).await;
    let empty = run_replay(&cluster, Tables::default(), false).await.unwrap();
    assert!(empty.has_failed && empty.to_string().contains("the log is empty"), "{empty}");

    append(&writer).await;
    let copy = Tables::default();
    let first = run_replay(&cluster, copy.clone(), false).await.unwrap();
    assert_eq!(first.to_string(), "caught up: 1 transactions applied");
    assert_eq!(writer.consumer_marks("rebuild.").await.unwrap().partitions().count(), 0);

    append(&writer).await;
    let again = run_replay(&cluster, copy.clone(), false).await;
    assert!(matches!(again, Err(RebuildError::DatabaseInUse { .. })), "{again:?}");
    assert_eq!(run_replay(&cluster, copy, true).await.unwrap().applied, 2);
}

/// Fails in partition [`P`] until partition 1 has applied so many transactions.
struct Dependent(Tables, u64);

impl ClientCallbacks for Dependent {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        self.0.high_water_mark(partition).await
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let other = self.0.high_water_mark(PartitionId(1)).await?;
        if transaction.partition() == P && other.count() < self.1 {
            return Err("a row is missing".into());
        }
        self.0.apply_transaction(transaction).await
    }
}

#[tokio::test(start_paused = true)]
async fn a_replay_fails_only_once_no_other_partition_can_bring_the_missing_row() {
    let (cluster, writer) = log_of(1).await;
    writer.append(PartitionId(1), AppendRequest::new("")).await.unwrap();
    let slow = || Tables { time_per_transaction: 20 * SECOND, ..Tables::default() };
    assert!(run_replay(&cluster, Dependent(slow(), 1), false).await.unwrap().is_caught_up);

    // The replay has to end although another partition stays busy.
    tokio::spawn(async move {
        while writer.append(PartitionId(2), AppendRequest::new("")).await.is_ok() {
            sleep(SECOND / 2).await;
        }
    });
    let failed = run_replay(&cluster, Dependent(Tables::default(), 2), false).await.unwrap();
    assert!(failed.has_failed && failed.to_string().contains("a row is missing"), "{failed}");
}
