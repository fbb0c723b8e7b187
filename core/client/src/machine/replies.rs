//! Dispatches the replies of nodes to the client's partitions, pending requests and cluster view.

use bytes::Bytes;
use waltz_protocol::id::PartitionId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::search::Page;
use waltz_protocol::wire::{Frame, Refusal, ServerReply};

use super::ClientMachine;
use crate::call::{Answer, Conflict, SearchPage};
use crate::links::Incoming;
use crate::partition::Violation;

impl ClientMachine {
    pub(super) fn on_received(&mut self, conn: ConnectionId, frame: Frame) {
        match self.links.on_received(&mut self.base, conn, frame) {
            Incoming::Nothing => {}
            Incoming::Up(node, address) => {
                self.cluster.on_reached(node, address);
                self.unreachable.expect([node]);
                self.stirred = true;
            }
            Incoming::Lost(refusal) => {
                self.lost(conn);
                self.spent |=
                    self.cluster.is_known() && matches!(refusal, Some(Refusal::Access(_)));
                if let Some(refusal) = refusal {
                    self.on_turned_away(refusal);
                }
            }
            Incoming::Reply(reply, payload) => {
                if let Err(Violation(why)) = self.on_reply(conn, reply, payload) {
                    self.links.fail(&mut self.base, conn, why);
                    self.lost(conn);
                }
            }
        }
    }

    pub(super) fn lost(&mut self, conn: ConnectionId) {
        for partition in self.partitions.values_mut() {
            partition.lost(&mut self.base, conn);
        }
        self.requests.lost(conn);
        self.stirred = true;
    }

    fn on_reply(
        &mut self,
        conn: ConnectionId,
        reply: ServerReply,
        payload: Bytes,
    ) -> Result<(), Violation> {
        let base = &mut self.base;
        match reply {
            ServerReply::Cluster(view) => self.on_cluster(conn, view),
            ServerReply::Fetched { call } => {
                return self.requests.on_fetched(base, conn, call, payload);
            }
            ServerReply::Found { call, log, upto, reached } => {
                let found = SearchPage { log, upto, page: Page { reached, records: payload } };
                return self.requests.on_found(base, conn, call, found);
            }
            ServerReply::FetchRefused { call, reason } => {
                let marked = self.requests.on_refused(base, conn, call, reason);
                self.on_marked(marked);
                self.stirred = true;
            }
            ServerReply::Current { call, mark } => {
                self.requests.on_told(base, conn, call, Answer::End(mark));
                let marked = self.requests.on_mark(conn, call, mark);
                self.on_marked(marked);
            }
            ServerReply::Status { call, status } => {
                let answer = Answer::Status(status);
                self.requests.on_told(base, conn, call, answer);
                self.stirred = true;
            }
            ServerReply::Inspected { call, inspection } => {
                let answer = Answer::Inspection(Box::new(inspection));
                self.requests.on_told(base, conn, call, answer);
                self.stirred = true;
            }
            ServerReply::Trend { call, trend } => {
                self.requests.on_told(base, conn, call, Answer::Trend(trend));
                self.stirred = true;
            }
            ServerReply::Kafka { call, view } => {
                self.requests.on_told(base, conn, call, Answer::Kafka(Box::new(view)));
                self.stirred = true;
            }
            ServerReply::Lineages { call, lineages } => {
                self.requests.on_told(base, conn, call, Answer::Lineages(lineages));
                self.stirred = true;
            }
            ServerReply::HotLocks { call, locks } => {
                self.requests.on_told(base, conn, call, Answer::HotLocks(locks));
                self.stirred = true;
            }
            ServerReply::Consumers { call, consumers } => {
                self.requests.on_told(base, conn, call, Answer::Consumers(consumers));
                self.stirred = true;
            }
            ServerReply::Log { result } => self.on_log(conn, result),
            ServerReply::Logs { call, logs } => {
                self.requests.on_told(base, conn, call, Answer::Logs(logs));
                self.stirred = true;
            }
            ServerReply::Terms { call, terms: holds } => {
                self.requests.on_told(base, conn, call, Answer::Terms(holds));
                self.stirred = true;
            }
            ServerReply::Recollection { call, recollection: copy } => {
                let answer = Answer::Recollection(Box::new(copy));
                self.requests.on_told(base, conn, call, answer);
                self.stirred = true;
            }
            ServerReply::Standing { call, standing: info } => {
                self.requests.on_told(base, conn, call, Answer::Standing(Box::new(info)));
                self.stirred = true;
            }
            ServerReply::IsConnected { call, is_connected } => {
                self.requests.on_told(base, conn, call, Answer::IsConnected(is_connected));
                self.stirred = true;
            }
            ServerReply::JobError { call, text } => {
                self.requests.on_told(base, conn, call, Answer::JobError(text));
                self.stirred = true;
            }
            ServerReply::Operated { call, result } => {
                self.requests.on_operated(base, conn, call, result);
                self.stirred = true;
            }
            ServerReply::Denied { call, refusal } => {
                let marked = self.requests.on_denied(base, conn, call, refusal);
                self.on_marked(marked);
                self.stirred = true;
            }
            reply => return self.on_partition_reply(conn, reply, payload),
        }
        Ok(())
    }

