//! Tracks request-reply calls such as fetches, searches, status and admin requests. Each request is numbered, resent if
//! its connection is lost, and failed at its timeout. Concurrent fetches of one record share a request.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use waltz_protocol::access::AccessRefusal;
use waltz_protocol::id::{Mark, NodeId, PartitionId, TransactionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::record::RecordView;
use waltz_protocol::search::Search;
use waltz_protocol::time::Time;
use waltz_protocol::wire::{ClientRequest, FetchRefusal, OperatorRefusal, OperatorRequest};

use super::base::Base;
use super::call::{Answer, CallId, SearchPage, Unanswered};
use super::cluster::Cluster;
use super::io::{Attachment, NodeQuestion};
use super::links::Links;
use super::partition::Violation;

/// The pause before a request is retried after a node replied that it does not serve the partition.
const RETRY_PAUSE: Duration = Duration::from_millis(50);

#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Requests {
    numbered: u64,
    requests: BTreeMap<u64, Request>,
    fetches: BTreeMap<(PartitionId, TransactionId), u64>,
    /// The numbers of the requests that must still be sent, now or after a pause.
    unsent: BTreeSet<u64>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
struct Request {
    what: What,
    sent: Option<ConnectionId>,
    not_before: Time,
    deadline: Time,
}

#[derive(Debug, Clone, PartialEq, Eq)]
enum What {
    Fetch { partition: PartitionId, id: TransactionId, waiters: Vec<Waiter> },
    Search { call: CallId, partition: PartitionId, search: Search, reads_archive: bool },
    AskNode { call: CallId, node: Option<NodeId>, question: NodeQuestion },
    Mark { partition: PartitionId, purpose: MarkPurpose },
    Operate { call: CallId, request: OperatorRequest },
}

/// A call that waits for a fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
struct Waiter {
    call: CallId,
    /// Whether the call began while the request was in flight. The record may have been committed in between.
    is_late: bool,
}

/// Why a quorum-confirmed mark was requested.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MarkPurpose {
    /// A feed starts at the newest transaction.
    Begin(Attachment),
    /// A flush waits until the mark is applied.
    Flush(CallId),
    /// Contexts have appended nothing, and may have read an older state. The call is one of them.
    Refusals(CallId),
}

/// The result of a request for a quorum-confirmed mark.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Marked {
    pub(super) partition: PartitionId,
    pub(super) purpose: MarkPurpose,
    pub(super) mark: Result<Mark, Unanswered>,
}

impl Requests {
    pub(super) fn fetch(
        &mut self,
        base: &mut Base,
        call: CallId,
        partition: PartitionId,
        id: TransactionId,
    ) {
        if let Some(number) = self.fetches.get(&(partition, id))
            && let Some(Request { what: What::Fetch { waiters, .. }, sent, .. }) =
                self.requests.get_mut(number)
        {
            waiters.push(Waiter { call, is_late: sent.is_some() });
            return;
        }
        let waiters = vec![Waiter { call, is_late: false }];
        let number = self.add(base, What::Fetch { partition, id, waiters });
        self.fetches.insert((partition, id), number);
    }

    pub(super) fn search(
        &mut self,
        base: &mut Base,
        call: CallId,
        partition: PartitionId,
        search: Search,
        reads_archive: bool,
    ) {
        match search.query.check_request() {
            Ok(()) => _ = self.add(base, What::Search { call, partition, search, reads_archive }),
            Err(error) => {
                let refusal = FetchRefusal::Failed(error);
                base.answer(call, Err(Unanswered::Refused(refusal)));
            }
        }
    }

    pub(super) fn ask_node(
        &mut self,
        base: &mut Base,
        call: CallId,
        node: Option<NodeId>,
        question: NodeQuestion,
    ) {
        self.add(base, What::AskNode { call, node, question });
    }

    pub(super) fn mark(&mut self, base: &mut Base, partition: PartitionId, purpose: MarkPurpose) {
        self.add(base, What::Mark { partition, purpose });
    }

    pub(super) fn operate(&mut self, base: &mut Base, call: CallId, request: OperatorRequest) {
        self.add(base, What::Operate { call, request });
    }

