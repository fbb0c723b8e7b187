//! Tests workers that subscribe to changes of entities, end their exhausted jobs, or read no rows.

use std::convert::Infallible;
use std::future::ready;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use tokio::time::{sleep, timeout};
use waltz_client::testing::TestCluster;
use waltz_client::workers::{
    Exhaustion, FinalFailure, Job, JobFailures, JobState, Worker, WorkerError, WorkerOptions,
    WorkerStart,
};
use waltz_client::{AppendRequest, CallbackError, Client, Entities, Entity, LockId, NoDatabase};

use crate::combined::{Accounts, balance, book};
use crate::gated::{Gated, Mode};
use crate::workers::{P, SECOND, done, expect, expect_none, options, order, results};

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
enum OrderChange {
    Placed { cents: u32 },
    Paid,
    Refunded,
}

#[derive(Debug, Clone, Default)]
struct Order(Vec<OrderChange>);

impl Entity for Order {
    const KIND: &str = "order";
    type Change = OrderChange;

    fn apply(&mut self, change: &OrderChange) {
        self.0.push(change.clone());
    }
}

/// The next release has added a field.
#[derive(Debug, Serialize, Deserialize)]
enum NewChange {
    Placed { cents: u32, currency: String },
}

#[derive(Debug, Clone, Default)]
struct NewOrder;

impl Entity for NewOrder {
    const KIND: &str = "order";
    type Change = NewChange;

    fn apply(&mut self, _: &NewChange) {}
}

type Handled = Result<Option<AppendRequest>, CallbackError>;

fn charges(orders: &Entities<Order>) -> WorkerOptions {
    let options = WorkerOptions::new("charge").changes(orders, &["Placed"]);
    options.start(WorkerStart::Beginning).attempts(2)
}

async fn start() -> (TestCluster, Client, Entities<Order>) {
    let cluster = TestCluster::start();
    let client = cluster.client(NoDatabase::newest()).await;
    let orders = client.entities(1);
    (cluster, client, orders)
}

async fn change(orders: &Entities<Order>, key: &str, change: OrderChange) -> Handled {
    orders.decide(key, move |_| Ok::<_, Infallible>((vec![change.clone()], ()))).await?;
    Ok(None)
}

async fn place_new_order(client: &Client) {
    let placed = || NewChange::Placed { cents: 5, currency: "EUR".to_owned() };
    let orders = client.entities::<NewOrder>(1);
    orders.decide("17", move |_| Ok::<_, Infallible>((vec![placed()], ()))).await.unwrap();
}

async fn next(worker: &Worker) -> Job {
    timeout(600 * SECOND, worker.next()).await.unwrap().unwrap()
}

/// Runs a worker's loop until no job is due or retrying, and expects that none is parked.
async fn until_idle(client: &Client, work: impl Future<Output = ()>) {
    tokio::select! {
        () = work => panic!("the worker was closed"),
        parked = client.wait_for_jobs_with(600 * SECOND, JobFailures::Retry) => assert_eq!(parked, Ok(Vec::new())),
    }
}

#[tokio::test(start_paused = true)]
async fn each_subscribed_change_of_a_transaction_is_a_job_of_its_own() {
    let (_cluster, client, orders) = start().await;
    let placed = |cents| OrderChange::Placed { cents };
    let changes = [vec![placed(1), OrderChange::Paid, placed(2)], vec![placed(3)]];
    let decide = move |_: [&Order; 2]| Ok::<_, Infallible>((changes.clone(), ()));
    orders.decide_together(["a", "b"], decide).await.unwrap();
    change(&orders, "a", OrderChange::Paid).await.unwrap();
    let mut ids = Vec::new();
    for (key, cents) in [("a", 1), ("a", 2), ("b", 3)] {
        // Each change is handled by a new process, which has to find out from the log where to go on.
        let worker = client.worker(charges(&orders)).await.unwrap();
        let failing = next(&worker).await;
        ids.push(failing.id());
        assert_eq!(failing.attempt(), 1);
        failing.fail("the provider is down").await.unwrap();
        let job = next(&worker).await;
        assert_eq!(
            (job.key().as_deref(), job.change::<Order>()),
            (Some(key), Some(&placed(cents)))
        );
        assert_eq!(Some(&job.id()), ids.last());
        if cents == 2 {
            job.finish_with(|builder| ready(Ok(builder.decline(()))));
            job.complete(None).await.unwrap();
        } else {
            job.complete(Some(done())).await.unwrap();
        }
        worker.close().await;
    }
    expect_none(&client.worker(charges(&orders)).await.unwrap()).await;
    ids.dedup();
    assert_eq!((ids.len(), results(&client).await), (3, 2));
    assert_eq!(client.worker_status("charge").await.unwrap().backlog, 0);
}

