//! Routes requests from partition servers to this node's replicas, and the replies back. Requests that need a vote wait
//! until the disk has been checked for a rollback.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use waltz_io::{Caller, Context};
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::wire::{FromReplica, Message, ReplicaAnswer, ReplicaRequest, ToReplica};
use waltz_replica::storage::StorageReply;

use super::Body;
use super::tasks::Task;

/// A request to a local replica, with all that came along.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct ReplicaCall {
    pub(super) request: ToReplica,
    pub(super) payload: Bytes,
    /// The server's committed mark, if the request precedes the join.
    pub(super) goal: Mark,
}

impl Body {
    /// Passes a request to a local replica, or queues it until the disk has been checked for a rollback. Reads and
    /// requests to the replica of the metadata log never wait.
    pub(super) fn ask_replica(&mut self, cx: &mut Context<'_>, caller: Caller, call: ReplicaCall) {
        let request = &call.request;
        if self.agent.directory().logs().is_deleted(request.partition.log()) {
            // Whoever asks will hear of it, too. Until then nothing more comes on this disk.
            return;
        }
        let refusal = self.may_have_missed_deletion(request).then(|| {
            let reason = "the log is being deleted, and this server has no lease".to_owned();
            ReplicaAnswer::OutOfPlace { reason }
        });
        if let Some(answer) = refusal.or_else(|| self.refuse_for_disk(cx.now, request)) {
            let ToReplica { partition, session, .. } = *request;
            let message = FromReplica { partition, session, answer };
            return self
                .answer(cx, vec![StorageReply { to: caller, message, payload: Bytes::new() }]);
        }
        let is_read = request.request.only_reads();
        let is_free = is_read || request.partition == PartitionId::RECORD;
        if !is_free && !self.agent.is_disk_known() {
            // Whoever asks again has given up what it asked before.
            self.waiting.insert((caller, request.partition), call);
            return;
        }
        self.returned.on_request(&self.storage, request, call.goal);
        let mut replies = Vec::new();
        self.storage.on_request(cx, caller, call.request, call.payload, &mut replies);
        self.answer(cx, replies);
        if self.storage.take_kept() {
            self.agent.on_kept();
        }
    }

    /// Whether a server without a lease opens a session of a log that is being deleted. A deletion waits only for
    /// live nodes to stop appends, so this server might acknowledge transactions that are never archived.
    fn may_have_missed_deletion(&self, request: &ToReplica) -> bool {
        let directory = self.agent.directory();
        matches!(request.request, ReplicaRequest::Open { .. })
            && directory.terms().is_being_deleted(request.partition.log())
            && !directory.is_live(request.session.server)
    }

    /// Delivers what the replicas kept here answer.
    pub(super) fn answer(&mut self, cx: &mut Context<'_>, replies: Vec<StorageReply>) {
        for StorageReply { to, message, payload } in replies {
            self.returned.on_answer(&message);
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
