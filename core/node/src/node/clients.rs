//! Handles clients' requests: passes them to the partition that they name, or answers them here.

use std::cmp::Reverse;

use bytes::Bytes;
use waltz_io::Context;
use waltz_io::outputs::OutboundMessage;
use waltz_leader::partition::refuse::{refuse, refuse_appends};
use waltz_leader::partition::server::{PartitionOutputs, PartitionServer};
use waltz_protocol::cluster::{CopyStep, Scope};
use waltz_protocol::id::{ClientId, Member, PartitionId};
use waltz_protocol::locks::HotLock;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::record::{HEADER_BYTES, said_count};
use waltz_protocol::wire::{
    AppendRefusal, ClientRequest, FetchRefusal, Lineages, Message, MountRefusal, NodeStatus,
    OperatorRefusal, OperatorRequest, PartitionStatus, ServerReply,
};

use super::Body;
use super::trims::RequestedTrim;
use crate::planted::NodeBug;

/// How many hot locks a node tells of.
const MOST_HOT_LOCKS: usize = 1000;

impl Body {
    pub(super) fn on_client(
        &mut self,
        cx: &mut Context<'_>,
        conn: ConnectionId,
        client: ClientId,
        request: ClientRequest,
        payload: &Bytes,
    ) {
        // In a bundle, records may take next to nothing, and each may have to be refused by itself.
        let most = self.config.limits.frame_payload as usize / HEADER_BYTES;
        if matches!(request, ClientRequest::Append { .. }) && said_count(payload) > most {
            let reason = format!("a frame has more than {most} records");
            self.with_links(|links, events| links.refuse(cx, conn, &reason, events));
            return;
        }
        let Some(request) = self.admit(cx, conn, client, request, payload) else { return };
        let partition = match &request {
            // `Links` handles this request.
            ClientRequest::Authenticate { .. } => return,
            ClientRequest::Describe => {
                self.watchers.insert(conn);
                let view = self.agent.directory().view(self.links.scope(conn));
                self.links.send(cx, conn, &Message::Server(ServerReply::Cluster(view)));
                return;
            }
            ClientRequest::UseLog { name, id, check } => {
                return self.use_log(cx, conn, name, *id, *check);
            }
            ClientRequest::Logs { call } => {
                let call = *call;
                let directory = self.agent.directory();
                let reply = match directory.cluster() {
                    Some(_) => {
                        let logs = directory.logs().iter().map(|(id, log)| (id, log.clone()));
                        ServerReply::Logs { call, logs: logs.collect() }
                    }
                    // This node has not heard yet; another one may have.
                    None => ServerReply::FetchRefused { call, reason: FetchRefusal::NotOwner },
                };
                self.links.send(cx, conn, &Message::Server(reply));
                return;
            }
            ClientRequest::Recollect { call } => {
                let copy = self.quorum.recollection().cloned().unwrap_or_default();
                let reply = ServerReply::Recollection { call: *call, recollection: copy };
                self.links.send(cx, conn, &Message::Server(reply));
                return;
            }
            ClientRequest::ReportStalls(report) => {
                return self.on_stall_report(cx.now, conn, report.clone());
            }
            ClientRequest::ReportJobError(report) => {
                return self.on_job_error(cx.now, conn, report.clone());
            }
            &ClientRequest::JobError { call, id } => {
                let reply = ServerReply::JobError { call, text: self.job_error(cx.now, conn, id) };
                self.links.send(cx, conn, &Message::Server(reply));
                return;
            }
            &ClientRequest::ReportUnreachable(node) => {
                if self.agent.directory().is_up(node) {
                    self.client_reports.record(cx.now, client, node);
                }
                return;
            }
            &ClientRequest::Standing { call } => {
                let reply = ServerReply::Standing { call, standing: self.node_info(cx.now, conn) };
                self.links.send(cx, conn, &Message::Server(reply));
                return;
            }
            &ClientRequest::IsConnected { call, client } => {
                let is_connected = self.is_connected(client, self.links.scope(conn));
                let reply = ServerReply::IsConnected { call, is_connected };
                self.links.send(cx, conn, &Message::Server(reply));
                return;
            }
            ClientRequest::Trend { call } => {
                let call = *call;
                let trend = self.trend(self.links.scope(conn));
                self.links.send(cx, conn, &Message::Server(ServerReply::Trend { call, trend }));
                return;
            }
            ClientRequest::Terms { call } => {
                let call = *call;
                let directory = self.agent.directory();
                let reply = match directory.cluster() {
                    Some(_) => ServerReply::Terms { call, terms: directory.terms().clone() },
                    // This node has not heard yet; another one may have.
                    None => ServerReply::FetchRefused { call, reason: FetchRefusal::NotOwner },
                };
                self.links.send(cx, conn, &Message::Server(reply));
                return;
            }
            ClientRequest::Lineages { call, partition } => {
                let reply = self.lineages(*call, *partition);
                self.links.send(cx, conn, &Message::Server(reply));
                return;
            }
            &ClientRequest::Kafka { call, question } => {
                return self.on_kafka_question(cx, (conn, call), question);
            }
            ClientRequest::Status { call } => {
                let status = self.status(self.links.scope(conn));
                let reply = ServerReply::Status { call: *call, status };
                self.links.send(cx, conn, &Message::Server(reply));
                return;
            }
            ClientRequest::Inspect { call } => {
                let call = *call;
                let inspection = self.inspection();
                let reply = ServerReply::Inspected { call, inspection };
                self.links.send(cx, conn, &Message::Server(reply));
                return;
            }
            &ClientRequest::Consumers { call, confirm } => {
                return self.on_consumers_request(cx, (conn, call), confirm);
            }
            ClientRequest::HotLocks { call } => {
                let call = *call;
                let locks = self.hot_locks(self.links.scope(conn));
                let reply = ServerReply::HotLocks { call, locks };
                self.links.send(cx, conn, &Message::Server(reply));
                return;
            }
            ClientRequest::Operate { call, request }
                if let Some(partition) = request.served()
                    && let Some((start, options)) = request.as_trim() =>
            {
                if !options.force && self.partitions.contains_key(&partition) {
                    let trim = RequestedTrim { client, partition, start, options };
                    return self.read_before_trim(cx, (conn, *call), trim);
                }
                partition
            }
            ClientRequest::Operate {
                request: OperatorRequest::Copy { step: CopyStep::Records { partition, .. } },
                ..
            } => *partition,
            ClientRequest::Operate { call, request } => {
                let call = *call;
                let request = request.clone();
                let checked =
                    self.check_hold(&request).and_then(|()| self.check_consumer(&request));
                return match (checked, request.served()) {
                    (Ok(()), _) => self.on_operator(cx, (conn, call), client, request),
                    (Err(refusal @ OperatorRefusal::ConsumerBeyondLog { .. }), Some(partition)) => {
                        self.with_partition(cx, partition, |server, _, out| {
                            server.answer_confirmed((conn, call), Err(refusal), out);
                        });
                    }
                    (Err(refusal), _) => self.tell_operator(cx, (conn, call), Err(refusal)),
                };
            }
            ClientRequest::Mount { partition, .. }
            | ClientRequest::Credit { partition, .. }
            | ClientRequest::Skip { partition, .. }
            | ClientRequest::Unmount { partition, .. }
            | ClientRequest::Append { partition, .. }
            | ClientRequest::Fetch { partition, .. }
            | ClientRequest::Search { partition, .. }
            | ClientRequest::SearchArchive { partition, .. }
            | ClientRequest::Current { partition, .. } => *partition,
        };
        self.pass_to_server(cx, (conn, client), partition, request, payload);
    }

