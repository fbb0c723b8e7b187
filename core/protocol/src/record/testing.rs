//! Records for the tests of this crate and of the replica.

use super::{Draft, Encoding, GroupPosition, NewRecord, RecordHead, Run, RunWriter};
use crate::id::{Epoch, Mark, NodeId, SessionId};
use crate::limits::Limits;
use crate::locks::{LockId, LockKind, PartitionLocalLock};

/// A run of groups with these lengths, from id 0 on. Each record has a tag, a bare id and a lock with a digest.
pub fn groups(encoding: Encoding, lengths: &[u32]) -> Run {
    let mut draft = Draft::default();
    draft.add_tag(LockKind::Append, &"order=17".parse().unwrap());
    draft.add_lock(LockKind::Read, LockId(5));
    draft.add_lock(LockKind::Write, PartitionLocalLock::new("account", 7));
    let mut writer = RunWriter::new(encoding);
    for &length in lengths {
        for index in 0..length {
            let labels = &draft.labels.in_group(GroupPosition { index, length });
            let record = NewRecord {
                req_id: RecordHead::NONE.req_id,
                header: 0,
                computed_at: Mark::NONE,
                locks: &draft.locks,
                labels,
                data: b"data",
            };
            writer.push_new(&record, &Limits::default()).unwrap();
        }
    }
    writer.finish(SessionId { epoch: Epoch(1), server: NodeId(1), nonce: 5 }).unwrap()
}
