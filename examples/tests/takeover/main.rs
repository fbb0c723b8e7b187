//! Tests the relay that takes over from carriers, with the records that the carriers of 0.1.5 wrote.

use std::time::Duration;

use tokio::sync::watch;
use tokio::time::sleep;
use waltz_client::operator::{Lineage, Log, LogSettings, OperatorRequest};
use waltz_client::prelude::*;
use waltz_client::testing::{TestCluster, TestClusterConfig};
use waltz_client::workers::{Job, Worker};
use waltz_client::{ClientCallbacks, CreationId, Json, Mark, Query, RequestName, TransactionId};
use waltz_examples::takeover::{Credit, Ledger, Takeover, Transfer, options};

const SAMPLE: &str = include_str!("carriers-0.1.5.txt");
/// The sample has the transfers of 0 to 15 cents.
const SAMPLE_TRANSFERS: u64 = 16;
/// The carriers have delivered the transfers of 0 to 10 cents.
const CARRIED_TRANSFERS: u64 = 11;
const PARTITIONS: [PartitionId; 2] = [PartitionId(0), PartitionId(1)];
const CONSUMER: &str = "carriers";

/// The values in the sample's lines of one kind and partition.
fn sample(kind: &str, partition: PartitionId) -> Vec<&'static str> {
    let prefix = format!("{kind} {} ", partition.0);
    SAMPLE.lines().filter_map(|line| line.strip_prefix(&prefix)).collect()
}

fn records(log: &str, partition: PartitionId) -> Vec<Transaction> {
    let parse = |text| Transaction::of_record(hex::decode(text).expect("it is hex").into());
    sample(log, partition).into_iter().map(|text| parse(text).expect("it is a record")).collect()
}

/// The log id that the sample's origins and locks have for a job's partition. The test's own source log has another.
fn sample_log(job: &Job) -> CreationId {
    let text = sample("log", job.transaction().partition())[0];
    CreationId(u64::from_str_radix(text, 16).expect("it is hex"))
}

/// Sends a record of the sample again, computed from the same mark.
async fn replay(client: &Client, record: &Transaction) -> Result<TransactionId, AppendError> {
    let request = record.to_request().await.expect("it has its data");
    client.append(record.partition(), request.at(record.computed_at())).await
}

async fn replay_all(client: &Client, log: &str) {
    for record in PARTITIONS.into_iter().flat_map(|partition| records(log, partition)) {
        assert_eq!(replay(client, &record).await, Ok(record.id()));
    }
}

/// The source partition and the target partition of a transfer, as in the sample.
fn route(cents: u64) -> (PartitionId, PartitionId) {
    (PARTITIONS[cents as usize % 2], PARTITIONS[cents as usize / 2 % 2])
}

/// A ledger that applies nothing while `is_paused` is set.
struct Pausable {
    ledger: Ledger,
    is_paused: watch::Receiver<bool>,
}

impl ClientCallbacks for Pausable {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        self.ledger.high_water_mark(partition).await
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.is_paused.clone().wait_for(|is_paused| !is_paused).await?;
        self.ledger.apply_transaction(transaction).await
    }
}

/// A source log with the sample's transfers, and an empty target log.
struct Logs {
    cluster: TestCluster,
    source: Client,
    target: Client,
    pauses_ledgers: watch::Sender<bool>,
}

impl Logs {
    async fn new() -> Self {
        let latency = Duration::from_millis(1);
        let config = TestClusterConfig { partitions: 2, latency, ..Default::default() };
        let cluster = TestCluster::start_with(config).expect("the shape is valid");
        let target = cluster.client(NoDatabase::newest()).await;
        let settings = LogSettings::default();
        let log = Log { name: "payments".to_owned(), partitions: 2, replicas: 1, settings };
        target.operate(OperatorRequest::CreateLog { log }).await.expect("the log is new");
        let source = Self::connect_to_source(&cluster).await;
        replay_all(&source, "source").await;
        Self { cluster, source, target, pauses_ledgers: watch::Sender::new(false) }
    }

    async fn connect_to_source(cluster: &TestCluster) -> Client {
        let config = cluster.client_config().log("payments");
        cluster.connect(config, NoDatabase::newest()).await.expect("the log exists")
    }

    /// Starts a process of the relay, with an empty database.
    async fn process(&self) -> (Worker, Takeover) {
        let source = Self::connect_to_source(&self.cluster).await;
        let ledger = Ledger::default();
        let is_paused = self.pauses_ledgers.subscribe();
        let target = self.cluster.client(Pausable { ledger: ledger.clone(), is_paused }).await;
        let carried = source.consumer_marks(CONSUMER).await.expect("the cluster is up");
        let worker = source.worker(options()).await.expect("the worker opens");
        (worker, Takeover { source, carried, target, ledger })
    }

    /// Runs a worker until no job is left.
    async fn drain(
        &self,
        worker: &Worker,
        handler: impl AsyncFn(&Job) -> Result<(), CallbackError>,
    ) {
        let finish = async {
            self.source.wait_for_jobs(Duration::from_secs(600)).await.expect("all jobs succeed");
            worker.close().await;
        };
        tokio::join!(worker.run(8, async |job| handler(job).await.map(|()| None)), finish);
    }

    /// Checks that each target partition has each of its transfers once, and in the order of their source partition.
    async fn assert_received(&self, transfers: u64) {
        for to in PARTITIONS {
            let mut received = Vec::new();
            let history = self.target.history(to, &Query::new()).await.expect("it is readable");
            for transaction in history.transactions {
                let credit: Credit = transaction.data(&Json).await.expect("it is a credit");
                received.push(credit.cents);
            }
            let mut sent: Vec<_> = (0..transfers).filter(|cents| route(*cents).1 == to).collect();
            // These sorts are stable.
            sent.sort_by_key(|cents| route(*cents).0);
            received.sort_by_key(|cents| route(*cents).0);
            assert_eq!(received, sent, "partition {to}");
        }
    }
}

