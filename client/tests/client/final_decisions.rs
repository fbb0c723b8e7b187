//! Tests handlers that end with a decision. The tests of `waltz-sql` cover results that are tried.

use std::future::{pending, ready};
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Barrier;
use tokio::time::sleep;
use waltz_client::errors::EntityError;
use waltz_client::workers::{Job, JobError, Timer, Unpark};
use waltz_client::{Client, LockId, Query, RequestName};

use crate::combined::{Accounts, balance, book, event, find};
use crate::entity_support;
use crate::workers::{P, SECOND, done, expect, expect_none, options, order, results, start};

fn finish_with_result(job: &Job) {
    job.finish_with(|mut builder| {
        builder.event("done");
        ready(Ok(builder.commit(())))
    });
}

/// Completes a job with a decision whose first execution waits for `meanwhile`.
async fn finish_during(job: Job, meanwhile: impl Future) -> Result<(), JobError> {
    let barrier = Arc::new(Barrier::new(2));
    let mut first = Some(barrier.clone());
    job.finish_with(move |mut builder| {
        let first = first.take();
        async move {
            builder.event("done").write_lock(LockId::new("order", 1)).data_bytes("again");
            if let Some(barrier) = first {
                barrier.wait().await;
                barrier.wait().await;
                builder.data_bytes("first");
            }
            Ok(builder.commit(()))
        }
    });
    let completion = job.complete(None);
    barrier.wait().await;
    meanwhile.await;
    barrier.wait().await;
    completion.await
}

async fn backlog(client: &Client) -> usize {
    client.worker_status("w").await.unwrap().backlog
}

#[tokio::test(start_paused = true)]
async fn only_the_final_decision_is_repeated_after_a_conflict() {
    let (_cluster, client, worker) = start(options()).await;
    order(&client, "a", "a1").await;
    let expiry = event("expired").append_lock(LockId::new("order", 1));
    let expire = async { client.append(P, expiry).await.unwrap() };
    assert_eq!(finish_during(expect(&worker, "a1").await, expire).await, Ok(()));
    expect_none(&worker).await;
    let [result] = &find(&client, Query::new().event("done")).await[..] else {
        panic!("there is one result")
    };
    assert_eq!(result.loaded_bytes(), Some(&b"again"[..]));
    let completion = find(&client, Query::new().event("waltz-jobs"))
        .await
        .into_iter()
        .find(|it| it.group_continues());
    assert_eq!(completion.unwrap().id().0 + 1, result.id().0);
}

#[tokio::test(start_paused = true)]
async fn a_final_decision_does_not_commit_after_its_job_was_cancelled_or_discarded() {
    let (_cluster, client, worker) = start(options()).await;
    let timer = Timer::new("w", "t");
    client.append(P, timer.after(Duration::ZERO, "t")).await.unwrap();
    let cancel = async { client.append(P, timer.cancel()).await.unwrap() };
    assert_eq!(finish_during(expect(&worker, "t").await, cancel).await, Err(JobError::Lost));

    let id = order(&client, "a", "a1").await;
    let discard = async { client.unpark("w", Some((P, id)), Unpark::Discard).await.unwrap() };
    assert_eq!(finish_during(expect(&worker, "a1").await, discard).await, Err(JobError::Lost));
    assert_eq!((results(&client).await, backlog(&client).await), (0, 0));
}

