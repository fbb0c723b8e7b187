//! Spare segments: zero-filled files that are created in advance, so that no append waits for a new segment.
//!
//! Recovery recognizes a lost sector by its zeros, so a spare is used only if it is entirely zero.
//!
//! When the disk is full, the existing spares are the reserve that the journal needs to free space. A segment that is
//! started only to record a new header is then a short one, so that the reserve lasts for many of them.

use std::collections::VecDeque;
use std::io;

use waltz_core::journal::{Layout, SegmentHeader, are_zeros, segment_name, spare_name};

use super::error::{JournalError, failed};
use super::release::Released;
use crate::disk::Disk;

/// Whether an operation failed for want of space: blocks, a quota, or the file system's records of
/// files.
pub fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{FileTooLarge, QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded | FileTooLarge)
}

const CHECKED_AT_ONCE_BYTES: u64 = 1 << 20;
/// So many spares are kept for what gives space back, beside the one that rotation takes next.
pub(super) const RESERVED: usize = 1;
/// How often a segment is halved to make a short one.
const HALVINGS: usize = 5;

/// A request to create a spare segment, which any thread can execute.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SpareRequest {
    name: String,
    bytes: u32,
}

/// A file of zeros that is ready to become a segment.
#[derive(Debug, PartialEq, Eq)]
pub struct Spare {
    name: String,
}

impl SpareRequest {
    /// Makes the file. Where space can't be reserved, that takes as long as writing a segment does.
    ///
    /// # Errors
    /// When the disk fails; the request can be tried again or dropped, the journal then makes its
    /// segments itself.
    pub fn fulfil<D: Disk>(&self, disk: &mut D) -> io::Result<Spare> {
        disk.create_zeroed(&self.name, self.bytes.into())?;
        Ok(Spare { name: self.name.clone() })
    }
}

/// The spares of one journal.
#[derive(Debug, Default)]
pub(super) struct Spares {
    ready: VecDeque<Spare>,
    next: u64,
}

impl Spares {
    /// Adopts the valid spares of an earlier run, and removes the others.
    pub(super) fn adopt<D: Disk>(
        disk: &mut D,
        numbers: impl IntoIterator<Item = u64>,
        layout: Layout,
    ) -> Result<Self, JournalError> {
        let mut spares = Self::default();
        for number in numbers {
            let name = spare_name(number);
            spares.next = spares.next.max(number.wrapping_add(1));
            // One that can't be read is as good as none.
            if is_zero(disk, &name, layout).unwrap_or(false) {
                spares.add(Spare { name });
            } else {
                disk.remove(&name).map_err(failed("remove", &name))?;
            }
        }
        Ok(spares)
    }

    pub(super) fn len(&self) -> usize {
        self.ready.len()
    }

    /// Whether the disk has no room for one more than there are, where there are few: a journal that is
    /// opened finds out by itself.
    pub(super) fn is_disk_full<D: Disk>(&mut self, disk: &mut D, layout: Layout) -> bool {
        let is_scarce = (1..=1 + RESERVED).contains(&self.ready.len());
        is_scarce && self.make(disk, layout).is_err_and(|error| is_full(&error))
    }

    /// Has a spare ready for a segment that is begun for what its header says, and returns its layout.
    /// `None`: there is no room for any.
    pub(super) fn for_header<D: Disk>(
        &mut self,
        disk: &mut D,
        layout: Layout,
        is_disk_full: bool,
    ) -> Option<Layout> {
        if !is_disk_full && (!self.ready.is_empty() || self.make(disk, layout).is_ok()) {
            return Some(layout);
        }
        let short = (0..HALVINGS).try_fold(layout, |layout, _| layout.halved().ok_or(layout));
        let short = short.unwrap_or_else(|shortest| shortest);
        if self.make(disk, short).is_err() {
            // The room of a spare is enough for many.
            disk.remove(&self.ready.pop_back()?.name).ok()?;
            self.make(disk, short).ok()?;
        }
        // It is the next one to be used.
        self.ready.rotate_right(1);
        Some(short)
    }

    /// Has a spare ready for what is to be written, and returns its layout: a shorter one where there is no
    /// room for the usual one.
    pub(super) fn for_batches<D: Disk>(
        &mut self,
        disk: &mut D,
        layout: Layout,
    ) -> Result<Layout, JournalError> {
        let mut shorter = layout;
        while self.ready.is_empty() {
            let request = self.request(shorter);
            match request.fulfil(disk) {
                Ok(spare) => {
                    self.add(spare);
                    return Ok(shorter);
                }
                Err(error) => match shorter.halved().filter(|_| is_full(&error)) {
                    Some(halved) => shorter = halved,
                    None => return Err(failed("create", &request.name)(error)),
                },
            }
        }
        Ok(layout)
    }

    fn make<D: Disk>(&mut self, disk: &mut D, layout: Layout) -> io::Result<()> {
        let spare = self.request(layout).fulfil(disk)?;
        self.add(spare);
        Ok(())
    }

    pub(super) fn add(&mut self, spare: Spare) {
        self.ready.push_back(spare);
    }

    /// Makes spares of released segments, with all that is in them. Only a planted bug does that.
    pub(super) fn take_over<D: Disk>(
        &mut self,
        disk: &mut D,
        released: &[Released],
    ) -> Result<(), JournalError> {
        for segment in released {
            let segment = segment.file();
            let name = spare_name(self.next);
            self.next = self.next.wrapping_add(1);
            disk.rename(&segment, &name).map_err(failed("rename", &segment))?;
            self.add(Spare { name });
        }
        Ok(())
    }

    pub(super) fn request(&mut self, layout: Layout) -> SpareRequest {
        let name = spare_name(self.next);
        self.next = self.next.wrapping_add(1);
        SpareRequest { name, bytes: layout.segment_bytes() }
    }

    /// Turns the next spare into the segment of this header, durably. One is ready, of its layout.
    pub(super) fn start_segment<D: Disk>(
        &mut self,
        disk: &mut D,
        header: &SegmentHeader,
    ) -> Result<D::File, JournalError> {
        let spare = self.ready.pop_front().expect("a spare was made ready for the segment");
        let (file, _) = disk.open(&spare.name).map_err(failed("open", &spare.name))?;
        let block = header.encode();
        let copy_offset = header.layout.copy_offset();
        disk.write_at(&file, 0, std::slice::from_ref(&block))
            .and_then(|()| disk.write_at(&file, copy_offset.into(), &[block]))
            .map_err(failed("write", &spare.name))?;
        disk.sync(&file).map_err(failed("sync", &spare.name))?;
        drop(file);
        let name = segment_name(header.segment);
        disk.rename(&spare.name, &name).map_err(failed("rename", &spare.name))?;
        let (file, _) = disk.open(&name).map_err(failed("open", &name))?;
        Ok(file)
    }
}

/// Whether a file is as a new spare would be.
fn is_zero<D: Disk>(disk: &mut D, name: &str, layout: Layout) -> io::Result<bool> {
    let (file, length) = disk.open(name)?;
    if length != u64::from(layout.segment_bytes()) {
        return Ok(false);
    }
    let mut offset = 0;
    while offset < length {
        let next = length.min(offset + CHECKED_AT_ONCE_BYTES);
        let bytes = disk.read_at(&file, offset, (next - offset) as usize)?;
        if !are_zeros(&bytes) {
            return Ok(false);
        }
        offset = next;
    }
    Ok(true)
}
