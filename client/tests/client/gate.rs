//! Tests each cell of the gate's table: a write that breaks a rule is refused exactly where the rule holds.

use std::convert::Infallible;
use std::future::ready;
use std::sync::Mutex;

use waltz_client::errors::ApplyFault;
use waltz_client::gate::{Entrance, Rule};
use waltz_client::import::{ImportOptions, ImportRow};
use waltz_client::testing::TestCluster;
use waltz_client::workers::{Exhaustion, FinalFailure, Job, JobFailures, JobState, WorkerOptions};
use waltz_client::{
    AppendRequest, CallbackError, Client, ClientCallbacks, Events, LockId, Mark, PartitionId,
    Query, Transaction, TransactionBuilder,
};

use crate::combined::{event, find};
use crate::entity_support::{Account, P, Runs};
use crate::workers::SECOND;

const PAGE: &str = include_str!("../../../docs/guarantees.md");

/// A database whose first `apply` has broken a rule for the event `faulty`.
struct Database(Mutex<Vec<ApplyFault>>);

impl ClientCallbacks for Database {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn apply_transaction(&self, _: &Transaction) -> Result<(), CallbackError> {
        Ok(())
    }

    fn events(&self) -> Option<Events> {
        Some(Events::new(["ordered", "paid", "faulty"]))
    }

    fn take_apply_faults(&self) -> Vec<ApplyFault> {
        std::mem::take(&mut self.0.lock().unwrap())
    }
}

/// The event of a write that breaks a rule, and a part of its refusal.
fn sample(rule: Rule) -> (&'static str, &'static str) {
    match rule {
        Rule::DeclaredEvent => ("payed", "is not among the events"),
        Rule::SoundApply => ("faulty", "has broken a rule"),
        Rule::ChangeHasKind => ("paid", "that entity's kind"),
        Rule::ReadNeedsLock => ("paid", "no read or write lock"),
        Rule::OnceForEachJob => ("paid", "within(job)"),
    }
}

fn request(rule: Rule) -> AppendRequest {
    let request = event(sample(rule).0);
    match rule {
        Rule::ChangeHasKind => request.label("key.0", "b").append_lock(LockId::keyed("seat", b"b")),
        _ => request,
    }
}

/// Builds the same as [`request`], after a read of the database if the rule is about that.
fn build(rule: Rule, builder: &mut TransactionBuilder) {
    builder.event(sample(rule).0);
    match rule {
        Rule::ChangeHasKind => {
            _ = builder.label("key.0", "b").append_lock(LockId::keyed("seat", b"b"))
        }
        Rule::ReadNeedsLock => builder.note_database_read(),
        _ => {}
    }
}

/// Makes the write, and returns a job's result.
async fn write(
    client: &Client,
    (rule, entrance): (Rule, Entrance),
    job: Option<&Job>,
) -> Result<Option<AppendRequest>, CallbackError> {
    let decide = move |mut builder: TransactionBuilder| {
        build(rule, &mut builder);
        ready(Ok(builder.commit(())))
    };
    let attach = move |_: [&Account; 1], builder: &mut TransactionBuilder| {
        build(rule, builder.next_transaction());
        Ok::<_, Infallible>(([vec![1]], ()))
    };
    let accounts = client.entities::<Account>(1);
    match entrance {
        Entrance::Append => _ = client.append(P, request(rule)).await?,
        Entrance::Forwarded => _ = client.append(P, request(rule).forwarded()).await?,
        Entrance::Import => {
            let mut import = client.import(ImportOptions::new("rows")).await?;
            import.add([ImportRow::new("1", P, request(rule))]).await?;
            import.finish().await?;
        }
        Entrance::Decision => _ = client.submit_fn(P, decide).await?,
        Entrance::Entities => accounts.decide_with(["a"], attach).await?,
        Entrance::WithinJob => accounts.within(job.unwrap()).decide_with(["a"], attach).await?,
        Entrance::FinalDecision => job.unwrap().finish_with(decide),
        Entrance::JobResult => {
            job.filter(|_| rule == Rule::ReadNeedsLock).inspect(|job| job.note_database_read());
            return Ok(Some(request(rule)));
        }
    }
    Ok(None)
}

