//! Copies one partition's records from the archive to the target cluster, resuming after those that it already has.

use std::cell::Cell;
use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use bytes::{Bytes, BytesMut};
use futures_util::stream::FuturesOrdered;
use futures_util::{FutureExt, StreamExt, TryFutureExt};
use waltz_client::errors::FeedError;
use waltz_client::operator::{CopyStep, OperateError, OperatorRefusal};
use waltz_client::{HistoryOptions, Mark, PartitionId, Query, ReqId, TransactionId};
use waltz_core::record::{said_extent, unbundled};

use super::room::{Room, Stride};
use super::target::{AHEAD, Asker};
use crate::read::chain::Packed;
use crate::{Progress, State, StatePartition, VerifiedObject};

/// The bytes of one request at most, unless it has a single record or has to complete a group.
const BATCH_BYTES: u32 = 900 << 10;
/// So much of an object is unpacked at a time. With large records, that fills one request.
const UNPACKED_BYTES: usize = 860 << 10;
/// How many requests are in flight, in all partitions together.
const IN_FLIGHT: usize = 8;

/// Counts the transactions that are copied into all partitions, and reports the progress.
pub(super) struct Tally<'a> {
    copied: Cell<u64>,
    total: u64,
    /// How many requests each partition may have in flight.
    window: usize,
    progress: Progress<'a>,
}

impl<'a> Tally<'a> {
    /// `ends` says how far earlier rounds have copied each partition.
    pub(super) fn new(
        state: &State,
        ends: &BTreeMap<PartitionId, Mark>,
        progress: Progress<'a>,
    ) -> Self {
        let left = |one: &StatePartition| {
            one.end.count().saturating_sub(ends.get(&one.id).unwrap_or(&one.start).count())
        };
        let total = state.partitions().map(left).fold(0, u64::saturating_add);
        let large =
            state.partitions().filter(|one| left(one) > total / (2 * IN_FLIGHT as u64)).count();
        let window = IN_FLIGHT.checked_div(large).unwrap_or(1).max(1);
        Self { copied: Cell::new(0), total, window, progress }
    }

    pub(super) fn copied(&self) -> u64 {
        self.copied.get()
    }

    fn add(&self, count: u64) {
        self.copied.set(self.copied() + count);
        (self.progress)(self.copied(), self.total);
    }
}

/// How one partition is copied.
#[derive(Debug, Clone, Copy)]
pub(super) struct CopyOptions<'a> {
    /// The name of its log.
    pub(super) name: &'a str,
    /// Whether the cluster has to be told first which log the partition is a copy of.
    pub(super) is_new: bool,
    /// Whether its log is excluded from archiving.
    pub(super) is_exempt: bool,
    pub(super) accept_gap: bool,
}

/// Brings a partition to the end that it had. Returns false if the partition is left as it is, because its log is
/// excluded from archiving by now.
pub(super) async fn copy(
    room: &Room<'_>,
    wanted: &mut StatePartition,
    CopyOptions { name, is_new, is_exempt, accept_gap }: CopyOptions<'_>,
    tally: &Tally<'_>,
) -> anyhow::Result<bool> {
    let partition = wanted.id;
    let number = wanted.id.within_log().0;
    let asker = room.asker;
    let current_end = || room.retry(partition, move || end_of(asker, partition));
    let mut at = current_end().await?;
    // Expired transactions are no gap for an empty cluster, but they are for a copy that ends before them.
    if wanted.lacks.is_none() && Mark::NONE < at && at < wanted.start {
        let gap = format!(
            "it ends with transaction {at} here, and the archive begins after {}",
            wanted.start
        );
        ensure!(
            accept_gap,
            "{gap}: restore into new, empty nodes, or pass --accept-gap to give up the later transactions"
        );
        tracing::warn!("partition {number} of log {name} gets no later transactions: {gap}");
        wanted.lacks = Some(at.next());
    }
    if !wanted.continue_after(at, is_exempt) {
        return Ok(false);
    }
    let start = if at == Mark::NONE { wanted.start } else { Mark::NONE };
    if is_new || start > at {
        let original = wanted.chain.lineage().clone();
        asker.step(CopyStep::Partition { partition, original, start }).await?;
    }
    if start > at {
        tracing::warn!(
            "partition {number} of log {name} begins without its first {} transactions, which the archive does not have",
            start.count()
        );
        let has_begun = async || {
            let at = current_end().await?;
            ensure!(at > Mark::NONE, "its server has not heard that it begins after {start}");
            Ok(at)
        };
        at = asker.until(has_begun).await?;
    }
    let mut held = Held::default();
    if let Some(last) = at.id().filter(|_| start == Mark::NONE && at <= wanted.end)
        && with(wanted, last, &mut held).await?.is_none()
    {
        held.expired = expired_record(asker, wanted, last).await?;
    }
    while !send_from(room, wanted, at, &mut held, tally).await? {
        at = current_end().await?;
    }
    Ok(true)
}

