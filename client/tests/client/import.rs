//! Tests imports on a test cluster. `sim-tests/src/imports.rs` adds kills and the faults of nodes.

use std::ops::Range;
use std::sync::{Arc, Mutex};
use std::time::{Duration, SystemTime};

use futures_util::future::join;
use tokio::time::{sleep, timeout};
use waltz_client::import::{ImportError, ImportOptions, ImportProgress, ImportRow};
use waltz_client::operator::OperatorRequest;
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, LockId, LockKind, Mark, NoDatabase,
    PartitionId, PartitionLocalLock, Query, Tag, Transaction, TransactionId, Utf8,
};

use crate::workers::{P, SECOND, expect, expect_none, options, order};

async fn start() -> (TestCluster, Client) {
    let latency = Duration::from_millis(1);
    let config = TestClusterConfig { partitions: 2, latency, ..Default::default() };
    let cluster = TestCluster::start_with(config).unwrap();
    let client = cluster.client(NoDatabase::newest()).await;
    (cluster, client)
}

fn customers() -> ImportOptions {
    ImportOptions::new("customers")
}

fn row(key: &str, partition: PartitionId) -> ImportRow {
    ImportRow::new(key, partition, AppendRequest::new(key.to_owned()).event("order"))
}

fn rows(keys: Range<u32>) -> Vec<ImportRow> {
    keys.map(|key| row(&key.to_string(), PartitionId(key % 2))).collect()
}

async fn run(
    client: &Client,
    options: ImportOptions,
    rows: Vec<ImportRow>,
) -> Result<(u64, u64, u64), ImportError> {
    let mut import = client.import(options).await?;
    import.add(rows).await?;
    let ImportProgress { read, appended, stored, .. } = import.finish().await?;
    Ok((read, appended, stored))
}

/// The data of all transactions, sorted as numbers are.
async fn logged(client: &Client) -> Vec<String> {
    let mut texts = Vec::new();
    for partition in [P, PartitionId(1)] {
        for one in client.history(partition, &Query::new()).await.unwrap().transactions {
            texts.push(one.data(&Utf8).await.unwrap());
        }
    }
    texts.sort_by_key(|text| (text.len(), text.clone()));
    texts
}

fn texts(keys: Range<u32>) -> Vec<String> {
    keys.map(|key| key.to_string()).collect()
}

#[tokio::test(start_paused = true)]
async fn a_row_keeps_its_locks_tags_labels_and_original_time() {
    let (_cluster, client) = start().await;
    let lock = PartitionLocalLock::new("customer", 17);
    let tag = "city=Oslo".parse::<Tag>().unwrap();
    let request = AppendRequest::new("Ada").append_lock(lock).tag(LockKind::Append, &tag);
    let time = SystemTime::UNIX_EPOCH - Duration::from_micros(1_500_001);
    let mut import = client.import(ImportOptions::new("customers")).await.unwrap();
    import.add([ImportRow::new("17", P, request.label("shop", "north")).time(time)]).await.unwrap();
    assert_eq!(import.finish().await.unwrap().stored, 1);

    let history = client.history(P, &Query::new().lock(lock).lock(tag.lock())).await.unwrap();
    let [one] = &history.transactions[..] else { panic!("{history:?}") };
    assert_eq!((one.import_id(), one.original_time()), (Some("customers"), Some(time)));
    assert_eq!((one.label("shop"), one.tags().collect()), (Some("north"), vec!["city=Oslo"]));
}

#[tokio::test(start_paused = true)]
async fn a_second_run_in_another_order_appends_only_what_is_missing() {
    for options in [customers(), customers().tiny()] {
        let (_cluster, client) = start().await;
        assert_eq!(run(&client, options.clone(), rows(50..150)).await, Ok((100, 100, 100)));
        let reversed = rows(0..200).into_iter().rev().collect();
        assert_eq!(run(&client, options, reversed).await, Ok((200, 100, 200)));
        assert_eq!(logged(&client).await, texts(0..200));
        assert_eq!(run(&client, ImportOptions::new("other"), rows(0..2)).await, Ok((2, 2, 2)));
    }
}

