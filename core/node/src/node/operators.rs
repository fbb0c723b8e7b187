//! Executes admin requests: translates each into metadata edits, submits them step by step through this node's agent,
//! and replies with the result. The node need not serve the affected partition.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_cluster::admin::{edits_of, edits_of_restore};
use waltz_cluster::metadata::{Edit, EditId, Name, Receipt};
use waltz_io::Context;
use waltz_protocol::cluster::kafka::KafkaQuestion;
use waltz_protocol::id::{ClientId, LogId, PartitionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::wire::{Message, OperatorRefusal, OperatorRequest, ServerReply};

use super::Body;
use super::trims::RequestedTrim;
use crate::planted::NodeBug;

/// How long the coordinator may take to record what an operator wants, or the next part of it.
const RECORD_TIMEOUT: Duration = Duration::from_secs(5);

/// Replaces [`RECORD_TIMEOUT`] while there is no coordinator. If an election can succeed, it takes less than this.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a linearizable read of the cluster metadata may take. That leaves time for an election.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(3);

/// How many parts of one request are on their way at once.
const AT_ONCE: usize = 64;

/// Who asked for something, and under which number.
pub(super) type Asked = (ConnectionId, u64);

/// What operators asked for and has not ended.
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
pub(super) struct Operators {
    pending: BTreeMap<Asked, PendingRequest>,
    /// Whose part an edit is.
    edits: BTreeMap<EditId, Asked>,
    /// The connections of restores, whose requests are refused after a takeover.
    restores: BTreeSet<ConnectionId>,
    /// The questions that wait for a read of the coordinator.
    pub(super) questions: BTreeMap<EditId, (Asked, Question)>,
}

/// A question whose answer needs a linearizable read of the metadata.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Question {
    Kafka(KafkaQuestion),
    Consumers(PartitionId),
    Trim(RequestedTrim),
}

impl Operators {
    /// Notes whether the client on this connection is a restore.
    pub(super) fn set_restore(&mut self, conn: ConnectionId, is_restore: bool) {
        match is_restore {
            true => self.restores.insert(conn),
            false => self.restores.remove(&conn),
        };
    }
}

/// One request: steps, the parts of each of which are recorded in any order.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
struct PendingRequest {
    /// Not asked for yet, in order: what is left of this step, and the steps after it.
    left: VecDeque<VecDeque<Edit>>,
    /// On their way, all of one step.
    waiting: BTreeSet<EditId>,
    /// A log and its name, which are checked before the first step. `waiting` then holds a read of the list of logs.
    name_in_doubt: Option<(String, LogId)>,
    receipt: Option<Receipt>,
}

impl PendingRequest {
    fn new(steps: Vec<Vec<Edit>>, receipt: Option<Receipt>) -> Self {
        let left = steps.into_iter().map(VecDeque::from).collect();
        Self { left, waiting: BTreeSet::new(), name_in_doubt: None, receipt }
    }

    /// The next part that may go.
    fn next(&mut self) -> Option<Edit> {
        if self.waiting.is_empty() {
            while self.left.pop_front_if(|step| step.is_empty()).is_some() {}
        }
        let step = self.left.front_mut().filter(|_| self.waiting.len() < AT_ONCE)?;
        step.pop_front()
    }

    fn is_done(&self) -> bool {
        self.waiting.is_empty() && self.left.iter().all(VecDeque::is_empty)
    }
}

impl Body {
    /// Records what an operator wants, or says why not.
    pub(super) fn on_operator(
        &mut self,
        cx: &mut Context<'_>,
        (conn, call): Asked,
        client: ClientId,
        request: OperatorRequest,
    ) {
        let receipt = Receipt::of(client, call, &request);
        if receipt.is_some_and(|receipt| self.agent.has_receipt(receipt)) {
            return self.tell_operator(cx, (conn, call), Ok(()));
        }
        let is_fenced = !self.config.planted.has(NodeBug::FollowAfterTakeover);
        let edits_of = match self.operators.restores.contains(&conn) && is_fenced {
            true => edits_of_restore,
            false => edits_of,
        };
        let name_in_doubt = self.name_in_doubt(cx.now, conn, &request);
        let allowed = self.check_upgrade(&request);
        let recovered = allowed.and_then(|()| self.recover_record(cx, &request));
        match recovered.and_then(|()| edits_of(self.agent.directory(), request)) {
            Ok(steps) => {
                let pending = PendingRequest::new(steps, receipt);
                if let Some(name) = name_in_doubt {
                    return self.read_logs_first(cx, (conn, call), pending, name);
                }
                self.operators.pending.insert((conn, call), pending);
                self.go_on(cx, (conn, call));
            }
            Err(refusal) => self.tell_operator(cx, (conn, call), Err(refusal)),
        }
    }

