//! Helpers for tests: records and objects.

use bytes::{Bytes, BytesMut};
use waltz_core::id::{ClientId, CreationId, Generation, Mark, PartitionId, ReqId, TransactionId};
use waltz_core::limits::Limits;
use waltz_core::locks::{LockId, LockKind};
use waltz_core::record::{Labels, NewRecord, RecordView, append_with_id, parse};
use waltz_core::time::WallTime;

use crate::format::object::{ArchiveObject, LogName, ObjectFormat, ObjectWriter};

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

pub(crate) const FORMATS: [ObjectFormat; 2] = [ObjectFormat::Plain, ObjectFormat::Compressed];

pub(crate) fn test_object(ids: std::ops::Range<u64>) -> (ArchiveObject, Bytes) {
    object_in(ObjectFormat::Compressed, ids)
}

pub(crate) fn object_in(format: ObjectFormat, ids: std::ops::Range<u64>) -> (ArchiveObject, Bytes) {
    let mut writer = ObjectWriter::new(format, LOG, TransactionId(ids.start));
    ids.for_each(|id| writer.push(&RecordView::parse(&record(id)).unwrap().0));
    writer.end().unwrap()
}

/// The same records, each by itself.
pub(crate) fn plain(records: Bytes) -> Bytes {
    parse(&records).flat_map(|record| record.unwrap().to_plain()).collect()
}
