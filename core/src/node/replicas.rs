//! Passes on what servers ask the replicas on this node's disk, and what these answer.

use bytes::Bytes;

use super::Body;
use super::tasks::Task;
use crate::id::PartitionId;
use crate::io::{Caller, Context};
use crate::storage::StorageReply;
use crate::wire::{Message, ToReplica};

impl Body {
    /// Asks a replica kept here, or has whoever asks wait until it is known whether the disk was set back.
    /// Records are given in any case, and the record's replica has nobody to wait for.
    pub(super) fn ask_replica(
        &mut self,
        cx: &mut Context<'_>,
        caller: Caller,
        request: ToReplica,
        payload: Bytes,
    ) {
        if self.agent.directory().logs().is_deleted(request.partition.log()) {
            // Whoever asks will hear of it, too. Until then nothing more comes on this disk.
            return;
        }
        let is_read = request.request.only_reads();
        let is_free = is_read || request.partition == PartitionId::RECORD;
        if !is_free && !self.agent.is_disk_known() {
            // Whoever asks again has given up what it asked before.
            self.waiting.insert((caller, request.partition), (request, payload));
            return;
        }
        let mut replies = Vec::new();
        self.storage.on_request(cx, caller, request, payload, &mut replies);
        self.answer(cx, replies);
        if self.storage.take_kept() {
            self.agent.on_kept();
        }
    }

    /// Delivers what the replicas kept here answer.
    pub(super) fn answer(&mut self, cx: &mut Context<'_>, replies: Vec<StorageReply>) {
        for StorageReply { to, message, payload } in replies {
            match to {
                Caller::Local => {
                    self.tasks.push_back(Task::FromReplica(self.config.node, message, payload));
                }
                Caller::Peer(conn) => {
                    self.links.send_with(cx, conn, &Message::FromReplica(message), payload);
                }
            }
        }
    }
}
