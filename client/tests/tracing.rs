//! Tests the span of a submission or an append: it lasts from the call until the transaction is applied. These tests
//! need their own process, because `tracing` caches globally which events have no subscriber.

use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tracing::field::{Field, Visit};
use tracing::span::{Attributes, Id};
use tracing::{Event, Instrument, Subscriber};
use tracing_subscriber::layer::{Context, Layer, SubscriberExt};
use tracing_subscriber::registry::LookupSpan;
use waltz_client::errors::AppendError;
use waltz_client::testing::TestCluster;
use waltz_client::workers::{WorkerOptions, WorkerStart};
use waltz_client::{
    AppendRequest, CallbackError, ClientCallbacks, Mark, Outcome, PartitionId, PartitionLocalLock,
    Transaction, TransactionBuilder, TransactionContext, TransactionId,
};

const P: PartitionId = PartitionId(2);

/// Writes down what happens in the client's spans, and in the test's own.
#[derive(Clone, Default)]
struct Lines(Arc<Mutex<Vec<String>>>);

impl Lines {
    fn push(&self, line: String) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).push(line);
    }

    fn taken(&self) -> Vec<String> {
        std::mem::take(&mut *self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

/// The fields of a span or event, in their order.
#[derive(Default)]
struct Fields(String);

impl Visit for Fields {
    fn record_debug(&mut self, field: &Field, value: &dyn fmt::Debug) {
        let text = match field.name() {
            "message" => format!(" {value:?}"),
            name => format!(" {name}={value:?}"),
        };
        self.0.push_str(&text);
    }
}

impl<S: Subscriber + for<'a> LookupSpan<'a>> Layer<S> for Lines {
    fn on_new_span(&self, attributes: &Attributes<'_>, id: &Id, context: Context<'_, S>) {
        let mut fields = Fields::default();
        attributes.record(&mut fields);
        let parent = context.span(id).and_then(|span| span.parent()).map(|parent| parent.name());
        let name = attributes.metadata().name();
        self.push(format!("{} > {name}{}", parent.unwrap_or("none"), fields.0));
    }

    fn on_event(&self, event: &Event<'_>, context: Context<'_, S>) {
        if let Some(span) = context.event_span(event) {
            let mut fields = Fields::default();
            event.record(&mut fields);
            self.push(format!("{}:{}", span.name(), fields.0));
        }
    }

    fn on_close(&self, id: Id, context: Context<'_, S>) {
        if let Some(span) = context.span(&id) {
            self.push(format!("{} closed", span.name()));
        }
    }
}

struct Write;

impl TransactionContext for Write {
    fn partition(&self, _: u32) -> PartitionId {
        P
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        tracing::info!("executing");
        builder.write_lock(PartitionLocalLock::new("counter", 1));
        Ok(true)
    }
}

struct Database(Lines);

impl ClientCallbacks for Database {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.0.push(format!("applying {}", transaction.id()));
        Ok(())
    }
}

#[tokio::test(start_paused = true)]
async fn a_submission_has_a_span_until_it_is_applied() {
    let lines = Lines::default();
    let subscriber = tracing_subscriber::registry().with(lines.clone());
    let _subscribed = tracing::subscriber::set_default(subscriber);
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(Database(lines.clone())).await;
    let first = client.submit(Write).await;
    assert!(matches!(first, Outcome::Committed(TransactionId(0))), "{first:?}");
    client.flush().await.expect("it is applied");
    lines.taken();

    cluster.fail_locks(1);
    let request = tracing::info_span!("request");
    let outcome = async { client.submit(Write).await }.instrument(request.clone()).await;
    assert!(matches!(outcome, Outcome::Committed(TransactionId(1))), "{outcome:?}");
    drop(request);
    client.flush().await.expect("it is applied");
    let lock = PartitionLocalLock::new("counter", 1).id();
    let conflict = format!("lock {lock} was changed by transaction 0");
    let expected = [
        "none > request",
        "request > waltz.submit partition=p2 call=3",
        "waltz.submit > waltz.execute at=0",
        "waltz.execute: executing",
        "waltz.execute closed",
        &format!("waltz.submit: conflict conflict={conflict}"),
        "waltz.submit > waltz.execute at=0",
        "waltz.execute: executing",
        "waltz.execute closed",
        "waltz.submit: committed id=1",
        "applying 1",
        "waltz.submit: applied id=1",
        "waltz.submit closed",
        "request closed",
    ];
    assert_eq!(lines.taken(), expected);
}

#[tokio::test(start_paused = true)]
async fn an_append_has_a_span_until_it_is_applied() {
    let lines = Lines::default();
    let subscriber = tracing_subscriber::registry().with(lines.clone());
    let _subscribed = tracing::subscriber::set_default(subscriber);
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(Database(lines.clone())).await;
    let append = async || client.append(P, AppendRequest::new("data")).await;
    assert_eq!(append().await, Ok(TransactionId(0)));
    lines.taken();

    let request = tracing::info_span!("request");
    assert_eq!(append().instrument(request.clone()).await, Ok(TransactionId(1)));
    drop(request);
    let expected = [
        "none > request",
        "request > waltz.append partition=p2 call=2",
        "waltz.append: committed id=1",
        "applying 1",
        "waltz.append: applied id=1",
        "waltz.append closed",
        "request closed",
    ];
    assert_eq!(lines.taken(), expected);

    cluster.lose_appends(1);
    let lost = append().await.expect_err("it got lost");
    assert_eq!(lost, AppendError::Failed(P));
    let expected = [
        "none > waltz.append partition=p2 call=3",
        &format!("waltz.append: failed error={lost}"),
        "waltz.append closed",
    ];
    assert_eq!(lines.taken(), expected);
}

#[tokio::test(start_paused = true)]
async fn each_attempt_at_a_job_has_a_span() {
    let lines = Lines::default();
    let subscriber = tracing_subscriber::registry().with(lines.clone());
    let _subscribed = tracing::subscriber::set_default(subscriber);
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(Database(lines.clone())).await;
    client.append(P, AppendRequest::new("").event("daily")).await.unwrap();
    let worker = client
        .worker(WorkerOptions::new("fee").event("daily").start(WorkerStart::Beginning))
        .await
        .unwrap();
    let run = worker.run(1, async |_| {
        tracing::info!("charging");
        worker.stop();
        Ok(None)
    });
    run.await;
    let text = lines.taken().join("\n");
    let span = "waltz.job worker=\"fee\" partition=p2 transaction=0 attempt=1\nwaltz.job: charging";
    assert!(text.contains(span), "{text}");
}

/// Writes down all warnings.
struct Warnings(Lines);

impl<S: Subscriber> Layer<S> for Warnings {
    fn on_event(&self, event: &Event<'_>, _: Context<'_, S>) {
        if *event.metadata().level() == tracing::Level::WARN {
            let mut fields = Fields::default();
            event.record(&mut fields);
            self.0.push(fields.0);
        }
    }
}

struct BlockedDatabase;

impl ClientCallbacks for BlockedDatabase {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(Mark::NONE)
    }

    async fn apply_transaction(&self, _: &Transaction) -> Result<(), CallbackError> {
        std::future::pending().await
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_batch_is_logged_before_it_makes_the_client_unhealthy() {
    let lines = Lines::default();
    let subscriber = tracing_subscriber::registry().with(Warnings(lines.clone()));
    let _subscribed = tracing::subscriber::set_default(subscriber);
    let cluster = TestCluster::with_partitions(4);
    let client = cluster.client(BlockedDatabase).await;
    client.append(P, AppendRequest::new("")).detach();
    tokio::time::sleep(Duration::from_secs(25)).await;
    let lines = lines.taken();
    assert_eq!(
        lines.iter().filter(|line| line.contains("still being applied")).count(),
        2,
        "{lines:?}"
    );
    assert_eq!(client.health().problem(), None);
}
