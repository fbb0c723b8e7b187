//! Copies the records of one partition, from wherever the cluster has them to.

use std::cell::Cell;
use std::collections::BTreeMap;

use anyhow::{Context, ensure};
use bytes::Bytes;
use waltz_client::{
    CopyStep, Mark, OperateError, OperatorRefusal, PartitionId, ReqId, TransactionId,
};
use waltz_core::record::{known_to, parse};
use waltz_core::wire::Version;

use super::target::Asker;
use crate::{Progress, SoundPiece, State, StatePartition};

/// The bytes of one request at most, unless it has a single record.
const BATCH_BYTES: u32 = 900 << 10;

/// Counts the transactions that are copied into all partitions, and reports the progress.
pub(super) struct Tally<'a> {
    copied: Cell<u64>,
    total: u64,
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
        Self { copied: Cell::new(0), total, progress }
    }

    pub(super) fn copied(&self) -> u64 {
        self.copied.get()
    }

    fn add(&self, count: u64) {
        self.copied.set(self.copied() + count);
        (self.progress)(self.copied(), self.total);
    }
}

/// Brings a partition to the end that it had. With `is_new` the cluster is told first which log it is a copy of.
/// Returns false if the partition is left as it is, because its log is excluded from archiving by now.
pub(super) async fn copy(
    asker: &Asker,
    wanted: &mut StatePartition,
    is_new: bool,
    is_exempt: bool,
    tally: &Tally<'_>,
) -> anyhow::Result<bool> {
    let partition = wanted.id;
    let mut at = end_of(asker, partition).await?;
    if !wanted.continue_after(at, is_exempt) {
        return Ok(false);
    }
    let start = if at == Mark::NONE { wanted.start } else { Mark::NONE };
    if is_new || start > at {
        let original = wanted.chain.lineage().clone();
        asker.step(CopyStep::Partition { partition, original, start }).await?;
    }
    if start > at {
        let has_begun = async || {
            let at = end_of(asker, partition).await?;
            ensure!(at > Mark::NONE, "its server has not heard that it begins after {start}");
            Ok(at)
        };
        at = asker.until(has_begun).await?;
    }
    let mut held = None;
    loop {
        ensure!(
            at <= wanted.end,
            "it has transactions up to {at} here, and had {} then: begin again with empty nodes",
            wanted.end
        );
        let previous = match at.id() {
            Some(id) => with(wanted, id, &mut held).await?.and_then(|(piece, _)| piece.attempt(id)),
            None => None,
        };
        let mut records = Bytes::new();
        if at < wanted.end {
            let (next, end) = (at.next(), wanted.end);
            let found = with(wanted, next, &mut held).await?;
            let (piece, last) =
                found.with_context(|| format!("the archive lacks transaction {next}"))?;
            let run = piece.records(next, end.min(*last), BATCH_BYTES).expect("the piece has it");
            // A copy takes plain records, as the last version without bundles has them.
            records = known_to(Version::LABELS, &run);
        }
        let count = parse(&records).count() as u64;
        match send(asker, partition, (at, previous), records).await? {
            Some(elsewhere) => at = elsewhere,
            None => {
                at = Mark::before(TransactionId(at.count() + count));
                tally.add(count);
                if at == wanted.end {
                    return Ok(true);
                }
            }
        }
    }
}

/// Where a partition of the copy ends.
pub(super) async fn end_of(asker: &Asker, partition: PartitionId) -> anyhow::Result<Mark> {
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

/// The piece with a record, and up to where it is the log's. It stays in `held` for the next ones.
async fn with<'a>(
    wanted: &mut StatePartition,
    id: TransactionId,
    held: &'a mut Option<(SoundPiece, Mark)>,
) -> anyhow::Result<Option<&'a (SoundPiece, Mark)>> {
    if held.as_ref().is_none_or(|(sound, last)| !sound.piece().contains(id) || !last.includes(id)) {
        *held = wanted.chain.read(id).await?;
    }
    Ok(held.as_ref())
}