/// Makes the write in a handler, or in the function for exhausted jobs. Returns the error that has parked the job.
async fn write_in_job(
    client: &Client,
    cell: (Rule, Entrance),
    is_exhausted: bool,
) -> Option<String> {
    let worker = client.worker(WorkerOptions::new("w").event("ordered")).await.unwrap();
    client.append(P, event("ordered")).await.unwrap();
    let runs = Runs::default();
    let handle = async |job: &Job| match is_exhausted {
        true => Err(FinalFailure::new("the card is declined").into()),
        false => {
            runs.add();
            write(client, cell, Some(job)).await
        }
    };
    let on_exhausted = async |job: &Job, _: &Exhaustion| {
        runs.add();
        write(client, cell, Some(job)).await
    };
    let wait = async {
        loop {
            let failed = client.wait_for_jobs_with(60 * SECOND, JobFailures::Return).await.unwrap();
            match failed.into_iter().next() {
                Some(one) if one.job.state != JobState::Parked => tokio::time::sleep(SECOND).await,
                ended => return ended.map(|parked| format!("{:?}", parked.job.error)),
            }
        }
    };
    let error = tokio::select! {
        error = wait => error,
        () = worker.run_with(1, handle, on_exhausted) => panic!("the worker has ended"),
    };
    assert_eq!(runs.count(), 1, "{cell:?}: a refusal must not repeat a call to another system");
    error
}

async fn check(cell @ (rule, entrance): (Rule, Entrance), is_exhausted: bool) {
    let cluster = TestCluster::start();
    let fault = ApplyFault { event: "faulty".into(), reason: "it generates a key".into() };
    let client = cluster.client(Database(Mutex::new(vec![fault]))).await;
    client.append(P, event("waltz-claim")).await.unwrap();
    let needs_job =
        matches!(entrance, Entrance::WithinJob | Entrance::JobResult | Entrance::FinalDecision);
    let error = match needs_job || is_exhausted || rule == Rule::OnceForEachJob {
        true => write_in_job(&client, cell, is_exhausted).await,
        false => write(&client, cell, None).await.err().map(|error| error.to_string()),
    };
    let (name, refusal) = sample(rule);
    let committed = find(&client, Query::new().event(name)).await.len();
    match rule.exemption(entrance) {
        Some(_) => assert_eq!((committed, error), (1, None), "{cell:?}"),
        None => assert!(
            committed == 0 && error.as_ref().is_some_and(|text| text.contains(refusal)),
            "{cell:?}: {committed} are committed, and the error is {error:?}"
        ),
    }
}

#[tokio::test(start_paused = true)]
async fn each_rule_holds_at_each_entrance_that_is_not_exempt() {
    for rule in Rule::ALL {
        for entrance in Entrance::ALL {
            Box::pin(check((rule, entrance), false)).await;
        }
        Box::pin(check((rule, Entrance::JobResult), true)).await;
    }
}

#[test]
fn the_manual_has_the_table() {
    let name = |entrance| match entrance {
        Entrance::Append => "an append, also over HTTP or by the command",
        Entrance::Import => "an import",
        Entrance::Decision => "`submit`",
        Entrance::Entities => "a decision on entities, also over HTTP",
        Entrance::WithinJob => "the same through `within(job)`",
        Entrance::JobResult => "the result of a job, also of an exhausted one",
        Entrance::FinalDecision => "a job's final decision",
        Entrance::Forwarded => "a restore, a relayed message, or a schedule's event",
    };
    for entrance in Entrance::ALL {
        let cells = Rule::ALL.map(|rule| rule.exemption(entrance).unwrap_or("**holds**"));
        let row = format!("| {} | {} |", name(entrance), cells.join(" | "));
        assert!(PAGE.contains(&row), "docs/guarantees.md lacks the row\n{row}");
    }
}
