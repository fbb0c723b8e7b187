//! Detects that a journal's files were removed, replaced or unmounted while it is open. Writes to its open tail would
//! still succeed, but no restart could read them, so they must not be acknowledged.

use std::io;

use waltz_core::journal::segment_name;
use waltz_core::planted::{NodeBug, Planted};

use super::error::failed;
use super::tail::Tail;
use super::{Journal, JournalError};
use crate::disk::Disk;

/// Writes wait during a check, so a long journal is checked in parts of this many segments.
const SEGMENTS_PER_CHECK: usize = 256;

const ADVICE: &str = "The journal's files were removed, replaced or unmounted while the node was running. If they \
                      still exist, put them back before you start the node. Otherwise start it with an empty data \
                      directory, and other nodes refill it; if most replicas are lost, see `waltz admin partition \
                      recover` and `waltz restore`";

impl<D: Disk> Journal<D> {
    /// Checks that the segment being written is still the file that has its name, and that older segments exist.
    /// Successive calls go through the older segments in turn.
    ///
    /// # Errors
    /// When a file is not in its place, or the disk fails. Nothing more is written then.
    pub fn check_files(&mut self) -> Result<(), JournalError> {
        self.unless_failed(|journal| {
            if let Some(tail) = &journal.tail {
                check_tail(&mut journal.disk, tail, journal.planted)?;
            }
            let mut unchecked = journal.segments.range(journal.next_checked..);
            for segment in unchecked.by_ref().take(SEGMENTS_PER_CHECK) {
                check_segment(&mut journal.disk, *segment, None, journal.planted)?;
            }
            journal.next_checked = unchecked.next().copied().unwrap_or(0);
            Ok(())
        })
    }
}

pub(super) fn check_tail<D: Disk>(
    disk: &mut D,
    tail: &Tail<D::File>,
    planted: Planted,
) -> Result<(), JournalError> {
    check_segment(disk, tail.header().segment, Some(tail.file()), planted)
}

fn check_segment<D: Disk>(
    disk: &mut D,
    segment: u32,
    open: Option<&D::File>,
    planted: Planted,
) -> Result<(), JournalError> {
    if planted.has(NodeBug::IgnoreRemovedJournal) {
        return Ok(());
    }
    let name = segment_name(segment);
    let with_advice = |error: io::Error| match error.kind() {
        io::ErrorKind::NotFound | io::ErrorKind::NotADirectory => {
            io::Error::new(error.kind(), format!("{error}. {ADVICE}"))
        }
        _ => error,
    };
    disk.check_in_place(&name, open).map_err(with_advice).map_err(failed("find", &name))
}