    /// Passes a request to the partition's server, or refuses it if this node has none.
    pub(super) fn pass_to_server(
        &mut self,
        cx: &mut Context<'_>,
        (conn, client): (ConnectionId, ClientId),
        partition: PartitionId,
        request: ClientRequest,
        payload: &Bytes,
    ) {
        let is_served = self.partitions.contains_key(&partition);
        if let ClientRequest::Append { mount, .. } = request
            && is_served
            && !self.log_rates.admits(cx.now, partition.log(), payload)
        {
            let mut outputs = PartitionOutputs::new();
            let busy = AppendRefusal::Busy;
            refuse_appends(client, (partition, mount), payload, &busy, |reply| {
                outputs.send(OutboundMessage::reply(conn, reply));
            });
            return self.post(cx, outputs.letters);
        }
        if is_served {
            let confirms_reads = self.confirms_reads(cx.now, partition.log());
            self.with_partition(cx, partition, |server, cx, out| {
                server.set_confirms_reads(confirms_reads);
                server.on_request(cx, conn, client, request, payload, out);
            });
            return;
        }
        let mut outputs = PartitionOutputs::new();
        refuse(conn, client, request, payload, &MountRefusal::NotOwner, &mut outputs);
        self.post(cx, outputs.letters);
    }

    /// Whether a client is connected to a log in this scope.
    fn is_connected(&self, client: ClientId, scope: Scope) -> bool {
        self.links.clients().any(|conn| {
            self.links.client(conn) == Some(client)
                && [Scope::All, self.links.scope(conn)].contains(&scope)
        })
    }