#[tokio::test(start_paused = true)]
async fn a_change_is_ordered_by_its_own_entity() {
    let (_cluster, client, orders) = start().await;
    let placed = |cents| OrderChange::Placed { cents };
    let salary =
        move |_: [&Order; 2]| Ok::<_, Infallible>(([vec![placed(1)], vec![placed(2)]], ()));
    orders.decide_together(["acme", "ada"], salary).await.unwrap();
    change(&orders, "ada", placed(3)).await.unwrap();
    let worker = client.worker(charges(&orders)).await.unwrap();
    for cents in 1..=3 {
        let job = next(&worker).await;
        assert_eq!(job.change::<Order>(), Some(&placed(cents)));
        expect_none(&worker).await;
        job.complete(None).await.unwrap();
    }

    // An entity without a subscribed change orders nothing.
    let paying =
        move |_: [&Order; 2]| Ok::<_, Infallible>(([vec![placed(4)], vec![OrderChange::Paid]], ()));
    for payer in ["ada", "bo"] {
        orders.decide_together([payer, "fees"], paying).await.unwrap();
    }
    let running = [next(&worker).await, next(&worker).await];
    assert!(running.iter().all(|job| job.attempt() == 1));
    assert_ne!(running[0].key(), running[1].key());
}

#[tokio::test(start_paused = true)]
async fn changes_of_other_types_are_not_listed_as_jobs() {
    let (_cluster, client, orders) = start().await;
    client.worker(charges(&orders)).await.unwrap().close().await;
    for key in 0..20 {
        change(&orders, &key.to_string(), OrderChange::Paid).await.unwrap();
    }
    change(&orders, "0", OrderChange::Placed { cents: 1 }).await.unwrap();
    let jobs = client.worker_jobs("charge", None, 100).await.unwrap();
    assert_eq!(Vec::from_iter(jobs.iter().map(|job| job.state)), [JobState::Ready]);
    assert_eq!(client.worker_status("charge").await.unwrap().backlog, 1);
}

#[tokio::test(start_paused = true)]
async fn the_jobs_of_a_large_transaction_decode_each_change_at_most_twice() {
    static DECODED: AtomicUsize = AtomicUsize::new(0);

    #[derive(Clone, Serialize, Deserialize)]
    #[serde(from = "u32")]
    struct Counted(u32);

    impl From<u32> for Counted {
        fn from(number: u32) -> Self {
            DECODED.fetch_add(1, Ordering::Relaxed);
            Self(number)
        }
    }

    #[derive(Clone, Default)]
    struct Counter;

    impl Entity for Counter {
        const KIND: &str = "counter";
        type Change = Counted;

        fn apply(&mut self, _: &Counted) {}
    }

    let (_cluster, client, _) = start().await;
    let counters = client.entities::<Counter>(1);
    let worker = client.worker(WorkerOptions::new("count").changes(&counters, &[])).await.unwrap();
    let many = |_: &Counter| Ok::<_, Infallible>(((0..50).map(Counted).collect(), ()));
    counters.decide("a", many).await.unwrap();
    DECODED.store(0, Ordering::Relaxed);
    for number in 0..50 {
        let job = next(&worker).await;
        assert_eq!(job.change::<Counter>().unwrap().0, number);
        job.complete(None).await.unwrap();
    }
    assert_eq!(DECODED.load(Ordering::Relaxed), 99);
}

#[tokio::test(start_paused = true)]
async fn an_exhausted_job_is_ended_once_and_its_handler_does_not_run_again() {
    let (_cluster, client, orders) = start().await;
    let options = charges(&orders).timeout(SECOND / 2).backoff(SECOND / 100);
    let worker = client.worker(options).await.unwrap();
    // The provider accepts 1, declines 2, fails for 3, and does not answer for 4.
    let charged = Mutex::new(Vec::new());
    let charge_card = async |job: &Job, cents: u32| -> Result<(), CallbackError> {
        charged.lock().unwrap().push(job.key().unwrap().into_owned());
        match cents {
            1 => Ok(()),
            2 => Err(FinalFailure::new("declined").into()),
            3 => Err("no connection".into()),
            _ => std::future::pending().await,
        }
    };
    let voids = AtomicUsize::new(0);
    let void_charge = async |_: String| match voids.fetch_add(1, Ordering::Relaxed) {
        ..5 => Err("no connection"),
        _ => Ok(()),
    };
    for cents in 1..=4 {
        change(&orders, &cents.to_string(), OrderChange::Placed { cents }).await.unwrap();
    }
    let charge = async |job: &Job| {
        let Some(OrderChange::Placed { cents }) = job.change::<Order>() else { return Ok(None) };
        charge_card(job, *cents).await?;
        change(&orders.within(job), &job.key().unwrap(), OrderChange::Paid).await
    };
    let refund = async |job: &Job, exhaustion: &Exhaustion| {
        if exhaustion.call_may_have_happened {
            void_charge(job.id()).await?;
        }
        change(&orders.within(job), &job.key().unwrap(), OrderChange::Refunded).await
    };
    until_idle(&client, worker.run_with(8, charge, refund)).await;
    for (key, outcome) in [
        ("1", OrderChange::Paid),
        ("2", OrderChange::Refunded),
        ("3", OrderChange::Refunded),
        ("4", OrderChange::Refunded),
    ] {
        assert_eq!(orders.read(key, |order| order.0[1..].to_vec()).await.unwrap(), [outcome]);
    }
    let mut charged = charged.into_inner().unwrap();
    charged.sort();
    assert_eq!(charged, ["1", "2", "3", "3", "4", "4"]);
}