#[tokio::test(start_paused = true)]
async fn a_key_that_is_repeated_with_other_data_is_refused() {
    let (_cluster, client) = start().await;
    let changed = ImportRow::new("0", P, AppendRequest::new("changed").event("order"));
    let in_one_batch = run(&client, customers(), vec![row("0", P), changed.clone()]).await;
    assert_eq!(run(&client, customers(), vec![row("0", P), row("0", P)]).await, Ok((2, 1, 1)));
    for result in [in_one_batch, run(&client, customers(), vec![changed]).await] {
        let error = result.unwrap_err().to_string();
        assert!(error.contains("already belongs to a row with other data"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn without_strict_a_repeated_key_is_appended_once_and_shows_in_the_counts() {
    let (_cluster, client) = start().await;
    let mut import = client.import(customers().strict(false)).await.unwrap();
    let again = || ImportRow::new("0", P, AppendRequest::new("changed"));
    import.add([row("0", P), again()]).await.unwrap();
    let progress = import.add([again(), row("1", P)]).await.unwrap();
    assert_eq!((progress.read, progress.appended, progress.stored), (4, 2, 2));
    assert_eq!(logged(&client).await, texts(0..2));
}

#[tokio::test(start_paused = true)]
async fn a_key_cannot_have_two_kinds_of_event() {
    let empty = || AppendRequest::new("");
    for kinds in [[empty().event("a"), empty().event("b")], [empty().header(1), empty().header(2)]]
    {
        let (_cluster, client) = start().await;
        let both = kinds.map(|request| ImportRow::new("1", P, request));
        let in_one_batch = run(&client, customers(), both.to_vec()).await;
        run(&client, customers(), both[..1].to_vec()).await.unwrap();
        for result in [in_one_batch, run(&client, customers(), both[1..].to_vec()).await] {
            let error = result.unwrap_err().to_string();
            assert!(error.contains("its key already belongs to a row with the"), "{error}");
        }
    }
}

/// Counts rows, and takes each number only after its predecessor, as a foreign key would.
#[derive(Clone, Default)]
struct Chain(Arc<Mutex<u32>>);

impl ClientCallbacks for Chain {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let text: String = transaction.data(&Utf8).await?;
        let mut count = self.0.lock().unwrap();
        if text != count.to_string() {
            return Err(format!("{count} is missing").into());
        }
        *count += 1;
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_long_rehearsal_applies_the_log_and_each_new_row_once_and_appends_nothing() {
    let (_cluster, client) = start().await;
    let copy = Chain::default();
    run(&client, customers(), rows(0..10)).await.unwrap();
    // Each row of the chain needs a row of the other partition.
    let options = customers().strict(false);
    let mut rehearsal = client.rehearse_import(options, copy.clone()).await.unwrap();
    rehearsal.add(rows(0..1040)).await.unwrap();
    let progress = rehearsal.add(rows(1030..1050)).await.unwrap();
    assert_eq!((progress.appended, progress.stored, *copy.0.lock().unwrap()), (1040, 1050, 1050));
    let error = rehearsal.add(rows(1051..1060)).await.unwrap_err().to_string();
    assert!(error.ends_with("1050 is missing"), "{error}");
    assert_eq!(logged(&client).await, texts(0..10));
}

/// Takes the row `order/7` only after the row `7`, as a foreign key would.
#[derive(Clone, Default)]
struct Orders(Arc<Mutex<Vec<String>>>);

impl ClientCallbacks for Orders {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let key: String = transaction.data(&Utf8).await?;
        let mut keys = self.0.lock().unwrap();
        if key.strip_prefix("order/").is_some_and(|it| !keys.iter().any(|known| known == it)) {
            return Err("no such customer".into());
        }
        keys.push(key);
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_rehearsal_refuses_orders_outside_their_customers_partitions() {
    let placements: [fn(u32) -> u32; 4] = [|_| 0, |_| 1, |id| id % 2, |id| id / 2 % 2];
    let table = |prefix: &str, placement: usize| -> Vec<_> {
        let partition = |id| PartitionId(placements[placement](id));
        (0..8).map(|id| row(&format!("{prefix}{id}"), partition(id))).collect()
    };
    for are_customers_imported in [false, true] {
        for (of_customers, of_orders) in (0..4).flat_map(|a| (0..4).map(move |b| (a, b))) {
            let (_cluster, client) = start().await;
            if are_customers_imported {
                run(&client, customers(), table("", of_customers)).await.unwrap();
            }
            let rehearsal = client.rehearse_import(customers(), Orders::default());
            let rows = [table("", of_customers), table("order/", of_orders)].concat();
            match rehearsal.await.unwrap().add(rows).await {
                Ok(_) => assert_eq!(of_customers, of_orders, "{are_customers_imported}"),
                Err(error) => {
                    assert_ne!(of_customers, of_orders, "{error}");
                    assert!(error.to_string().contains("a row of another partition"), "{error}");
                }
            }
        }
    }
}

#[tokio::test(start_paused = true)]
async fn keys_whose_hashes_collide_are_different_rows() {
    let keys = ["aaRvAHjaaAerid", "ad99HMZbpG99Wz"];
    let id = |key| LockId::keyed("waltz-import-row", format!("customers/{key}").as_bytes());
    assert_eq!(id(keys[0]), id(keys[1]));
    let (_cluster, client) = start().await;
    assert_eq!(run(&client, customers(), vec![row(keys[0], P)]).await, Ok((1, 1, 1)));
    for appended in [1, 0] {
        let both = keys.map(|key| row(key, P)).to_vec();
        assert_eq!(run(&client, customers(), both).await, Ok((2, appended, 2)));
    }
    assert_eq!(logged(&client).await, keys);
}

#[tokio::test(start_paused = true)]
async fn two_runs_at_once_append_each_row_once() {
    let (cluster, client) = start().await;
    let rival = cluster.client(NoDatabase::newest()).await;
    let reversed = rows(0..100).into_iter().rev().collect();
    let first = run(&client, customers().tiny(), rows(0..100));
    let (first, second) = join(first, run(&rival, customers().tiny(), reversed)).await;
    let first = first.unwrap();
    let second = second.unwrap();
    assert_eq!((first.1 + second.1, first.2, second.2), (100, 100, 100));
    assert_eq!(logged(&client).await, texts(0..100));
}

#[tokio::test(start_paused = true)]
async fn a_cancelled_call_and_lost_appends_duplicate_nothing() {
    let (cluster, client) = start().await;
    let mut import = client.import(customers().tiny()).await.unwrap();
    cluster.lose_appends(2);
    let mut limit = Duration::ZERO;
    while timeout(limit, import.add(rows(0..60))).await.is_err() {
        limit += Duration::from_millis(1);
    }
    let progress = import.finish().await.unwrap();
    assert_eq!((progress.read, progress.stored), (60, 60));
    assert_eq!(logged(&client).await, texts(0..60));
}

#[tokio::test(start_paused = true)]
async fn a_key_cannot_move_to_another_partition() {
    let (_cluster, client) = start().await;
    let other = PartitionId(1);
    for (keys, number) in [(vec![row("a", P), row("a", other)], 2), (vec![row("0", other)], 1)] {
        run(&client, customers(), rows(0..1)).await.unwrap();
        let error = run(&client, customers(), keys).await.unwrap_err().to_string();
        assert!(error.starts_with(&format!("row {number},")), "{error}");
        assert!(error.contains("already belongs to partition 0"), "{error}");
    }
    assert_eq!(logged(&client).await, texts(0..1));

    // Neither of two concurrent runs can see that before it appends.
    let mut first = client.import(customers()).await.unwrap();
    let mut second = client.import(customers()).await.unwrap();
    first.add([row("b", P)]).await.unwrap();
    second.add([row("b", other)]).await.unwrap();
    assert!(matches!(first.finish().await, Err(ImportError::Duplicate { .. })));
}

#[tokio::test(start_paused = true)]
async fn a_bad_row_is_named() {
    let (_cluster, client) = start().await;
    let empty = AppendRequest::new("");
    let lock = PartitionLocalLock::new("customer", 1);
    let many_locks = (0..1024).fold(empty.clone(), |it, n| it.append_lock(LockId::new("n", n)));
    for (partition, request, reason) in [
        (PartitionId(2), empty.clone(), "no partition 2"),
        (P, AppendRequest::new(vec![0; 2 << 20]), "bytes"),
        (P, many_locks, "locks"),
        (P, empty.clone().write_lock(lock), "use append locks"),
        (P, empty.clone().followed_by(empty.clone()), "is a group"),
        (P, empty.clone().event("waltz-erased"), "Waltz's own"),
        (P, empty.clone().label("", ""), "reserved"),
        (P, empty.clone().label("waltz-import-job", ""), "sets the label"),
    ] {
        let source = [rows(0..4), vec![ImportRow::new("bad", partition, request)], rows(4..8)];
        let error = run(&client, customers(), source.concat()).await.unwrap_err().to_string();
        assert!(error.starts_with("row 5, with the key \"bad\""), "{error}");
        assert!(error.contains(reason), "{error}");
    }
    assert_eq!(run(&client, customers(), rows(0..8)).await.unwrap().2, 8);
    assert_eq!(logged(&client).await, texts(0..8));
    assert!(matches!(client.import(ImportOptions::new("a/b")).await, Err(ImportError::Invalid(_))));
}

#[tokio::test(start_paused = true)]
async fn groups_shrink_to_what_the_client_takes() {
    let (cluster, _) = start().await;
    let mut config = cluster.client_config();
    config.max_pending_bytes = 16;
    let client = cluster.connect(config, NoDatabase::newest()).await.unwrap();
    assert_eq!(run(&client, customers(), rows(0..100)).await, Ok((100, 100, 100)));
}

#[tokio::test(start_paused = true)]
async fn a_trimmed_log_needs_marks_from_before_the_first_run() {
    let (_cluster, client) = start().await;
    let trim = async |start: Mark| {
        client.operate(OperatorRequest::Trim { partition: P, start }).await.unwrap();
        sleep(SECOND).await;
    };
    let first = order(&client, "a", "").await;
    let last = order(&client, "a", "").await;
    trim(first.mark()).await;
    let refusal = run(&client, customers(), rows(0..4)).await.unwrap_err();
    assert!(refusal.to_string().ends_with("they end at 0=1"), "{refusal}");
    let beyond = customers().since(P, TransactionId(99).mark());
    assert!(matches!(run(&client, beyond, rows(0..4)).await, Err(ImportError::Invalid(_))));
    let options = customers().since(P, last.mark());
    assert_eq!(run(&client, options.clone(), rows(0..4)).await, Ok((4, 4, 4)));
    trim(last.mark()).await;
    let mut running = client.import(options.clone()).await.unwrap();
    assert_eq!(running.add(rows(0..4)).await.unwrap().appended, 0);

    let end = client.end_of(P).await.unwrap();
    trim(end).await;
    assert!(matches!(run(&client, options, rows(0..4)).await, Err(ImportError::Trimmed { .. })));
    assert!(matches!(running.add(rows(0..4)).await, Err(ImportError::Read(_))));
    assert_eq!(client.end_of(P).await, Ok(end));
}

#[tokio::test(start_paused = true)]
async fn imported_events_are_jobs_only_on_request() {
    let (_cluster, client) = start().await;
    // One worker folds the rows as they come, and the other scans for them later.
    let early = client.worker(options()).await.unwrap();
    run(&client, customers(), rows(0..40)).await.unwrap();
    let late = waltz_client::workers::WorkerOptions::new("late").event("order");
    let late = client.worker(late).await.unwrap();
    let unpaid = ImportOptions::new("unpaid");
    run(&client, unpaid.clone().jobs(true), vec![row("unpaid", P)]).await.unwrap();
    let copied_label = AppendRequest::new("live").event("order").label("waltz-import", "customers");
    client.append(P, copied_label).await.unwrap();
    for (name, worker) in [("w", early), ("late", late)] {
        assert_eq!(client.worker_status(name).await.unwrap().backlog, 2);
        expect(&worker, "unpaid").await.complete(None).await.unwrap();
        expect(&worker, "live").await.complete(None).await.unwrap();
        expect_none(&worker).await;
    }
    let error = client.import(unpaid).await.unwrap_err().to_string();
    assert!(error.contains("was begun with the option `jobs`"), "{error}");
}
