//! Tests jobs that decide on entities, name their result, or are caused by an entity's changes.

use serde_json::{Value, json};
use waltz_client::errors::EntityError;
use waltz_client::workers::{Job, JobError, WorkerOptions};
use waltz_client::{DecideError, LockKind, NoDatabase, PartitionId, Query, RequestName};

use crate::combined::{
    Account, Accounts, balance, book, event, find, followers, tag, tagged_group,
};
use crate::workers::{P, done, expect, expect_none, options, order, results, start};

#[tokio::test(start_paused = true)]
async fn a_job_carries_a_group_a_tag_a_timer_a_message_and_a_condition() {
    let (_cluster, client, worker) = start(options()).await;
    let complete = |job: Job| {
        job.unless(Query::new().event("frozen"));
        job.complete(Some(done().tag(LockKind::Append, &tag("plan=gold")).followed_by(followers())))
    };
    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    let frozen = client.append(P, event("frozen")).await.unwrap();
    assert_eq!(complete(job).await, Err(JobError::Conflict(frozen)));
    complete(expect(&worker, "a1").await).await.unwrap();
    assert_eq!(
        tagged_group(&client).await,
        ["waltz-jobs", "done", "billed", "waltz-timer", "waltz-message"]
    );
}

#[tokio::test(start_paused = true)]
async fn jobs_with_the_same_request_name_have_one_result() {
    let (_cluster, client, worker) = start(options()).await;
    let accounts: Accounts = client.entities(1);
    let next = async || {
        let job = expect(&worker, "").await;
        job.once(RequestName::new("order-17"));
        job
    };
    let complete = async |job: Job| {
        book(&accounts.within(&job), 5, |_| {}).await.unwrap();
        job.complete(Some(done())).await
    };
    order(&client, "a", "").await;
    order(&client, "b", "").await;
    let jobs = [next().await, next().await];
    // The second job outwaits the first one's lease, so that both results are sent at once.
    for job in &jobs {
        book(&accounts.within(job), 5, |_| {}).await.unwrap();
    }
    let [one, other] = jobs.map(|job| job.complete(Some(done())));
    let ended = tokio::join!(one, other);
    assert!(
        matches!(
            ended,
            (Ok(()), Err(JobError::Conflict(_))) | (Err(JobError::Conflict(_)), Ok(()))
        ),
        "{ended:?}"
    );
    complete(next().await).await.unwrap();
    expect_none(&worker).await;
    assert_eq!((results(&client).await, balance(&client).await), (1, 5));
}

#[tokio::test(start_paused = true)]
async fn a_job_changes_an_entity_exactly_once_and_only_with_its_completion() {
    let (_cluster, client, worker) = start(options()).await;
    let accounts: Accounts = client.entities(1);
    let deposit = async |job: &Job| {
        book(&accounts.within(job), 5, |it| _ = it.followed_by(event("billed"))).await
    };
    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    assert_eq!(deposit(&job).await, Ok(5));
    job.fail("the provider is down").await.unwrap();

    let job = expect(&worker, "a1").await;
    assert_eq!(deposit(&job).await, Ok(5));
    assert_eq!(book(&accounts, 1, |_| {}).await, Ok(1));
    assert!(matches!(job.complete(None).await, Err(JobError::Conflict(_))));

    // A change between the attempt's start and its decision is no conflict.
    let job = expect(&worker, "a1").await;
    assert_eq!(book(&accounts, 1, |_| {}).await, Ok(2));
    assert_eq!(deposit(&job).await, Ok(7));
    job.complete(Some(done())).await.unwrap();
    assert_eq!((book(&accounts, 1, |_| {}).await, balance(&client).await), (Ok(8), 8));
    let [billed] = &find(&client, Query::new().event("billed")).await[..] else {
        panic!("billed twice")
    };
    assert_eq!(billed.group(), find(&client, Query::new().event("done")).await[0].group());
}

#[tokio::test(start_paused = true)]
async fn a_job_that_has_only_read_an_entity_runs_again_if_it_changes() {
    let (_cluster, client, worker) = start(options()).await;
    let accounts: Accounts = client.entities(1);
    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    assert_eq!(
        book(&accounts.within(&job), -5, |_| {}).await,
        Err(DecideError::Declined("too little"))
    );
    book(&accounts, 5, |_| {}).await.unwrap();
    assert!(matches!(job.complete(Some(event("rejected"))).await, Err(JobError::Conflict(_))));
}

#[tokio::test(start_paused = true)]
async fn a_decision_that_cannot_be_atomic_with_its_job_is_refused() {
    let (cluster, client, worker) = start(options()).await;
    let accounts: Accounts = client.entities(1);
    let refusal =
        async |accounts: &Accounts| book(accounts, 1, |_| {}).await.unwrap_err().to_string();
    client.append(PartitionId(1), event("order")).await.unwrap();
    let far = expect(&worker, "text").await;
    let outside =
        EntityError::OutsideJob { key: "a".to_owned(), partition: P, job: PartitionId(1) };
    assert_eq!(book(&accounts.within(&far), 1, |_| {}).await, Err(outside.into()));
    assert!(refusal(&accounts.within(&far)).await.contains("send a message to partition p0"));

    order(&client, "a", "a1").await;
    let job = expect(&worker, "a1").await;
    let foreign: Accounts = cluster.client(NoDatabase::newest()).await.entities(1);
    assert!(refusal(&foreign.within(&job)).await.contains("another client"));
    let within = accounts.within(&job);
    book(&within, 1, |_| {}).await.unwrap();
    assert!(refusal(&within).await.contains("has already changed \"a\""));
    drop(job);
    assert!(refusal(&within).await.contains("its job has ended"));
    assert_eq!(balance(&client).await, 0);
}

#[tokio::test(start_paused = true)]
async fn the_job_of_an_entity_transaction_has_all_of_its_changes() {
    let (_cluster, client, worker) =
        start(WorkerOptions::new("w").event("account").key("key.0")).await;
    let transfer = |_: [&Account; 2]| Ok::<_, ()>(([vec![7, -5], vec![5]], ()));
    client.entities(1).decide_together(["a", "b\""], transfer).await.unwrap();
    let job = worker.next().await.unwrap();
    let changes =
        json!([{"key": "a", "change": 7}, {"key": "a", "change": -5}, {"key": "b\"", "change": 5}]);
    assert_eq!((job.json::<Value>().unwrap(), job.key().unwrap()), (changes, "a".into()));
}
