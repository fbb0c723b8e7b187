//! The entries of a node's tables that locate records within long journal entries, so that a search reads one bundle
//! and not its whole run.
//!
//! ```text
//! key:    1 (1 bit), the id of the bundle's last record (49 bits), its number of records (14 bits)
//! value:  its offset within the run (24 bits), its length (24 bits), a fingerprint of the run (16 bits)
//! ```
//!
//! An extent is only a hint, because a repair can store the same records in other runs.

use serde::{Deserialize, Serialize};
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::{IdRange, TransactionId};

use crate::index::TableEntry;

const IS_EXTENT: u64 = 1 << 63;
const COUNT_BITS: u32 = 14;
const LAST_ID: u64 = (1 << 49) - 1;

/// The position of a bundle or plain record within its run.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct BundleExtent {
    pub last: TransactionId,
    pub count: u32,
    pub offset: u32,
    pub length: u32,
    pub run: u16,
}

impl BundleExtent {
    /// The fingerprint of a run with this first id, number of records and length.
    pub fn fingerprint(first: TransactionId, count: u32, length: u32) -> u16 {
        stable_hash([first.0 as u32, count, length].into_iter().flat_map(u32::to_le_bytes)) as u16
    }

    /// Returns `None` if a field is too large. The whole run is then read.
    pub fn encode(self) -> Option<TableEntry> {
        let Self { last, count, offset, length, run } = self;
        let fits = last.0 <= LAST_ID && count >> COUNT_BITS == 0 && (offset | length) >> 24 == 0;
        fits.then(|| {
            (
                key(last.0) | u64::from(count),
                u64::from(offset) << 40 | u64::from(length) << 16 | u64::from(run),
            )
        })
    }

    pub fn decode((key, value): TableEntry) -> Self {
        Self {
            last: TransactionId(key >> COUNT_BITS & LAST_ID),
            count: key as u32 % (1 << COUNT_BITS),
            offset: (value >> 40) as u32,
            length: (value >> 16) as u32 % (1 << 24),
            run: value as u16,
        }
    }

    /// The lowest and highest entry that an extent with one of these ids can have.
    pub fn bounds(ids: IdRange) -> (TableEntry, TableEntry) {
        ((key(ids.first.0), 0), (key(ids.last.0.saturating_add(1 << COUNT_BITS)), 0))
    }
}

fn key(last: u64) -> u64 {
    IS_EXTENT | last.min(LAST_ID) << COUNT_BITS
}