#[tokio::test(start_paused = true)]
async fn exhaustion_outlasts_its_process_and_only_a_final_failure_parks_the_job() {
    let (_cluster, client, _) = start().await;
    let options = || options().attempts(1).hand_out_exhausted();
    let worker = client.worker(options()).await.unwrap();
    order(&client, "a", "").await;
    expect(&worker, "").await.fail("ada@example.com has no card").await.unwrap();
    worker.close().await;
    let worker = client.worker(options()).await.unwrap();
    let job = expect(&worker, "").await;
    let Exhaustion { attempts, reason, .. } = job.exhaustion().unwrap();
    assert!(*attempts == 1 && reason.starts_with("the handler has failed"), "{reason}");
    job.fail_with(FinalFailure::new("no such charge").into()).await.unwrap();
    assert_eq!(client.worker_status("w").await.unwrap().parked, 1);
}

#[tokio::test(start_paused = true)]
async fn a_change_with_an_unknown_field_uses_no_attempt_and_moves_to_a_newer_process() {
    let (cluster, client, orders) = start().await;
    let old = client.worker(charges(&orders)).await.unwrap();
    place_new_order(&client).await;
    timeout(60 * SECOND, old.next()).await.unwrap_err();
    assert!(matches!(old.problems()[&P], WorkerError::UnreadableChange { .. }));
    let upgraded = cluster.client(NoDatabase::newest()).await;
    let options = WorkerOptions::new("charge").changes(&upgraded.entities::<NewOrder>(1), &[]);
    let new = upgraded.worker(options).await.unwrap();
    let job = tokio::select! {
        job = next(&new) => job,
        job = old.next() => panic!("the old release got {job:?}"),
    };
    assert!(job.attempt() == 1 && job.change::<NewOrder>().is_some());
}

#[tokio::test(start_paused = true)]
async fn an_old_process_leaves_an_added_type_of_change_to_a_newer_one() {
    let (_cluster, client, orders) = start().await;
    let newer = || WorkerOptions::new("charge").changes(&orders, &["Placed", "Refunded"]);
    let old = client.worker(charges(&orders)).await.unwrap();
    client.worker(newer()).await.unwrap().close().await;
    change(&orders, "a", OrderChange::Refunded).await.unwrap();
    change(&orders, "b", OrderChange::Paid).await.unwrap();
    change(&orders, "b", OrderChange::Placed { cents: 1 }).await.unwrap();
    let job = next(&old).await;
    assert_eq!(job.change::<Order>(), Some(&OrderChange::Placed { cents: 1 }));
    job.complete(None).await.unwrap();
    timeout(60 * SECOND, old.next()).await.unwrap_err();
    assert!(matches!(old.problems()[&P], WorkerError::UnreadableChange { .. }));
    let new = client.worker(newer()).await.unwrap();
    let job = tokio::select! {
        job = next(&new) => job,
        job = old.next() => panic!("the old release got {job:?}"),
    };
    assert_eq!((job.attempt(), job.change::<Order>()), (1, Some(&OrderChange::Refunded)));
}

#[tokio::test(start_paused = true)]
async fn a_removed_type_of_change_needs_a_higher_version_and_parks_its_jobs() {
    let (_cluster, client, orders) = start().await;
    let all = WorkerOptions::new("charge").changes(&orders, &[]);
    client.worker(all).await.unwrap().close().await;
    change(&orders, "a", OrderChange::Refunded).await.unwrap();
    let misspelled = WorkerOptions::new("w").changes(&orders, &["Plaecd"]);
    for (options, text) in [(charges(&orders), "set its version to 1"), (misspelled, "Plaecd")] {
        let error = client.worker(options).await.unwrap_err().to_string();
        assert!(error.contains(text), "{error}");
    }
    expect_none(&client.worker(charges(&orders).version(1)).await.unwrap()).await;
    assert_eq!(client.worker_status("charge").await.unwrap().parked, 1);
}

