//! Records which repairs of entities a read model has applied, and stops it at a repair that has come too late.
//!
//! The client puts a repair's changes in the place of the original ones, if it knows the repair by then. The database
//! transaction that applies them also inserts a [row](super::hashed_rows) for the repair into the marks table. A
//! read model that reaches the repair itself and finds no such row has therefore applied the original changes. That holds
//! whichever instance has applied them, and through kills and failovers.

use std::ops::Range;

use waltz_protocol::id::{PartitionId, TransactionId};

use super::hashed_rows::Lookup;
use super::{Session, Setback, bigint};
use crate::error::Error;
use crate::planted::MarksBug;
use crate::skipped::Selection;
use crate::statement::{Layout, Purpose};

impl<E> Session<E> {
    /// Records and checks the repairs of the transactions at `offsets`, of which `first` is the first. Returns the offset
    /// of a repair that has come too late, and the error.
    pub(super) async fn settle_repairs(
        &mut self,
        layout: Layout,
        partition: PartitionId,
        first: TransactionId,
        offsets: Range<usize>,
        selection: &Selection,
    ) -> Result<Option<(usize, Error<E>)>, Setback<E>> {
        for &(offset, repair) in
            selection.repairs.iter().filter(|(offset, _)| offsets.contains(offset))
        {
            let is_repair_itself = repair.0 == first.0 + (offset - offsets.start) as u64;
            // The database has the rows of a skipped import as they were before any repair.
            if !is_repair_itself && selection.skipped(offset).is_some() {
                continue;
            }
            let key = format!("{}/{}", partition.0, repair.0);
            let Lookup::Missing(row) = self.look_up(layout, &key, repair).await? else {
                continue;
            };
            if !is_repair_itself {
                let mark = layout.encode(bigint(partition, repair)?);
                self.execute("record a repair", layout, Purpose::Insert { partition: row, mark })
                    .await?;
            } else if !self.options().planted.has(MarksBug::PassLateRepair) {
                return Ok(Some((offset, Error::LateRepair { partition, repair })));
            }
        }
        Ok(None)
    }
}