async fn deliver_sample(takeover: &Takeover, job: &Job) -> Result<(), CallbackError> {
    takeover.deliver(job, Lineage::unforked(sample_log(job))).await
}

#[tokio::test(start_paused = true)]
async fn the_relay_continues_after_the_last_delivery_of_a_carrier() {
    let logs = Logs::new().await;
    replay_all(&logs.target, "target").await;
    let (worker, takeover) = logs.process().await;
    logs.drain(&worker, async |job| deliver_sample(&takeover, job).await).await;
    logs.assert_received(SAMPLE_TRANSFERS).await;
}

#[tokio::test(start_paused = true)]
async fn a_delivery_that_the_database_has_not_applied_is_not_repeated_even_after_a_restore() {
    for is_restored in [false, true] {
        let logs = Logs::new().await;
        let (worker, takeover) = logs.process().await;
        logs.pauses_ledgers.send_replace(true);
        replay_all(&logs.target, "target").await;
        let deliver = async |job: &Job| {
            let former = vec![(sample_log(job), TransactionId(7).mark())];
            match is_restored {
                true => takeover.deliver(job, Lineage::new(CreationId(1), former)).await,
                false => deliver_sample(&takeover, job).await,
            }
        };
        let resume = async {
            sleep(Duration::from_secs(5)).await;
            logs.pauses_ledgers.send_replace(false);
        };
        tokio::join!(logs.drain(&worker, deliver), resume);
        logs.assert_received(SAMPLE_TRANSFERS).await;
    }
}

#[tokio::test(start_paused = true)]
async fn an_append_of_a_killed_carrier_that_arrives_after_the_relays_is_refused() {
    let logs = Logs::new().await;
    let mut records = PARTITIONS.map(|partition| records("target", partition)).concat();
    // This is the transfer of 10 cents, the last delivery of its carrier.
    let in_flight = records.pop().expect("the sample has deliveries");
    for record in records {
        replay(&logs.target, &record).await.expect("the carriers have no rival yet");
    }
    let (worker, takeover) = logs.process().await;
    logs.drain(&worker, async |job| deliver_sample(&takeover, job).await).await;
    let late = replay(&logs.target, &in_flight).await;
    assert!(matches!(late, Err(AppendError::Conflict { .. })), "{late:?}");
    logs.assert_received(SAMPLE_TRANSFERS).await;
}

/// The next process may have the plain relay of the guide, which only the request name keeps from repeating the transfer.
#[tokio::test(start_paused = true)]
async fn a_crash_between_the_append_and_the_completion_repeats_no_transfer() {
    for keeps_takeover in [true, false] {
        let logs = Logs::new().await;
        let (worker, takeover) = logs.process().await;
        let job = worker.next().await.expect("there are transfers");
        takeover.relay(&job).await.expect("it is delivered");
        takeover.source.close().await;
        drop((job, worker));

        let (worker, takeover) = logs.process().await;
        let relay = async |job: &Job| {
            if keeps_takeover {
                return takeover.relay(job).await;
            }
            let Transfer { to, cents } = job.json()?;
            let credit = serde_json::to_vec(&Credit { cents, origin: String::new() })?;
            let name = RequestName::new(&job.id());
            logs.target.append_once(to, AppendRequest::new(credit), name, None).await?;
            Ok(())
        };
        logs.drain(&worker, relay).await;
        logs.assert_received(SAMPLE_TRANSFERS).await;
    }
}

/// The target has the sample's deliveries, whose origins are in another log than the test's source.
#[tokio::test(start_paused = true)]
async fn jobs_up_to_the_consumer_are_skipped_and_an_origin_in_another_log_stops_the_relay() {
    let logs = Logs::new().await;
    replay_all(&logs.target, "target").await;
    let mark = |partition| {
        TransactionId(sample("consumer", partition)[0].parse().expect("it is a number")).mark()
    };
    for partition in PARTITIONS {
        let advanced = logs.source.advance_consumer(partition, CONSUMER, mark(partition)).await;
        advanced.expect("the consumer is registered");
    }
    let (worker, takeover) = logs.process().await;
    takeover.target.flush().await.expect("the ledger applies the log");
    loop {
        let job = worker.next().await.expect("there are transfers");
        let relayed = takeover.relay(&job).await;
        if !mark(job.transaction().partition()).includes(job.transaction().id()) {
            let error = relayed.expect_err("the origins don't fit").to_string();
            assert!(error.contains("the source log lacks"), "{error}");
            break;
        }
        relayed.expect("a carrier has delivered it");
        job.complete(None).await.expect("the job is complete");
    }
    logs.assert_received(CARRIED_TRANSFERS).await;
}

#[tokio::test(start_paused = true)]
async fn two_processes_relay_each_transfer_once_and_in_order_although_appends_fail() {
    const TRANSFERS: u64 = 100;
    let logs = Logs::new().await;
    for cents in SAMPLE_TRANSFERS..TRANSFERS {
        let (from, to) = route(cents);
        let data = serde_json::to_vec(&Transfer { to, cents }).expect("it is plain data");
        logs.source.append(from, AppendRequest::new(data).event("sent")).await.expect("it is sent");
    }
    let run = async |(worker, takeover): (Worker, Takeover)| {
        logs.drain(&worker, async |job| takeover.relay(job).await).await;
    };
    let (first, second) = (logs.process().await, logs.process().await);
    logs.cluster.set_failure_rate(0.2);
    tokio::join!(run(first), run(second));
    logs.assert_received(TRANSFERS).await;
}
