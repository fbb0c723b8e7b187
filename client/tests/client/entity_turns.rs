//! Tests that slow instances and jobs get their turn at a busy entity, and that claims hold others up only briefly.

use std::cell::Cell;
use std::convert::Infallible;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::time::{Instant, sleep, timeout};
use waltz_client::errors::EntityError;
use waltz_client::legacy::Batch;
use waltz_client::workers::{Job, JobError};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, LockId, Mark, NoDatabase, PartitionId,
    Query, Transaction,
};

use crate::combined::find;
use crate::entity_support::{
    Accounts, LATENCY, P, ROUND_TRIP, Runs, balance, change, distant, foreign_change, instance,
    start,
};
use crate::workers::{SECOND, done, expect, options, order, results};

/// The pause of a rival that makes about 100 decisions a second.
const PAUSE: Duration = Duration::from_millis(8);
const LONGEST_LEASE: Duration = Duration::from_secs(2);

/// Runs `work` while each rival keeps depositing 1 in the account `a`. Returns the number of their deposits.
async fn against(rivals: &[&Accounts], pause: Duration, work: impl Future<Output = ()>) -> i64 {
    let (is_over, deposits) = (Cell::new(false), Cell::new(0));
    let rival = async |accounts: &&Accounts| {
        while !is_over.get() {
            change(accounts, "a", 1).await.expect("the rival gets its turn too");
            deposits.set(deposits.get() + 1);
            sleep(pause).await;
        }
    };
    let work = async {
        sleep(50 * LATENCY).await;
        timeout(20 * SECOND, work).await.expect("it gets its turn");
        is_over.set(true);
    };
    tokio::join!(join_all(rivals.iter().map(rival)), work);
    deposits.get()
}

/// Deposits 1,000 in the account `a`, and returns how often that decision ran.
async fn counted_deposit(accounts: &Accounts) -> usize {
    let runs = Runs::default();
    let counter = runs.clone();
    let deposit = accounts.decide("a", move |_| {
        counter.add();
        Ok::<_, Infallible>((vec![1000], ()))
    });
    deposit.await.unwrap();
    runs.count()
}

#[tokio::test(start_paused = true)]
async fn a_distant_instance_gets_its_turn_after_a_few_runs() {
    let (cluster, _client, rival) = start().await;
    let far = distant(&cluster).await.entities(1);
    let work = async {
        for _ in 0..5 {
            let runs = counted_deposit(&far).await;
            assert!(runs <= 5, "the decision ran {runs} times");
        }
    };
    let deposits = against(&[&rival], PAUSE, work).await;
    assert_eq!(balance(&far, "a").await, Ok(5000 + deposits));
}

#[tokio::test(start_paused = true)]
async fn three_distant_instances_all_get_their_turns() {
    let (cluster, _client, rival) = start().await;
    let serve = async |_| {
        let far = distant(&cluster).await.entities(1);
        for _ in 0..5 {
            let runs = counted_deposit(&far).await;
            assert!(runs <= 8, "the decision ran {runs} times");
        }
    };
    let work = async { drop(join_all((0..3).map(serve)).await) };
    let deposits = against(&[&rival], PAUSE, work).await;
    assert_eq!(balance(&rival, "a").await, Ok(15_000 + deposits));
}

/// A claim of the account `a`, as an instance appends it.
fn claim(lease: Duration) -> AppendRequest {
    let request = AppendRequest::new(Batch::new()).event("waltz-claim");
    request
        .append_lock(LockId::keyed("account", b"a"))
        .label("lease", lease.as_millis().to_string())
}