/// Reads the last record of the copy from the cluster, because the archive no longer has it for a comparison. Without a
/// fork before it, the original has had no other record with this id.
async fn expired_record(
    asker: &Asker,
    wanted: &StatePartition,
    id: TransactionId,
) -> anyhow::Result<Option<(TransactionId, ReqId)>> {
    if wanted.chain.lineage().names().filter_map(|(_, shared)| shared).any(|it| !it.includes(id)) {
        return Ok(None);
    }
    let only = HistoryOptions::new().after(Mark::before(id)).upto(id.mark()).without_archive();
    match asker.client.history_with(wanted.id, &Query::new(), only).await {
        Err(FeedError::Trimmed { .. }) => Ok(None),
        read => Ok(read?.transactions.first().map(|record| (id, record.req_id()))),
    }
}

/// Sends all records after a mark. Later batches are read and sent while the cluster commits earlier ones. Returns
/// false if the partition turned out to end elsewhere.
async fn send_from(
    room: &Room<'_>,
    wanted: &mut StatePartition,
    after: Mark,
    held: &mut Held,
    tally: &Tally<'_>,
) -> anyhow::Result<bool> {
    let partition = wanted.id;
    let mut in_flight = FuturesOrdered::new();
    let mut next = Some(after);
    let mut is_in_place = true;
    let mut stride = Stride::default();
    loop {
        let answered = match next.filter(|_| is_in_place && in_flight.len() < tally.window) {
            Some(after) => {
                let Batch { previous, records, last } = Batch::read(wanted, after, held).await?;
                let count = last.count() - after.count();
                room.pace(partition, &mut stride, after, records.len()).await;
                let request =
                    move || send(room.asker, partition, (after, previous), records.clone());
                in_flight.push_back(
                    room.retry(partition, request).map_ok(move |elsewhere| (elsewhere, count)),
                );
                next = (last < wanted.end).then_some(last);
                // A request is sent when it is first polled.
                in_flight.next().now_or_never().flatten()
            }
            None if in_flight.is_empty() => return Ok(is_in_place),
            None => in_flight.next().await,
        };
        match answered.transpose()? {
            Some((None, count)) => tally.add(count),
            Some((Some(_), _)) => is_in_place = false,
            None => {}
        }
    }
}

/// The object that is being copied, and its part that is unpacked.
#[derive(Default)]
struct Held {
    object: Option<Packed>,
    part: Option<(VerifiedObject, Mark)>,
    /// The copy's last record and its request, if the archive lacks that record.
    expired: Option<(TransactionId, ReqId)>,
}

/// The records of one request.
struct Batch {
    /// The request that appended the original's record before them.
    previous: Option<ReqId>,
    records: Bytes,
    last: Mark,
}

