//! Opens snapshots of a database and its copy that have applied exactly the same transactions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use waltz_protocol::id::{PartitionId, TransactionId};

use super::catalog::{self, Table};
use super::comparison::DifferingSkip;
use super::gate::Gate;
use super::scan::Scan;
use super::scope::Scope;
use super::source::{ReadStep, RowsError, Side, Source};
use crate::error::describe_invalid_mark;
use crate::planted::MarksBug;
use crate::statement::Layout;
use crate::table::{FIRST_IMPORT_ROW, key_of_skip, rows_for};

const POLL_EVERY: Duration = Duration::from_millis(50);
/// The row of a skip is recognized if it is among the first so many that its key may get.
const MOST_PROBES: usize = 8;

/// The contents of a marks table in one snapshot.
#[derive(Default)]
struct Positions {
    /// How many transactions each partition has applied.
    applied: BTreeMap<PartitionId, u64>,
    logs: BTreeMap<PartitionId, String>,
    /// The rows that belong to no partition, each with the id that it has in the place of a mark.
    other_rows: Vec<(PartitionId, TransactionId)>,
}

/// Returns the transactions that only one of the databases has skipped.
///
/// The gate only helps the marks to meet. The proof that they are equal comes from the two snapshots, so a batch in
/// flight or another process that applies to the copy can only cause another attempt.
pub(super) async fn open_at_equal_marks(
    original: &Source,
    copy: &Source,
    gate: &Gate,
    timeout: Duration,
) -> Result<Vec<DifferingSkip>, RowsError> {
    let channel = &copy.channel;
    let planted = copy.options.planted;
    let began = channel.now();
    let original_marks = marks_table(original).await?;
    let copy_marks = marks_table(copy).await?;
    if original_marks.is_same(&copy_marks) {
        let problem = "the copy and the original have the same marks table, so they are one copy";
        return Err(RowsError::Invalid(problem.to_owned()));
    }
    let is_busy = || RowsError::Invalid("another comparison of this copy is starting".to_owned());
    let closed = gate.close().ok_or_else(is_busy)?;
    let mut target = open(original, &original_marks).await?;
    loop {
        let reached = open(copy, &copy_marks).await?;
        reached.require_logs_of(&target)?;
        let ahead = reached.lead_over(&target).filter(|_| !planted.has(MarksBug::CompareCopyAhead));
        let behind =
            target.lead_over(&reached).filter(|_| !planted.has(MarksBug::CompareCopyBehind));
        let obstacle = match (ahead, behind) {
            (None, None) => return Ok(target.skips_differing_from(&reached)),
            (Some((partition, lead)), _) => format!(
                "the copy is ahead by {lead} in partition {partition}. Check that the service applies that \
                 partition, and that only this rebuild applies to the copy"
            ),
            (_, Some((partition, lag))) => format!(
                "the copy is behind by {lag} in partition {partition}. Check that the rebuild includes that \
                 partition, and has caught up"
            ),
        };
        if channel.now().since(began) >= timeout {
            let problem = format!("the marks did not become equal within {timeout:?}: {obstacle}");
            return Err(RowsError::TimedOut(problem));
        }
        copy.close().await;
        closed.admit_up_to(target.applied.clone());
        channel.ask(ReadStep::Sleep(POLL_EVERY)).await;
        if ahead.is_some() {
            original.close().await;
            target = open(original, &original_marks).await?;
        }
    }
}

async fn marks_table(source: &Source) -> Result<Table, RowsError> {
    let scope = Scope::default().tables([source.options.table.to_string()]);
    source.open().await;
    let all = catalog::read(source, &scope.schemas()).await?;
    source.close().await;
    Ok(scope.select(&all, source.side)?.remove(0))
}

/// Opens a snapshot, and reads its marks.
async fn open(source: &Source, table: &Table) -> Result<Positions, RowsError> {
    source.open().await;
    let (layout, mark) = match table.column("next_id") {
        Some(column) => (Layout::Current, Some(column)),
        None => (Layout::WePay, table.column("high_water_mark")),
    };
    let mut positions = Positions::default();
    for row in Scan::begin(source, table).await?.all().await? {
        let text = |column: Option<usize>| row[column?].clone();
        let number = |column| {
            let number = text(column).and_then(|text| text.parse::<i64>().ok());
            let name = &table.name;
            let side = source.side;
            number.ok_or_else(|| RowsError::Invalid(format!("{name} in {side} is no marks table")))
        };
        let Ok(partition) = number(table.column("partition_id"))?.try_into() else { continue };
        let partition = PartitionId(partition);
        let stored = number(mark)?;
        if partition.0 >= FIRST_IMPORT_ROW {
            positions.other_rows.extend(layout.decode(stored).map(|id| (partition, id)));
            continue;
        }
        let invalid = || RowsError::Invalid(describe_invalid_mark(partition, stored));
        positions.applied.insert(partition, layout.decode(stored).ok_or_else(invalid)?.0);
        positions.logs.extend(text(table.column("log_id")).map(|log| (partition, log)));
    }
    Ok(positions)
}

impl Positions {
    /// The first partition that has applied more transactions than in `other`, and how many more.
    fn lead_over(&self, other: &Self) -> Option<(PartitionId, u64)> {
        self.applied.iter().find_map(|(partition, applied)| {
            let lead = applied.saturating_sub(other.applied.get(partition).copied().unwrap_or(0));
            (lead > 0).then_some((*partition, lead))
        })
    }

    /// The first transaction of each skip that the table records.
    fn skips(&self) -> BTreeSet<(PartitionId, TransactionId)> {
        let skip_in = |&(row, id): &(PartitionId, TransactionId)| {
            let has_row = |partition: &PartitionId| {
                rows_for(&key_of_skip(*partition, id)).take(MOST_PROBES).any(|other| other == row)
            };
            Some((self.applied.keys().copied().find(has_row)?, id))
        };
        self.other_rows.iter().filter_map(skip_in).collect()
    }

    fn skips_differing_from(&self, copy: &Self) -> Vec<DifferingSkip> {
        let in_original = self.skips();
        let in_copy = copy.skips();
        let describe = |skip @ &(partition, id): &(PartitionId, TransactionId)| {
            let skipped_by = if in_original.contains(skip) { Side::Original } else { Side::Copy };
            DifferingSkip { partition, id, skipped_by }
        };
        in_original.symmetric_difference(&in_copy).map(describe).collect()
    }

    fn require_logs_of(&self, original: &Self) -> Result<(), RowsError> {
        for (partition, log) in &self.logs {
            if let Some(other) = original.logs.get(partition).filter(|other| *other != log) {
                return Err(RowsError::Invalid(format!(
                    "partition {partition}: the copy follows log {log}, but the original follows log {other}"
                )));
            }
        }
        Ok(())
    }
}
