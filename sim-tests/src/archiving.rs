//! Scenario in which servers archive and trim their logs, on an object store with failures, delayed requests and stale
//! listings (`--set archiving`).
//!
//! Readers get trimmed records from the archive. At the end it must contain each committed record once, although an
//! application keeps advancing and removing its own consumer named `archive`.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join3;
use madsim::time::{Instant, sleep};
use waltz_archive::{
    ArchiveObject, Archiver, ArchiverConfig, LogName, ObjectSource, Packer, run_indexer,
};
use waltz_client::operator::PartitionStatus;
use waltz_client::{Client, ClientConfig, NoDatabase, Partitions};
use waltz_core::cluster::ALL_LOGS;
use waltz_core::id::{NodeId, TransactionId};
use waltz_core::io::{Address, Report};
use waltz_core::log::archiving::{ARCHIVE_CONSUMER, ObjectSizes};
use waltz_core::partition::retention::RetentionConfig;
use waltz_core::planted::Planted;
use waltz_core::text::lists::LogNames;
use waltz_runtime::Runtime;

use crate::archive::Archive;
use crate::history::JournalHistory;
use crate::plan::{FaultKind, Plan, Strength};
use crate::witness::Witness;

/// How long the archive may take to come to order once nothing fails.
const TIMEOUT: Duration = Duration::from_secs(60);
const LOOK_EVERY: Duration = Duration::from_millis(250);
const BETWEEN_CONSUMER_CHANGES: Duration = Duration::from_millis(700);
/// The store is away about this often, in milliseconds.
const OUTAGES: Strength = Strength(4_000);

/// Makes a plan one of these runs.
pub(crate) fn prepare(plan: &mut Plan) {
    plan.archiving = true;
    plan.archive = true;
    plan.faults.remove(&FaultKind::Trim);
    plan.faults.entry(FaultKind::ArchiveOutage).or_insert(OUTAGES);
    if plan.retention.bytes.is_none() && plan.retention.age.is_none() {
        plan.retention = RetentionConfig { bytes: Some(512), ..plan.retention };
    }
}

/// The archiver's settings. Objects are small, so that a run fills some and compacts others.
pub(crate) fn config(planted: Planted, node: NodeId) -> ArchiverConfig {
    let sizes = ObjectSizes { bytes: 4 << 10, joined: 3 };
    let config = ArchiverConfig::new(node, Duration::from_secs(1));
    ArchiverConfig { sizes, planted, ..config }
}

/// The archiver of a node at this address. It ends with the node's process.
pub(crate) async fn work(
    config: ArchiverConfig,
    runtime: impl Runtime,
    Address(node): Address,
    store: Archive,
    report: impl Fn(Report, &LogNames) + Send + Sync,
) {
    let own = ClientConfig::new([node]).partitions(Partitions::none()).log(ALL_LOGS);
    let own = ClientConfig { planted: config.planted, ..own };
    let client = loop {
        match Client::connect_on(runtime.clone(), own.clone(), NoDatabase::newest()).await {
            Ok(client) => break client,
            Err(_) => sleep(LOOK_EVERY).await,
        }
    };
    let application = use_legacy_name(client.clone(), config.node);
    let archiver = Archiver {
        config,
        runtime,
        client: client.clone(),
        store: store.clone(),
        packer: Packer::default(),
        statistics: Arc::default(),
    };
    let statistics = archiver.statistics.clone();
    join3(archiver.run(report), run_indexer(config, &client, &store, &statistics), application)
        .await;
}

/// An application whose consumer has the name that the archive's hold is listed under. It reports all committed
/// records as applied, and unregisters later.
async fn use_legacy_name(client: Client, node: NodeId) {
    for is_registered in [false, true].into_iter().cycle() {
        sleep(BETWEEN_CONSUMER_CHANGES).await;
        let Ok(status) = client.status(Some(node)).await else { continue };
        for PartitionStatus { partition, committed, .. } in status.partitions {
            // No check depends on whether these succeed.
            let _ = match is_registered {
                true => client.remove_consumer(partition, ARCHIVE_CONSUMER).await,
                false => client.advance_consumer(partition, ARCHIVE_CONSUMER, committed).await,
            };
        }
    }
}

/// Waits until the archive has each record once that anybody was shown. What is wrong if it never has.
pub(crate) async fn comes_to_order(
    archive: &Archive,
    history: &JournalHistory,
    witness: &Witness,
) -> Vec<String> {
    let end = Instant::now() + TIMEOUT;
    let counts = witness.shown().into_keys().map(|(partition, id)| (partition, id.0 + 1));
    let shown: BTreeMap<_, _> = counts.collect();
    loop {
        let mut wrong = Vec::new();
        for (partition, records) in shown.clone() {
            let creation = history.creation(partition).expect("who was shown a log has one");
            let fault = fault(archive, LogName { partition, creation }, records).await.err();
            wrong.extend(fault.map(|fault| format!("the archive of {partition} {fault}")));
        }
        if wrong.is_empty() || Instant::now() >= end {
            return wrong;
        }
        sleep(LOOK_EVERY).await;
    }
}

async fn fault(archive: &Archive, log: LogName, records: u64) -> Result<(), String> {
    let mut next = TransactionId::FIRST;
    let objects = archive.list(log, next).await.map_err(|error| format!("is away: {error}"))?;
    for object @ ArchiveObject { first, last } in objects {
        match first.cmp(&next) {
            std::cmp::Ordering::Less => return Err(format!("has {first} twice")),
            std::cmp::Ordering::Greater => return Err(format!("lacks {next}, and has {first}")),
            std::cmp::Ordering::Equal => next = last.next(),
        }
        archive.read(log, object).await.map_err(|error| format!("can't be read: {error}"))?;
    }
    if next.0 < records { Err(format!("ends before {next} of {records}")) } else { Ok(()) }
}