impl Batch {
    /// Reads the records that follow a mark. At the partition's end the batch is empty.
    async fn read(
        wanted: &mut StatePartition,
        after: Mark,
        held: &mut Held,
    ) -> anyhow::Result<Self> {
        let next = after.next();
        let end = wanted.end;
        ensure!(
            after <= end,
            "it has transactions up to {after} here, and had {end} then: {AHEAD}"
        );
        let previous = match (after.id(), held.expired) {
            (Some(id), Some((expired, request))) if id == expired => Some(request),
            (Some(id), _) => {
                with(wanted, id, held).await?.and_then(|(object, _)| object.attempt(id))
            }
            (None, _) => None,
        };
        if after == end {
            return Ok(Self { previous, records: Bytes::new(), last: after });
        }
        let (mut records, mut last, group_end) = part(wanted, next, end, held).await?;
        // A server takes only whole groups. The rest of this one may be in further parts of the object.
        if last < group_end {
            ensure!(
                group_end <= end,
                "its last transaction, {end}, is inside an atomic group; restore to an earlier time"
            );
            let mut whole = BytesMut::from(records);
            while last < group_end {
                let (more, reached, _) = part(wanted, last.next(), group_end, held).await?;
                whole.extend_from_slice(&more);
                last = reached;
            }
            records = whole.freeze();
        }
        Ok(Self { previous, records, last })
    }
}

/// Reads some records from `first` on. Also returns the last of them, and the end of that record's atomic group.
async fn part(
    wanted: &mut StatePartition,
    first: TransactionId,
    to: Mark,
    held: &mut Held,
) -> anyhow::Result<(Bytes, Mark, Mark)> {
    let found = with(wanted, first, held).await?;
    let (object, end) = found.with_context(|| format!("the archive lacks transaction {first}"))?;
    let (records, last) = plain_records(object, first, to.min(*end));
    let group = last.id().and_then(|id| object.views(id).next()?.group());
    Ok((records, last, group.map_or(last, |group| group.last.mark())))
}

/// One batch of an object's records, and the last of them. A copy takes no bundles.
fn plain_records(object: &VerifiedObject, first: TransactionId, to: Mark) -> (Bytes, Mark) {
    let run = object.records(first, to, BATCH_BYTES).expect("the object has the first record");
    let mut rest = &run[..];
    let mut next = first;
    while let Some((length, count)) = said_extent(rest) {
        rest = &rest[length..];
        next = TransactionId(next.0 + u64::from(count));
    }
    (unbundled(&run), Mark::before(next))
}

/// Where a partition of the copy ends.
pub(super) async fn end_of(asker: &Asker, partition: PartitionId) -> Result<Mark, OperateError> {
    Ok(send(asker, partition, (Mark::NONE, None), Bytes::new()).await?.unwrap_or(Mark::NONE))
}

/// Has records committed. If the log ends elsewhere, as after a failover, it takes none and tells where.
async fn send(
    asker: &Asker,
    partition: PartitionId,
    (after, previous): (Mark, Option<ReqId>),
    records: Bytes,
) -> Result<Option<Mark>, OperateError> {
    match asker.step(CopyStep::Records { partition, after, previous, records }).await {
        Err(OperateError::Refused(OperatorRefusal::CopyElsewhere { end })) => Ok(Some(end)),
        answer => answer.map(|()| None),
    }
}

/// The object with a record, and up to where it is the log's. It stays in `held` for the next ones.
async fn with<'a>(
    wanted: &mut StatePartition,
    id: TransactionId,
    held: &'a mut Held,
) -> anyhow::Result<Option<&'a (VerifiedObject, Mark)>> {
    if held
        .part
        .as_ref()
        .is_none_or(|(verified, last)| !verified.piece().contains(id) || !last.includes(id))
    {
        held.part = wanted.chain.read_part(id, UNPACKED_BYTES, &mut held.object).await?;
    }
    Ok(held.part.as_ref())
}
