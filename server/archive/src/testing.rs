//! Helpers for tests: records and objects.

use std::ops::Range;

use bytes::{BufMut, Bytes, BytesMut};
use waltz_core::codec::crc::crc32c;
use waltz_core::id::{ClientId, CreationId, Generation, Mark, PartitionId, ReqId, TransactionId};
use waltz_core::limits::Limits;
use waltz_core::locks::{LockId, LockKind};
use waltz_core::record::{Labels, NewRecord, RecordView, append_with_id, parse};
use waltz_core::time::WallTime;

use crate::format::object::{ArchiveObject, LogName, MAGIC, ObjectWriter};

pub(crate) const LOG: LogName = LogName { partition: PartitionId(3), creation: CreationId(0xc5) };

pub(crate) fn record(id: u64) -> Bytes {
    record_at(id, None)
}

pub(crate) fn record_at(id: u64, time: Option<WallTime>) -> Bytes {
    let client = ClientId(1);
    let generation = Generation(1);
    let partition = LOG.partition;
    let new = NewRecord {
        req_id: ReqId { client, generation, partition, sequence: id },
        header: 5,
        computed_at: Mark::NONE,
        locks: &[(LockKind::Write, LockId::new("account", id))],
        labels: Labels::NONE,
        data: b"ten euros",
    };
    let mut encoded = BytesMut::new();
    let mut out = BytesMut::new();
    new.encode(&Limits::default(), &mut encoded).unwrap();
    let (view, _) = RecordView::parse(&encoded).unwrap();
    append_with_id(&view, TransactionId(id), time, &mut out);
    out.freeze()
}

pub(crate) fn test_object(ids: Range<u64>) -> (ArchiveObject, Bytes) {
    let mut writer = ObjectWriter::new(LOG, TransactionId(ids.start));
    ids.for_each(|id| writer.push(&RecordView::parse(&record(id)).unwrap().0));
    writer.end().unwrap()
}

/// Encodes an object as 0.1.0 (01b2313) did. A test compares the result with a golden file.
pub(crate) fn version_1_object(
    log: LogName,
    ids: Range<u64>,
    record: impl Fn(u64) -> Bytes,
) -> (ArchiveObject, Bytes) {
    let mut bytes = BytesMut::from(&MAGIC[..]);
    bytes.put_u32_le(1);
    bytes.put_u32_le(log.partition.0);
    bytes.put_u64_le(log.creation.0);
    bytes.put_u64_le(ids.start);
    bytes.put_u32_le(crc32c(&bytes));
    bytes.extend(ids.clone().map(record));
    bytes.put_u32_le(0);
    bytes.put_u64_le(ids.end - ids.start);
    bytes.put_u32_le(crc32c(&bytes));
    let name = ArchiveObject { first: TransactionId(ids.start), last: TransactionId(ids.end - 1) };
    (name, bytes.freeze())
}

pub(crate) fn in_both_formats(ids: Range<u64>) -> [(ArchiveObject, Bytes); 2] {
    [version_1_object(LOG, ids.clone(), record), test_object(ids)]
}

/// The same records, each by itself.
pub(crate) fn plain(records: Bytes) -> Bytes {
    parse(&records).flat_map(|record| record.unwrap().to_plain()).collect()
}