    /// Holds a request back until the coordinator has confirmed this node's list of logs.
    fn read_logs_first(
        &mut self,
        cx: &mut Context<'_>,
        asked: Asked,
        mut pending: PendingRequest,
        (name, log): (String, LogId),
    ) {
        match self.agent.read(Name::Logs, log, cx.now + READ_TIMEOUT) {
            Ok(read) => {
                pending.waiting.insert(read);
                pending.name_in_doubt = Some((name, log));
                self.operators.edits.insert(read, asked);
                self.operators.pending.insert(asked, pending);
            }
            Err(refusal) => self.tell_operator(cx, asked, Err(refusal)),
        }
    }

    /// Whether a consumer can be where it is said to be, which only the partition's server knows.
    pub(super) fn check_consumer(&self, request: &OperatorRequest) -> Result<(), OperatorRefusal> {
        let OperatorRequest::SetConsumer { partition, mark, .. } = request else { return Ok(()) };
        let server = self.partitions.get(partition).ok_or(OperatorRefusal::NotOwner)?;
        match server.served_up_to().ok_or(OperatorRefusal::NotOwner)? {
            committed if committed < *mark => Err(OperatorRefusal::ConsumerBeyondLog { committed }),
            _ => Ok(()),
        }
    }

    /// An edit has ended: whoever waits for it goes on, or is told.
    pub(super) fn on_edited(
        &mut self,
        cx: &mut Context<'_>,
        edit: EditId,
        result: Result<(), OperatorRefusal>,
    ) {
        if let Some(partition) = self.retention_reads.in_flight.remove(&edit) {
            return self.on_retention_read(cx, partition, result.is_ok());
        }
        if let Some((asked, question)) = self.operators.questions.remove(&edit) {
            return match question {
                Question::Kafka(question) => {
                    self.answer_kafka_question(cx, asked, question, result.is_ok())
                }
                Question::Consumers(partition) => {
                    self.on_consumers_read(cx, asked, partition, result.is_ok())
                }
                Question::Trim(trim) => self.on_trim_read(cx, asked, trim, result.is_ok()),
            };
        }
        let Some(asked) = self.operators.edits.remove(&edit) else { return };
        let Some(pending) = self.operators.pending.get_mut(&asked) else { return };
        pending.waiting.remove(&edit);
        let name = pending.name_in_doubt.take();
        match result.and_then(|()| name.map_or(Ok(()), |(name, log)| self.check_name(&name, log))) {
            Ok(()) => self.go_on(cx, asked),
            Err(refusal) => self.end_request(cx, asked, Err(refusal)),
        }
    }

    /// Who asked is gone: what is on its way ends by itself, and nobody is told.
    pub(super) fn forget_operator(&mut self, conn: ConnectionId) {
        self.operators.set_restore(conn, false);
        self.operators.pending.retain(|(asker, _), _| *asker != conn);
        self.operators.edits.retain(|_, (asker, _)| *asker != conn);
        self.operators.questions.retain(|_, ((asker, _), _)| *asker != conn);
    }

    /// Asks for the next parts, if any are left.
    fn go_on(&mut self, cx: &mut Context<'_>, asked: Asked) {
        while let Some(pending) = self.operators.pending.get_mut(&asked) {
            if pending.is_done() {
                return self.end_request(cx, asked, Ok(()));
            }
            let Some(edit) = pending.next() else { return };
            let timeout = match self.agent.is_synced() {
                true => RECORD_TIMEOUT,
                false => ELECTION_TIMEOUT,
            };
            match self.agent.edit_for_request(edit, cx.now + timeout, pending.receipt) {
                Ok(edit) => {
                    self.operators.edits.insert(edit, asked);
                    if let Some(pending) = self.operators.pending.get_mut(&asked) {
                        pending.waiting.insert(edit);
                    }
                }
                Err(refusal) => return self.end_request(cx, asked, Err(refusal)),
            }
        }
    }

    fn end_request(
        &mut self,
        cx: &mut Context<'_>,
        asked: Asked,
        result: Result<(), OperatorRefusal>,
    ) {
        self.operators.pending.remove(&asked);
        self.operators.edits.retain(|_, asker| *asker != asked);
        self.tell_operator(cx, asked, result);
    }

    /// Sends the result of a request. A node whose lease may have expired can't say that something does not exist,
    /// because its copy of the metadata may be out of date.
    pub(super) fn tell_operator(
        &mut self,
        cx: &mut Context<'_>,
        (conn, call): Asked,
        result: Result<(), OperatorRefusal>,
    ) {
        let result = result.map_err(|refusal| match refusal {
            OperatorRefusal::UnknownPartition { .. }
            | OperatorRefusal::UnknownNode { .. }
            | OperatorRefusal::UnknownLog { .. }
            | OperatorRefusal::UnknownConsumer { .. }
                if !self.agent.is_current(cx.now) =>
            {
                OperatorRefusal::NoCoordinator
            }
            refusal => refusal,
        });
        let reply = ServerReply::Operated { call, result };
        self.links.send(cx, conn, &Message::Server(reply));
    }
}
