//! Scenario in which logs, most of them trimmed, are copied into the cluster under faults (`--set copying`).
//!
//! In each partition two copy commands race, with source logs that diverge at some record. At the end the partition
//! must equal one source record for record, have that source's identity, and accept appends.

use std::time::Duration;

use bytes::{Bytes, BytesMut};
use futures_util::future::{join_all, select};
use madsim::time::sleep;
use waltz_client::operator::{
    ArchiveId, CopyStep, Generation, Limits, Lineage, OperateError, OperatorRefusal,
    OperatorRequest,
};
use waltz_client::{
    AppendRequest, Client, ClientId, CreationId, FeedOptions, LockId, LockKind, Mark, NoDatabase,
    PartitionId, Partitions, ReqId, TransactionId,
};
use waltz_core::partition::retention::RetentionConfig;
use waltz_core::record::{Labels, NewRecord, RecordView, append_with_id};
use waltz_core::time::{Random, WallTime};

use crate::plan::{FaultKind, Plan};
use crate::workloads::{Stage, service_host};

const PARTITIONS: u32 = 12;
const RECORDS: u64 = 40;
const PAUSE: Duration = Duration::from_millis(30);
const ORIGINAL: CreationId = CreationId(0x0071_6117);

/// Makes a plan one of these runs.
pub(crate) fn prepare(plan: &mut Plan) {
    use FaultKind::{ArchiveOutage, Grow, Trim};
    plan.copying = true;
    plan.archive = false;
    plan.shape.partitions = PARTITIONS;
    plan.retention = RetentionConfig::default();
    plan.faults.retain(|fault, _| ![ArchiveOutage, Grow, Trim].contains(fault));
}

/// A log of another cluster.
#[derive(Debug, Clone, Copy)]
struct Original {
    partition: PartitionId,
    start: Mark,
    /// From this record on it has attempts that its rival has not.
    own_from: u64,
    client: ClientId,
}

impl Original {
    fn end(self) -> Mark {
        Mark::before(TransactionId(self.start.count() + RECORDS))
    }

    fn attempt(self, id: TransactionId) -> ReqId {
        let client = if id.0 >= self.own_from { self.client } else { ClientId(0) };
        ReqId { client, generation: Generation(1), partition: self.partition, sequence: id.0 }
    }

    fn records(self, after: Mark, upto: Mark) -> Bytes {
        let mut records = BytesMut::new();
        for id in (after.count()..upto.count()).map(TransactionId) {
            let new = NewRecord {
                req_id: self.attempt(id),
                header: 5,
                computed_at: Mark::before(id),
                locks: &[(LockKind::Write, LockId::new("account", id.0 % 3))],
                labels: Labels::NONE,
                data: b"ten euros",
            };
            let mut encoded = BytesMut::new();
            new.encode(&Limits::default(), &mut encoded).expect("it is small");
            let (view, _) = RecordView::parse(&encoded).expect("it was just written");
            append_with_id(&view, id, Some(WallTime(1 + id.0)), &mut records);
        }
        records.freeze()
    }

    /// Ends when the partition is this log, and never if it is its rival.
    async fn copy(self, client: &Client, mut random: Random) {
        let partition = self.partition;
        let mut after = self.start;
        loop {
            sleep(random.between(Duration::ZERO, PAUSE)).await;
            let upto = Mark::before(TransactionId(after.count() + 1 + random.bits() % 5));
            let upto = upto.min(self.end());
            let previous = after.id().filter(|_| after > self.start).map(|id| self.attempt(id));
            let records = self.records(after, upto);
            let step = CopyStep::Records { partition, after, previous, records };
            match client.operate(OperatorRequest::Copy { step }).await {
                Ok(()) if upto == self.end() => return,
                Ok(()) => after = upto,
                Err(OperateError::Refused(OperatorRefusal::CopyElsewhere { end })) => {
                    after = end.max(self.start);
                }
                Err(_) => {}
            }
        }
    }
}

