//! Replays a journal from the checkpoint that the newest header names, or else from the oldest segment.
//!
//! A checkpoint contains all state from earlier entries except the records, which are read and verified on demand. So
//! replay can skip the segments before it. If anything fails before the end of a complete and valid checkpoint, replay
//! restarts from the oldest segment. A header that names the wrong segment, or a torn or corrupt checkpoint, only costs
//! time.

use waltz_core::journal::{Fold, FoundBatch, SegmentHeader};
use waltz_core::planted::Planted;

use super::chain::Chain;
use super::error::JournalError;
use super::examination::fold_batch;
use super::recovery::{Abandoned, End, Recovery, recover};
use crate::disk::ReadDisk;

/// Takes the journal through the fold, as little of it as suffices.
pub(super) fn replay<D: ReadDisk>(
    disk: &mut D,
    chain: &Chain,
    planted: Planted,
    recovery: &mut Recovery,
    fold: &mut dyn Fold,
) -> Result<End, JournalError> {
    if let Some(first) = chain.replay_from() {
        let mut tried = recovery.clone();
        match replay_from(disk, (chain, first), planted, &mut tried, fold) {
            Ok(end) => {
                *recovery = tried;
                return Ok(end);
            }
            Err(error @ (JournalError::Fold { .. } | JournalError::Refused { .. })) => {
                let segment = chain.headers[first].segment;
                let reason = error.to_string();
                recovery.abandoned = Some(Abandoned { segment, reason });
            }
            Err(error) => return Err(error),
        }
    }
    replay_from(disk, (chain, 0), planted, recovery, fold)
}

fn replay_from<D: ReadDisk>(
    disk: &mut D,
    (chain, first): (&Chain, usize),
    planted: Planted,
    recovery: &mut Recovery,
    fold: &mut dyn Fold,
) -> Result<End, JournalError> {
    let refused = |reason| JournalError::Refused { reason };
    let is_shortened = first > 0;
    fold.begin(is_shortened || chain.is_released).map_err(refused)?;
    let mut last = None;
    let visit = |header: &SegmentHeader, batch: FoundBatch<'_>| {
        if last.replace(header.segment) != Some(header.segment) {
            fold.segment(header.layout.segment_bytes());
        }
        fold_batch(header, batch, fold)
    };
    let end = recover(disk, (chain, first), planted, recovery, visit)?;
    if is_shortened && !fold.has_checkpoint() {
        return Err(refused("no complete and valid checkpoint is in these segments".to_owned()));
    }
    fold.end(recovery.suspect.as_ref()).map_err(refused)?;
    Ok(end)
}