#[tokio::test(start_paused = true)]
async fn a_handler_of_whole_transactions_gets_no_job_of_a_subscription() {
    let (_cluster, client, orders) = start().await;
    let whole = WorkerOptions::new("charge").event("order").key("key.0");
    let old = client.worker(whole).await.unwrap();
    let error = client.worker(charges(&orders)).await.unwrap_err().to_string();
    assert!(error.contains("set its version to 1"), "{error}");
    client.worker(charges(&orders).version(1)).await.unwrap().close().await;
    change(&orders, "a", OrderChange::Placed { cents: 1 }).await.unwrap();
    timeout(60 * SECOND, old.next()).await.unwrap_err();
    old.close().await;
    let new = client.worker(charges(&orders).version(1)).await.unwrap();
    assert_eq!(next(&new).await.attempt(), 1);
}

#[tokio::test(start_paused = true)]
async fn a_job_that_decides_on_an_unreadable_entity_waits_for_its_repair() {
    for is_final in [false, true] {
        let (_cluster, client, orders) = start().await;
        let options = WorkerOptions::new("w").event("due").attempts(1).max_backoff(SECOND);
        let worker = client.worker(options).await.unwrap();
        place_new_order(&client).await;
        let blocking = client.end_of(P).await.unwrap().id().unwrap();
        client.append(P, AppendRequest::new("").event("due")).await.unwrap();
        let pay = async |job: &Job| {
            let orders = orders.within(job);
            if !is_final {
                return change(&orders, "17", OrderChange::Paid).await;
            }
            job.finish_with(move |builder| {
                let orders = orders.clone();
                async move {
                    change(&orders, "17", OrderChange::Paid).await.map(|_| builder.decline(()))
                }
            });
            Ok(None)
        };
        let repair = async {
            sleep(3 * SECOND).await;
            let status = client.worker_status("w").await.unwrap();
            assert_eq!((status.backlog, status.parked), (1, 0));
            orders.repair("17", blocking, Vec::new(), "it was a test").await.unwrap();
        };
        let repaired = async {
            repair.await;
            client.wait_for_jobs(60 * SECOND).await.unwrap();
        };
        tokio::select! {
            () = worker.run(1, pay) => panic!("the worker was closed"),
            () = repaired => {}
        }
        assert_eq!(orders.read("17", |order| order.0.clone()).await.unwrap(), [OrderChange::Paid]);
    }
}

#[tokio::test(start_paused = true)]
async fn a_worker_that_reads_no_rows_does_not_wait_for_a_stalled_database() {
    for mode in [Mode::Fails, Mode::Hangs] {
        let (cluster, client, _) = start().await;
        let service = cluster.client(Gated::new(mode)).await;
        let worker = service.worker(options().reads_no_rows()).await.unwrap();
        order(&client, "a", "first").await;
        order(&client, "a", "second").await;
        expect(&worker, "first").await.complete(Some(done())).await.unwrap();
        let job = expect(&worker, "second").await;
        job.finish_with(|mut builder| {
            builder.event("done");
            ready(Ok(builder.commit(())))
        });
        job.complete(None).await.unwrap();
        assert_eq!(results(&client).await, 2);
        assert!(worker.close_within(10 * SECOND).await);
    }
}

#[tokio::test(start_paused = true)]
async fn jobs_for_one_busy_entity_run_about_once_each() {
    const JOBS: usize = 300;
    for (is_final, has_lock) in [(false, false), (true, false), (true, true)] {
        let (_cluster, client, _) = start().await;
        let accounts: Accounts = client.entities(1);
        let worker = client.worker(WorkerOptions::new("w").event("order")).await.unwrap();
        let events = (0..JOBS).map(|_| AppendRequest::new("").event("order"));
        client.append(P, events.reduce(AppendRequest::followed_by).unwrap()).await.unwrap();
        let runs = AtomicUsize::new(0);
        let decisions = Arc::new(AtomicUsize::new(0));
        let credit = async |job: &Job| {
            runs.fetch_add(1, Ordering::Relaxed);
            let accounts = accounts.within(job);
            if !is_final {
                book(&accounts, 1, |_| {}).await?;
                return Ok(None);
            }
            let (decisions, lock) =
                (decisions.clone(), LockId::new("order", job.transaction().id().0));
            job.finish_with(move |mut builder| {
                decisions.fetch_add(1, Ordering::Relaxed);
                let accounts = accounts.clone();
                async move {
                    book(&accounts, 1, |_| {}).await?;
                    builder.event("done").write_lock(lock);
                    Ok(if has_lock { builder.commit(()) } else { builder.decline(()) })
                }
            });
            Ok(None)
        };
        until_idle(&client, worker.run(8, credit)).await;
        assert_eq!(balance(&client).await, JOBS as i64);
        let (runs, decisions) = (runs.into_inner(), decisions.load(Ordering::Relaxed));
        assert!(runs.max(decisions) <= JOBS + JOBS / 50, "{runs} runs and {decisions} decisions");
    }
}