    fn add(&mut self, base: &mut Base, what: What) -> u64 {
        self.numbered += 1;
        let deadline = base.now + base.config.request_timeout;
        base.wake_by(deadline);
        let request = Request { what, sent: None, not_before: base.now, deadline };
        self.requests.insert(self.numbered, request);
        self.unsent.insert(self.numbered);
        self.numbered
    }

    /// The nodes that pending requests need a connection to.
    pub(super) fn wanted<'a>(&'a self, cluster: &'a Cluster) -> impl Iterator<Item = NodeId> + 'a {
        self.requests.values().filter_map(|request| request.what.node(cluster))
    }

    /// Sends each unsent request that is due and has an open connection to a suitable node.
    pub(super) fn send(&mut self, base: &mut Base, cluster: &Cluster, links: &Links) {
        let unsent: Vec<u64> = self.unsent.iter().copied().collect();
        for number in unsent {
            let Some(request) = self.requests.get_mut(&number) else { continue };
            if request.not_before > base.now {
                base.wake_by(request.not_before);
                continue;
            }
            let message = request.what.message(number);
            let conn = match request.what.is_for_anyone() {
                true => links.any(),
                false => request.what.node(cluster).and_then(|node| links.to(node)),
            };
            let Some(conn) = conn else { continue };
            request.sent = Some(conn);
            self.unsent.remove(&number);
            if let Err(error) = base.ask_long(conn, message) {
                self.end(base, number, Err(Unanswered::TooLong(error)));
            }
        }
    }

    /// Queues the requests that were sent on a lost connection to be sent again.
    pub(super) fn lost(&mut self, conn: ConnectionId) {
        for (number, request) in &mut self.requests {
            if request.sent == Some(conn) {
                request.sent = None;
                self.unsent.insert(*number);
            }
        }
    }

    pub(super) fn on_fetched(
        &mut self,
        base: &mut Base,
        conn: ConnectionId,
        number: u64,
        payload: Bytes,
    ) -> Result<(), Violation> {
        let Some(What::Fetch { partition, id, .. }) = self.sent(conn, number) else {
            return Ok(());
        };
        let partition = *partition;
        let id = *id;
        match RecordView::parse(&payload) {
            Ok((record, [])) if record.id() == id && record.req_id().partition == partition => {
                self.end(base, number, Ok(Answer::Record(payload)));
                Ok(())
            }
            Ok(_) => Err(Violation(format!("another record than {partition}/{id} was fetched"))),
            Err(error) => Err(Violation(format!("a fetched record can't be read: {error}"))),
        }
    }

    pub(super) fn on_found(
        &mut self,
        base: &mut Base,
        conn: ConnectionId,
        number: u64,
        found: SearchPage,
    ) -> Result<(), Violation> {
        let Some(What::Search { partition, search, .. }) = self.sent(conn, number) else {
            return Ok(());
        };
        if found.upto > search.upto {
            return Err(Violation(format!("a search went on beyond {}", search.upto)));
        }
        let searched = Search { upto: found.upto, ..search.clone() };
        searched.verify(*partition, &found.page).map_err(Violation)?;
        self.end(base, number, Ok(Answer::Found(found)));
        Ok(())
    }

    /// Completes an `AskNode` request, if the reply is of the kind that was requested.
    pub(super) fn on_told(
        &mut self,
        base: &mut Base,
        conn: ConnectionId,
        number: u64,
        answer: Answer,
    ) {
        let Some(What::AskNode { question, .. }) = self.sent(conn, number) else { return };
        let answers_it = matches!(
            (question, &answer),
            (NodeQuestion::Status, Answer::Status(_))
                | (NodeQuestion::Inspection, Answer::Inspection(_))
                | (NodeQuestion::Consumers, Answer::Consumers(_))
                | (NodeQuestion::ConfirmedConsumers(_), Answer::Consumers(_))
                | (NodeQuestion::Logs, Answer::Logs(_))
                | (NodeQuestion::HotLocks, Answer::HotLocks(_))
                | (NodeQuestion::Trend, Answer::Trend(_))
                | (NodeQuestion::Kafka(_), Answer::Kafka(_))
                | (NodeQuestion::End(_), Answer::End(_))
                | (NodeQuestion::Lineages(_), Answer::Lineages(_))
                | (NodeQuestion::Terms, Answer::Terms(_))
                | (NodeQuestion::Recollection, Answer::Recollection(_))
                | (NodeQuestion::Standing, Answer::Standing(_))
                | (NodeQuestion::IsConnected(_), Answer::IsConnected(_))
                | (NodeQuestion::JobError(_), Answer::JobError(_))
        );
        if answers_it {
            self.end(base, number, Ok(answer));
        }
    }