/// Copies all partitions, and tells how many records that were and what is wrong with them.
pub(crate) async fn perform(stage: &Stage) -> (u64, Vec<String>) {
    let config = stage.client_config().partitions(Partitions::none());
    let mut random = stage.world.random();
    let storm = stage.plan.storm;
    let work = stage.world.start(&service_host(0), move |host| async move {
        let client = Client::connect_on(host.runtime(), config, NoDatabase::newest()).await;
        let client = client.expect("nobody gives up");
        insist(&client, CopyStep::Begin { archive: ArchiveId(1) }).await;
        let copies = (0..PARTITIONS).map(PartitionId);
        let copies = copies.map(|one| race(&client, one, storm, Random::new(random.bits())));
        let rivals = join_all(copies).await;
        let ends = rivals.iter().map(|[one, _]| (one.partition, one.end())).collect();
        let step = CopyStep::End { ends };
        while !client.lineages(None).await.is_ok_and(|told| has_ended(&told)) {
            let _ = client.operate(OperatorRequest::Copy { step: step.clone() }).await;
            sleep(PAUSE).await;
        }
        client.set_partitions(Partitions::All).await.expect("it is open");
        let faults = join_all(rivals.into_iter().map(|rivals| check(&client, rivals))).await;
        faults.into_iter().filter_map(Result::err).collect()
    });
    (u64::from(PARTITIONS) * RECORDS, work.await.expect("nobody kills it"))
}

fn has_ended(told: &waltz_client::operator::Lineages) -> bool {
    let knows = |(_, lineage): &(_, Lineage)| lineage.forked_after(ORIGINAL).is_some();
    told.source.is_none()
        && told.partitions.iter().filter(|one| knows(one)).count() == PARTITIONS as usize
}

async fn insist(client: &Client, step: CopyStep) {
    while client.operate(OperatorRequest::Copy { step: step.clone() }).await.is_err() {
        sleep(PAUSE).await;
    }
}

/// Copies one of two rivals, at some time of the storm.
async fn race(
    client: &Client,
    partition: PartitionId,
    storm: Duration,
    mut random: Random,
) -> [Original; 2] {
    let start = Mark::before(TransactionId(random.bits() % 4 * 1_000_000_007));
    let own_from = start.count() + random.bits() % RECORDS;
    let rivals = [1, 2].map(|id| Original { partition, start, own_from, client: ClientId(id) });
    sleep(random.between(Duration::ZERO, storm)).await;
    let original = Lineage::unforked(ORIGINAL);
    insist(client, CopyStep::Partition { partition, original, start }).await;
    let [one, other] = rivals.map(|rival| Box::pin(rival.copy(client, Random::new(random.bits()))));
    select(one, other).await;
    rivals
}

/// A server that has not heard of the copy's end yet refuses appends, and does not know the original's name.
async fn check(client: &Client, rivals: [Original; 2]) -> Result<(), String> {
    let Original { partition, start, .. } = rivals[0];
    let id = loop {
        match client.append(partition, AppendRequest::new("new")).await {
            Ok(id) => break id,
            Err(_) => sleep(PAUSE).await,
        }
    };
    if rivals[0].end().includes(id) {
        return Err(format!("an append to the copy of {partition} got {id}"));
    }
    let mut read = BytesMut::new();
    let mut at = start;
    while at < rivals[0].end() {
        let mut feed = client.feed_with(partition, at, FeedOptions::new().log(ORIGINAL));
        while at < rivals[0].end()
            && let Some(Ok(one)) = feed.next().await
        {
            read.extend(one.record().await.map_err(|error| error.to_string())?);
            at = one.id().mark();
        }
        sleep(PAUSE).await;
    }
    match rivals.iter().any(|rival| rival.records(start, rival.end()) == read) {
        true => Ok(()),
        false => Err(format!("the copy of {partition} is neither of its originals")),
    }
}