#[tokio::test(start_paused = true)]
async fn a_final_decision_commits_once_through_a_lost_append_and_a_closing_worker() {
    let (cluster, client, worker) = start(options()).await;
    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    let longer_than_the_lease = async {
        sleep(5 * SECOND).await;
        cluster.lose_appends(1);
    };
    let (ended, ()) = tokio::join!(finish_during(job, longer_than_the_lease), worker.close());
    assert_eq!((ended, results(&client).await, backlog(&client).await), (Ok(()), 1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_final_decision_that_declines_or_repeats_a_request_completes_its_job() {
    let (_cluster, client, worker) = start(options()).await;
    // These are more jobs than a worker submits at a time.
    for number in 0..140 {
        order(&client, "a", "").await;
        let job = expect(&worker, "").await;
        if number % 2 == 0 {
            job.finish_with(|mut builder| {
                builder.event("done");
                ready(Ok(builder.decline(())))
            });
        } else {
            job.once(RequestName::new("order-17"));
            finish_with_result(&job);
        }
        job.complete(None).await.unwrap();
    }
    assert_eq!((results(&client).await, backlog(&client).await), (1, 0));
}

#[tokio::test(start_paused = true)]
async fn a_final_decision_that_is_misused_hangs_or_fails_is_a_failed_attempt() {
    let (_cluster, client, worker) = start(options().attempts(5)).await;
    order(&client, "a", "a1").await;
    let refused = async |prepare: fn(&Job), result, text| {
        let job = expect(&worker, "a1").await;
        prepare(&job);
        let ended = job.complete(result).await;
        assert!(matches!(&ended, Err(JobError::Refused(why)) if why.contains(text)), "{ended:?}");
    };
    refused(finish_with_result, Some(done()), "also a result").await;
    refused(|job| (0..2).for_each(|_| finish_with_result(job)), None, "a second").await;
    let endless_timer = |job: &Job| {
        job.finish_with(|mut builder| {
            builder.followed_by(Timer::new("w", "t").after(Duration::MAX, ""));
            ready(Ok(builder.commit(())))
        });
    };
    refused(endless_timer, None, "1,000 years").await;
    refused(|job| job.finish_with(|_| pending()), None, "deadline").await;
    refused(|job| job.finish_with(|_| ready(Err("no row\nfor ada".into()))), None, "ada").await;
    expect_none(&worker).await;
    let status = client.worker_status("w").await.unwrap();
    assert_eq!(status.parked_jobs[0].error, "the job's result was refused: no row");
    assert_eq!((results(&client).await, worker.stuck()), (0, 1));
}

#[tokio::test(start_paused = true)]
async fn a_final_decision_that_uses_an_entity_later_still_conflicts_on_its_own_lock() {
    let (_cluster, client, worker) = start(options()).await;
    let accounts: Accounts = client.entities(1);
    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    let within = accounts.within(&job);
    let lock = LockId::new("order", 1);
    let mut rival = Some(client.clone());
    job.finish_with(move |mut builder| {
        let (within, rival) = (within.clone(), rival.take());
        async move {
            builder.event("done").write_lock(lock).data_bytes("again");
            if let Some(rival) = rival {
                builder.data_bytes("first");
                rival.append(P, event("expired").append_lock(lock)).await.unwrap();
            }
            book(&within, 5, |_| {}).await.unwrap();
            Ok(builder.commit(()))
        }
    });
    job.complete(None).await.unwrap();
    let results = find(&client, Query::new().event("done")).await;
    assert_eq!((results[0].loaded_bytes(), balance(&client).await), (Some(&b"again"[..]), 5));
}

#[tokio::test(start_paused = true)]
async fn a_repeated_final_decision_changes_an_entity_once() {
    let (_cluster, client, worker) = start(options()).await;
    let accounts: Accounts = client.entities(1);
    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    let within = accounts.within(&job);
    let mut rival = Some(accounts);
    job.finish_with(move |builder| {
        let within = within.clone();
        let rival = rival.take();
        async move {
            let balance = book(&within, 5, |_| {}).await.unwrap();
            match rival {
                Some(accounts) => _ = book(&accounts, 1, |_| {}).await.unwrap(),
                None => assert_eq!(balance, 6),
            }
            Ok(builder.decline(()))
        }
    });
    job.complete(None).await.unwrap();
    assert_eq!((balance(&client).await, backlog(&client).await), (6, 0));
}

#[tokio::test(start_paused = true)]
async fn of_two_decisions_of_a_job_with_the_same_name_one_commits() {
    let (_cluster, client, worker) = start(options()).await;
    let accounts = client.entities::<entity_support::Account>(1);
    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    let within = accounts.within(&job);
    let deposit = |key| {
        let decision = client.decide([within.entity(key)], |_| Ok::<_, ()>(([vec![100]], ())));
        decision.request("bonus").into_future()
    };
    let repeated = EntityError::Repeated(job.transaction().id());
    assert_eq!(tokio::join!(deposit("a"), deposit("b")), (Ok(()), Err(repeated.into())));
    job.complete(None).await.unwrap();
    let balances = ["a", "b"].map(|key| entity_support::balance(&accounts, key));
    assert_eq!(join_all(balances).await, [Ok(100), Ok(0)]);
}

#[tokio::test(start_paused = true)]
async fn a_job_depends_on_the_state_that_it_has_waited_for() {
    let (_cluster, client, worker) = start(options()).await;
    let accounts = client.entities::<entity_support::Account>(1);
    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    let within = accounts.within(&job);
    let funded = within.wait_until("a", SECOND, |it| (it.0 > 0).then_some(()));
    assert_eq!(tokio::join!(funded, entity_support::change(&accounts, "a", 5)), (Ok(()), Ok(())));
    entity_support::change(&accounts, "a", -5).await.unwrap();
    assert!(matches!(job.complete(Some(event("done"))).await, Err(JobError::Conflict(_))));
}