    fn status(&self, scope: Scope) -> NodeStatus {
        NodeStatus {
            protocol: self.links.finished(),
            node: self.config.node,
            cluster: self.agent.directory().view(scope),
            partitions: self.partitions.values().map(|server| self.partition(server)).collect(),
            coordinator: self.agent.is_synced(),
        }
    }

    fn lineages(&self, call: u64, only: Option<PartitionId>) -> ServerReply {
        let directory = self.agent.directory();
        if directory.cluster().is_none() {
            // This node has not heard yet; another one may have.
            return ServerReply::FetchRefused { call, reason: FetchRefusal::NotOwner };
        }
        let all = directory.partitions().map(|(partition, _)| partition);
        let asked = only.into_iter().chain(all.take_while(|_| only.is_none()));
        let partitions = asked.filter_map(|one| Some((one, directory.lineage(one)?))).collect();
        let are_names_at_risk = only.is_some_and(|one| self.are_names_at_risk(one));
        ServerReply::Lineages {
            call,
            lineages: Lineages { source: directory.source(), partitions, are_names_at_risk },
        }
    }

    /// The locks that refused most transactions, of the partitions that are served here and seen by who asks.
    fn hot_locks(&self, scope: Scope) -> Vec<(PartitionId, HotLock)> {
        let served = self.partitions.iter().filter(|(partition, _)| scope.has(**partition));
        let mut locks: Vec<_> = served
            .flat_map(|(partition, server)| server.hot_locks().map(move |hot| (*partition, *hot)))
            .collect();
        locks.sort_by_key(|(_, hot)| Reverse(hot.conflicts));
        locks.truncate(MOST_HOT_LOCKS);
        locks
    }

    /// A partition as its server sees it, and what is registered of its disks and consumers.
    fn partition(&self, server: &PartitionServer) -> PartitionStatus {
        let directory = self.agent.directory();
        let mut status = server.status();
        for replica in &mut status.replicas {
            let wiped =
                |member: &Member| member.node == replica.node && directory.is_replaced(*member);
            replica.wiped = status.members.0.iter().any(wiped);
        }
        let archives =
            self.config.archives && !self.config.planted.has(NodeBug::ArchiveIgnoresFork);
        let listed = directory.listed_consumers(status.partition, archives);
        status.consumers = listed.iter().map(|one| (one.name.to_string(), one.applied)).collect();
        status
    }
}