#[tokio::test(start_paused = true)]
async fn a_dead_claimant_holds_writers_up_for_its_lease_and_no_reader() {
    let (cluster, _client, accounts) = start().await;
    change(&accounts, "a", 1).await.unwrap();
    for (lease, wait) in [(SECOND / 2, SECOND / 2), (3600 * SECOND, LONGEST_LEASE)] {
        let claimant = instance(&cluster).await;
        claimant.append(P, claim(lease)).await.unwrap();
        let claimed = Instant::now();
        claimant.close().await;
        balance(&accounts, "a").await.unwrap();
        change(&accounts, "b", 1).await.unwrap();
        assert!(claimed.elapsed() < 10 * ROUND_TRIP, "{:?}", claimed.elapsed());
        change(&accounts, "a", 1).await.unwrap();
        let waited = claimed.elapsed();
        assert!(waited.abs_diff(wait) < 10 * ROUND_TRIP, "{waited:?} for a lease of {lease:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_claim_ends_when_its_claimant_changes_the_entity_or_gives_up() {
    let (cluster, _client, accounts) = start().await;
    change(&accounts, "a", 1).await.unwrap();
    let claimant = instance(&cluster).await;
    for end in [foreign_change("a", 1), claim(Duration::ZERO)] {
        claimant.append(P, claim(LONGEST_LEASE)).await.unwrap();
        let claimed = Instant::now();
        let ending = async {
            sleep(SECOND / 2).await;
            claimant.append(P, end).await.unwrap();
        };
        let waiting = async {
            change(&accounts, "a", 1).await.unwrap();
            claimed.elapsed()
        };
        let (waited, ()) = tokio::join!(waiting, ending);
        assert!(waited.abs_diff(SECOND / 2) < 10 * ROUND_TRIP, "{waited:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn an_instance_that_is_slower_than_the_longest_lease_fails_and_stops_no_rival() {
    let (cluster, _client, rival) = start().await;
    let delay = LONGEST_LEASE + SECOND / 2;
    let far = cluster.connect_with_delay(delay, cluster.client_config(), NoDatabase::newest());
    let far: Accounts = far.await.unwrap().entities(1);
    change(&far, "a", 0).await.unwrap();
    let work = async {
        let lost = change(&far, "a", 1000).await;
        assert!(
            matches!(&lost, Err(EntityError::Contended { key, attempt }) if key == "a" && *attempt >= delay),
            "{lost:?}"
        );
    };
    let deposits = against(&[&rival], SECOND / 10, work).await;
    assert_eq!(balance(&rival, "a").await, Ok(deposits));
}

#[tokio::test(start_paused = true)]
async fn a_call_that_keeps_losing_to_a_writer_without_claims_fails_with_the_cause() {
    let (cluster, client, accounts) = start().await;
    change(&accounts, "a", 0).await.unwrap();
    let far: Accounts = distant(&cluster).await.entities(1);
    // Unlike an instance with entities, this writer ignores claims.
    let writing = async {
        for _ in 0..1000 {
            client.append(P, foreign_change("a", 0)).await.unwrap();
            sleep(2 * PAUSE).await;
        }
    };
    let began = Instant::now();
    let error = tokio::select! {
        result = change(&far, "a", 1) => result.unwrap_err(),
        () = writing => panic!("the call has waited for the writer to stop"),
    };
    assert!(matches!(error, EntityError::Contended { .. }), "{error:?}");
    assert!(began.elapsed() >= 10 * SECOND, "{:?}", began.elapsed());
    assert!(!error.is_in_doubt());
    let message = error.to_string();
    assert!(message.contains("\"a\"") && message.contains("othing was appended"), "{message}");

    let claims = find(&client, Query::new().event("waltz-claim")).await;
    let leases = claims.iter().map(|claim| claim.label("lease").unwrap().parse().unwrap());
    assert_eq!(leases.map(Duration::from_millis).max(), Some(LONGEST_LEASE));
    assert_eq!(balance(&accounts, "a").await, Ok(0));
}

/// Runs ten jobs that each deposit 1,000 in the account `a`, while four callers keep that account busy. Half of the jobs
/// decide on an account of their own first.
async fn jobs_get_their_turn(client: &Client, accounts: &Accounts, callers: &Accounts) {
    let worker = client.worker(options()).await.unwrap();
    let attempts = Runs::default();
    let handle = async |job: &Job| {
        attempts.add();
        if job.transaction().label("k") >= Some("5") {
            change(&accounts.within(job), &job.id(), 1).await?;
            sleep(10 * LATENCY).await;
        }
        change(&accounts.within(job), "a", 1000).await?;
        // The handler has more to do, so the callers have time to interfere.
        sleep(10 * LATENCY).await;
        Ok(Some(done()))
    };
    let work = async {
        for key in 0..10 {
            order(client, &key.to_string(), "").await;
        }
        let finished = async {
            while results(client).await < 10 {
                sleep(50 * LATENCY).await;
            }
        };
        tokio::select! {
            () = worker.run(4, handle) => panic!("the worker has stopped"),
            () = finished => {}
        }
    };
    let deposits = against(&[callers; 4], Duration::ZERO, work).await;
    assert_eq!(balance(accounts, "a").await, Ok(10_000 + deposits));
    assert!(attempts.count() <= 60, "ten jobs took {} attempts", attempts.count());
}

#[tokio::test(start_paused = true)]
async fn a_job_that_hangs_after_its_decision_holds_callers_up_only_for_a_lease() {
    let (_cluster, client, accounts) = start().await;
    let worker = client.worker(options()).await.unwrap();
    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    change(&accounts.within(&job), "a", 1000).await.unwrap();
    let began = Instant::now();
    change(&accounts, "a", 1).await.unwrap();
    assert!(began.elapsed().abs_diff(SECOND / 10) < 10 * ROUND_TRIP, "{:?}", began.elapsed());
    assert!(matches!(job.complete(None).await, Err(JobError::Conflict(_))));

    // A job that ends frees the entity at once.
    let job = expect(&worker, "a1").await;
    change(&accounts.within(&job), "a", 1000).await.unwrap();
    let began = Instant::now();
    drop(job);
    change(&accounts, "a", 1).await.unwrap();
    assert!(began.elapsed() < 10 * ROUND_TRIP, "{:?}", began.elapsed());
    assert_eq!(balance(&accounts, "a").await, Ok(2));
}

#[tokio::test(start_paused = true)]
async fn jobs_get_their_turn_among_callers_of_the_same_client() {
    let (_cluster, client, accounts) = start().await;
    jobs_get_their_turn(&client, &accounts, &accounts).await;
}

#[tokio::test(start_paused = true)]
async fn jobs_get_their_turn_among_callers_of_another_client() {
    let (cluster, client, accounts) = start().await;
    jobs_get_their_turn(&client, &accounts, &instance(&cluster).await.entities(1)).await;
}

#[tokio::test(start_paused = true)]
async fn jobs_get_their_turn_in_a_client_with_a_read_model() {
    struct ReadModel;

    impl ClientCallbacks for ReadModel {
        async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
            Ok(Mark::NONE)
        }

        async fn apply_transaction(&self, _: &Transaction) -> Result<(), CallbackError> {
            Ok(())
        }

        fn read_model_kinds(&self) -> Vec<String> {
            vec!["account".to_owned()]
        }
    }

    let (cluster, ..) = start().await;
    let client = cluster.client(ReadModel).await;
    let accounts = client.entities(1);
    jobs_get_their_turn(&client, &accounts, &accounts).await;
}
