//! Handles a full disk on a storage node: the replicas refuse records until space is available again.
//!
//! The journal reports a full disk while it still has a reserve, so that sessions can open and space can be reclaimed.
//! The reserve covers two checkpoints, one segment of compacted records, and writes to the cluster metadata, which are
//! needed to delete logs and move replicas. Servers are notified immediately. Records that they have already sent are
//! refused with `OutOfPlace`, and sent again once there is space.
//!
//! A partition may also have a quota. Servers enforce it and replicas do not, because a replica that refused records
//! that others have stored could fall behind permanently.

use std::collections::BTreeMap;

use waltz_io::Context;
use waltz_protocol::id::{LogId, PartitionId};
use waltz_protocol::report::Level;
use waltz_protocol::wire::ReplicaAnswer;

use super::{Asker, Storage, StorageReply};

impl Storage {
    /// Handles a change in whether the disk has space for the journal's next segment.
    pub fn on_space(
        &mut self,
        cx: &mut Context<'_>,
        is_full: bool,
        replies: &mut Vec<StorageReply>,
    ) {
        if std::mem::replace(&mut self.is_full, is_full) == is_full {
            return;
        }
        let (level, text) = match is_full {
            true => (
                Level::Error,
                "the disk is full: no more records are taken; trim partitions, or give the disk \
                 more space",
            ),
            false => (Level::Info, "the disk has room again: records are taken"),
        };
        cx.report(level, None, text.to_owned());
        self.moves.on_space(is_full);
        self.resume_tables(cx);
        if is_full {
            // Reclaim the segments that have few or no live records.
            self.checkpoints.give_back();
        }
        let told = self.hosted.values().filter_map(|hosted| hosted.told());
        let told = told.filter(|asker| asker.partition != PartitionId::RECORD);
        replies.extend(told.map(|asker| asker.reply(ReplicaAnswer::Space { is_full })));
    }

    /// Whether the disk has no space for a partition's records.
    pub(super) fn is_full_for(&self, partition: PartitionId) -> bool {
        self.is_full && partition != PartitionId::RECORD
    }

    /// Tells a session that opens or resumes that the disk is full or the partition is over its quota, if either is
    /// true.
    pub(super) fn tell_space(&self, asker: Asker, replies: &mut Vec<StorageReply>) {
        let hosted = self.hosted.get(&asker.partition);
        let promised = hosted.filter(|hosted| hosted.replica.promise() == Some(asker.session));
        let Some(hosted) = promised else { return };
        if self.is_full_for(asker.partition) {
            replies.push(asker.reply(ReplicaAnswer::Space { is_full: true }));
        }
        if hosted.is_over_quota() {
            replies.push(asker.reply(ReplicaAnswer::Quota { is_over: true }));
        }
    }

    /// Sets the per-log quotas. All other logs use the node's default quota.
    pub fn set_quotas(
        &mut self,
        cx: &mut Context<'_>,
        quotas: BTreeMap<LogId, u64>,
        replies: &mut Vec<StorageReply>,
    ) {
        if self.quotas == quotas {
            return;
        }
        self.quotas = quotas;
        let hosted: Vec<_> = self.hosted.keys().copied().collect();
        for partition in hosted {
            self.weigh(cx, partition, replies);
        }
    }

    /// Checks a partition against its quota after its size has changed, and notifies its session if it crossed the
    /// limit.
    pub(super) fn weigh(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        replies: &mut Vec<StorageReply>,
    ) {
        let of_log = self.quotas.get(&partition.log());
        let quota = of_log.copied().unwrap_or_else(|| self.moves.quota_bytes());
        let Some(hosted) = self.hosted.get_mut(&partition) else { return };
        if !hosted.weigh(quota) {
            return;
        }
        let is_over = hosted.is_over_quota();
        let (level, text) = match is_over {
            true => (Level::Warning, format!("it has come to its quota of {quota} bytes: trim it")),
            false => (Level::Info, "it is below its quota again".to_owned()),
        };
        cx.report(level, Some(partition), text);
        let told = hosted.told();
        replies.extend(told.map(|asker| asker.reply(ReplicaAnswer::Quota { is_over })));
    }
}
