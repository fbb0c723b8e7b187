//! The offsets of bundles and plain records within large journal entries, so that a search can read one of them instead
//! of the whole run. An entry without such a layout is read in full.

use std::collections::VecDeque;

use serde::{Deserialize, Serialize};
use waltz_io::index::{BundleExtent, TableEntry};
use waltz_io::journal::Place;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::record::said_extent;

use crate::storage::index::StoredRun;

/// Bodies up to this length need no layout.
const SHORT_BYTES: u32 = 4 << 10;

/// The layout of one body.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Serialize, Deserialize)]
struct Layout {
    run: StoredRun,
    /// The cumulative number of records and of bytes at the end of each bundle or plain record.
    ends: Vec<(u32, u32)>,
}

impl Layout {
    fn bytes(&self) -> usize {
        size_of::<Self>() + self.ends.capacity() * size_of::<(u32, u32)>()
    }
}

/// The layouts of one replica, ascending by their runs' first ids.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Layouts {
    all: VecDeque<Layout>,
    bytes: usize,
}

impl Layouts {
    /// The memory of all layouts, in bytes.
    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Notes the layout of a verified body, in place of that of an earlier copy.
    pub(super) fn add(&mut self, run: StoredRun, body: &[u8]) {
        if run.place.length <= SHORT_BYTES || run.count == 1 {
            return;
        }
        let mut ends = Vec::new();
        let mut records = 0;
        let mut bytes = 0;
        while let Some((length, count)) = said_extent(&body[bytes..]) {
            records += count;
            bytes += length;
            ends.push((records, bytes as u32));
        }
        assert_eq!((records, bytes), (run.count, body.len()), "the body was verified");
        ends.shrink_to_fit();
        let layout = Layout { run, ends };
        self.bytes += layout.bytes();
        match self.position(run) {
            Ok(index) => self.bytes -= std::mem::replace(&mut self.all[index], layout).bytes(),
            Err(index) => self.all.insert(index, layout),
        }
    }

    /// The smallest separately verifiable part of `run` that contains record `id`. Without a layout, that is the whole
    /// run.
    pub(super) fn narrow(&self, run: StoredRun, id: TransactionId) -> StoredRun {
        let layout = self.position(run).ok().map(|index| &self.all[index]);
        let Some(Layout { ends, .. }) = layout.filter(|layout| layout.run == run) else {
            return run;
        };
        let index = ends.partition_point(|(records, _)| u64::from(*records) <= id.0 - run.first.0);
        let (before, begin) = index.checked_sub(1).map_or((0, 0), |former| ends[former]);
        let (records, end) = ends[index];
        let place = Place { offset: run.place.offset + begin, length: end - begin, ..run.place };
        let first = TransactionId(run.first.0 + u64::from(before));
        StoredRun { first, count: records - before, place }
    }

    /// Encodes all layouts as table entries.
    pub(super) fn entries(&self) -> impl Iterator<Item = TableEntry> {
        self.all.iter().flat_map(|Layout { run, ends }| {
            let first = run.first;
            let run = fingerprint(*run);
            let begins = [&(0, 0)].into_iter().chain(ends);
            begins.zip(ends).filter_map(move |(&(before, offset), &(records, end))| {
                let last = TransactionId(first.0 + u64::from(records.checked_sub(1)?));
                BundleExtent { last, count: records - before, offset, length: end - offset, run }
                    .encode()
            })
        })
    }

    /// Drops the layouts of runs that end at or before `start`.
    pub(super) fn trim(&mut self, start: Mark) {
        let is_gone =
            |one: &mut Layout| one.run.first.0 + u64::from(one.run.count) <= start.count();
        while let Some(layout) = self.all.pop_front_if(is_gone) {
            self.bytes -= layout.bytes();
        }
    }

    fn position(&self, run: StoredRun) -> Result<usize, usize> {
        self.all.binary_search_by_key(&run.first, |layout| layout.run.first)
    }
}

fn fingerprint(run: StoredRun) -> u16 {
    BundleExtent::fingerprint(run.first, run.count, run.place.length)
}

/// Like [`Layouts::narrow`], from the ascending extents of a lookup. Returns `None` if none of them fits this run.
pub(super) fn narrow_by(
    extents: &[BundleExtent],
    run: StoredRun,
    id: TransactionId,
) -> Option<StoredRun> {
    let extent = extents.get(extents.partition_point(|extent| extent.last < id))?;
    let first = TransactionId(extent.last.next().0.checked_sub(extent.count.into())?);
    let fits = extent.run == fingerprint(run)
        && (run.first..=id).contains(&first)
        && extent.offset + extent.length <= run.place.length;
    fits.then(|| {
        let place =
            Place { offset: run.place.offset + extent.offset, length: extent.length, ..run.place };
        StoredRun { first, count: extent.count, place }
    })
}