    fn on_partition_reply(
        &mut self,
        conn: ConnectionId,
        reply: ServerReply,
        payload: Bytes,
    ) -> Result<(), Violation> {
        let Some(id) = partition_of(&reply) else { return Ok(()) };
        let Some(partition) = self.partitions.get_mut(&id) else { return Ok(()) };
        let base = &mut self.base;
        self.touched.insert(id);
        match reply {
            ServerReply::Mounted { mount, session, log, .. } => {
                partition.on_mounted(base, conn, mount, session, log)
            }
            ServerReply::Unmounted { mount, reason, .. } => {
                if partition.on_unmounted(base, conn, mount, &reason) {
                    self.ask_again(id);
                }
                self.stirred = true;
                Ok(())
            }
            ServerReply::Feed { mount, first, count, .. } => {
                partition.on_feed(base, conn, mount, first, count, payload)
            }
            ServerReply::Skipped { mount, after, upto, own, .. } => {
                partition.on_skipped(base, conn, mount, (after, upto), &own)
            }
            ServerReply::Ready { mount, session, mark, .. } => {
                partition.on_ready(base, conn, mount, session, mark)
            }
            ServerReply::Conflict { sequence, id, lock, exact, .. } => {
                partition.on_conflict(base, sequence, Conflict { id, lock, exact });
                Ok(())
            }
            ServerReply::AppendRefused { mount, first, last, reason, .. } => {
                partition.on_refused(base, conn, mount, (first, last), &reason);
                self.stirred = true;
                Ok(())
            }
            ServerReply::Cluster(_)
            | ServerReply::Fetched { .. }
            | ServerReply::Found { .. }
            | ServerReply::FetchRefused { .. }
            | ServerReply::Current { .. }
            | ServerReply::Status { .. }
            | ServerReply::Operated { .. }
            | ServerReply::Inspected { .. }
            | ServerReply::Consumers { .. }
            | ServerReply::Log { .. }
            | ServerReply::Logs { .. }
            | ServerReply::HotLocks { .. }
            | ServerReply::Terms { .. }
            | ServerReply::Standing { .. }
            | ServerReply::IsConnected { .. }
            | ServerReply::JobError { .. }
            | ServerReply::Trend { .. }
            | ServerReply::Kafka { .. }
            | ServerReply::Lineages { .. }
            | ServerReply::Recollection { .. }
            | ServerReply::Denied { .. } => Ok(()),
        }
    }
}

fn partition_of(reply: &ServerReply) -> Option<PartitionId> {
    match reply {
        ServerReply::Mounted { partition, .. }
        | ServerReply::Unmounted { partition, .. }
        | ServerReply::Skipped { partition, .. }
        | ServerReply::Feed { partition, .. }
        | ServerReply::Ready { partition, .. }
        | ServerReply::Conflict { partition, .. }
        | ServerReply::AppendRefused { partition, .. } => Some(*partition),
        ServerReply::Cluster(_)
        | ServerReply::Fetched { .. }
        | ServerReply::Found { .. }
        | ServerReply::FetchRefused { .. }
        | ServerReply::Current { .. }
        | ServerReply::Status { .. }
        | ServerReply::Operated { .. }
        | ServerReply::Inspected { .. }
        | ServerReply::Consumers { .. }
        | ServerReply::Log { .. }
        | ServerReply::Logs { .. }
        | ServerReply::HotLocks { .. }
        | ServerReply::Terms { .. }
        | ServerReply::Standing { .. }
        | ServerReply::IsConnected { .. }
        | ServerReply::JobError { .. }
        | ServerReply::Trend { .. }
        | ServerReply::Kafka { .. }
        | ServerReply::Lineages { .. }
        | ServerReply::Recollection { .. }
        | ServerReply::Denied { .. } => None,
    }
}