    pub(super) fn on_mark(
        &mut self,
        conn: ConnectionId,
        number: u64,
        mark: Mark,
    ) -> Option<Marked> {
        let Some(What::Mark { partition, purpose }) = self.sent(conn, number) else { return None };
        let marked = Marked { partition: *partition, purpose: *purpose, mark: Ok(mark) };
        self.requests.remove(&number);
        Some(marked)
    }

    pub(super) fn on_refused(
        &mut self,
        base: &mut Base,
        conn: ConnectionId,
        number: u64,
        reason: FetchRefusal,
    ) -> Option<Marked> {
        self.sent(conn, number)?;
        if reason != FetchRefusal::NotOwner {
            return self.end(base, number, Err(Unanswered::Refused(reason)));
        }
        self.ask_later(base, number);
        None
    }

    pub(super) fn on_operated(
        &mut self,
        base: &mut Base,
        conn: ConnectionId,
        number: u64,
        result: Result<(), OperatorRefusal>,
    ) {
        let Some(What::Operate { .. }) = self.sent(conn, number) else { return };
        match result {
            Err(OperatorRefusal::NotOwner) => self.ask_later(base, number),
            result => {
                let answer = result.map(|()| Answer::Done).map_err(Unanswered::NotGranted);
                self.end(base, number, answer);
            }
        }
    }

    pub(super) fn on_denied(
        &mut self,
        base: &mut Base,
        conn: ConnectionId,
        number: u64,
        refusal: AccessRefusal,
    ) -> Option<Marked> {
        self.sent(conn, number)?;
        self.end(base, number, Err(Unanswered::Denied(refusal)))
    }

    /// Retries a request after a pause, because the node that got it does not serve the partition.
    fn ask_later(&mut self, base: &mut Base, number: u64) {
        if let Some(request) = self.requests.get_mut(&number) {
            request.sent = None;
            request.not_before = base.now + base.random.between(RETRY_PAUSE / 2, RETRY_PAUSE);
            base.wake_by(request.not_before);
            self.unsent.insert(number);
        }
    }

    fn sent(&self, conn: ConnectionId, number: u64) -> Option<&What> {
        let request = self.requests.get(&number)?;
        (request.sent == Some(conn)).then_some(&request.what)
    }

    /// Fails the requests that have timed out. `problem` is the last connection error, for the error message.
    pub(super) fn on_timer(&mut self, base: &mut Base, problem: &str) -> Vec<Marked> {
        let mut due = Vec::new();
        for (number, request) in &self.requests {
            if request.deadline <= base.now {
                due.push(*number);
            } else {
                base.wake_by(request.deadline);
            }
        }
        let why = || Unanswered::TimedOut(problem.to_owned());
        due.into_iter().filter_map(|number| self.end(base, number, Err(why()))).collect()
    }

    /// Fails all pending requests, because the client is closing.
    pub(super) fn close(&mut self, base: &mut Base) {
        while let Some((number, _)) = self.requests.first_key_value() {
            self.end(base, *number, Err(Unanswered::Closed));
        }
    }

    fn end(
        &mut self,
        base: &mut Base,
        number: u64,
        answer: Result<Answer, Unanswered>,
    ) -> Option<Marked> {
        self.unsent.remove(&number);
        match self.requests.remove(&number)?.what {
            What::Fetch { partition, id, waiters } => {
                self.fetches.remove(&(partition, id));
                for Waiter { call, is_late } in waiters {
                    match answer {
                        Err(Unanswered::Refused(FetchRefusal::NotCommitted)) if is_late => {
                            self.fetch(base, call, partition, id);
                        }
                        _ => base.answer(call, answer.clone()),
                    }
                }
                None
            }
            What::Search { call, .. } | What::AskNode { call, .. } | What::Operate { call, .. } => {
                base.answer(call, answer);
                None
            }
            What::Mark { partition, purpose } => {
                Some(Marked { partition, purpose, mark: Err(answer.err()?) })
            }
        }
    }
}

impl What {
    /// Whether any node can answer the request.
    fn is_for_anyone(&self) -> bool {
        match self {
            Self::AskNode { question: NodeQuestion::End(_), .. } => false,
            Self::AskNode { node, .. } => node.is_none(),
            Self::Operate { request: OperatorRequest::Upgrade { .. }, .. } => false,
            Self::Operate { request, .. } => request.served().is_none(),
            Self::Fetch { .. } | Self::Search { .. } | Self::Mark { .. } => false,
        }
    }

    /// The specific node that must answer the request, if there is one and it is known.
    fn node(&self, cluster: &Cluster) -> Option<NodeId> {
        match self {
            Self::Fetch { partition, .. }
            | Self::Search { partition, .. }
            | Self::AskNode { question: NodeQuestion::End(partition), .. }
            | Self::Mark { partition, .. } => cluster.owner(*partition).map(|(node, _)| node),
            Self::AskNode { node, .. } => *node,
            Self::Operate { request: OperatorRequest::Upgrade { node, .. }, .. } => Some(*node),
            Self::Operate { request, .. } => cluster.owner(request.served()?).map(|(node, _)| node),
        }
    }

    fn message(&self, call: u64) -> ClientRequest {
        match self {
            Self::Fetch { partition, id, .. } => {
                ClientRequest::Fetch { partition: *partition, call, id: *id }
            }
            Self::Search { partition, search, reads_archive: true, .. } => {
                ClientRequest::SearchArchive { partition: *partition, call, search: search.clone() }
            }
            Self::Search { partition, search, .. } => {
                ClientRequest::Search { partition: *partition, call, search: search.clone() }
            }
            Self::AskNode { question: NodeQuestion::Status, .. } => ClientRequest::Status { call },
            Self::AskNode { question: NodeQuestion::Inspection, .. } => {
                ClientRequest::Inspect { call }
            }
            Self::AskNode { question: NodeQuestion::Consumers, .. } => {
                ClientRequest::Consumers { call, confirm: None }
            }
            Self::AskNode { question: NodeQuestion::ConfirmedConsumers(partition), .. } => {
                ClientRequest::Consumers { call, confirm: Some(*partition) }
            }
            Self::AskNode { question: NodeQuestion::Logs, .. } => ClientRequest::Logs { call },
            Self::AskNode { question: NodeQuestion::HotLocks, .. } => {
                ClientRequest::HotLocks { call }
            }
            Self::AskNode { question: NodeQuestion::Trend, .. } => ClientRequest::Trend { call },
            Self::AskNode { question: NodeQuestion::Lineages(partition), .. } => {
                ClientRequest::Lineages { call, partition: *partition }
            }
            Self::AskNode { question: NodeQuestion::Terms, .. } => ClientRequest::Terms { call },
            Self::AskNode { question: NodeQuestion::Recollection, .. } => {
                ClientRequest::Recollect { call }
            }
            Self::AskNode { question: NodeQuestion::Standing, .. } => {
                ClientRequest::Standing { call }
            }
            Self::AskNode { question: NodeQuestion::IsConnected(client), .. } => {
                ClientRequest::IsConnected { call, client: *client }
            }
            Self::AskNode { question: NodeQuestion::JobError(id), .. } => {
                ClientRequest::JobError { call, id: *id }
            }
            Self::AskNode { question: NodeQuestion::Kafka(question), .. } => {
                ClientRequest::Kafka { call, question: *question }
            }
            Self::AskNode { question: NodeQuestion::End(partition), .. }
            | Self::Mark { partition, .. } => {
                ClientRequest::Current { partition: *partition, call }
            }
            Self::Operate { request, .. } => {
                ClientRequest::Operate { call, request: request.clone() }
            }
        }
    }
}
