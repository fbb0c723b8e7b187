//! The test harness: a client state machine, a manual clock, and a text form of its effects.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use waltz_protocol::id::{ClientId, ClusterKey, CreationId, Mark, MountId, NodeId, TransactionId};
use waltz_protocol::locks::LockId;
use waltz_protocol::net::ConnectionId;
use waltz_protocol::record::{RecordView, parse};
use waltz_protocol::time::Time;
use waltz_protocol::wire::{ClientRequest, Message, ServerReply, Version, Welcome};

pub(super) use crate::testing::{ME, OTHER, P, call_limits, mark, records, seconds, session, view};
use crate::{
    Answer, Attachment, CallId, CallLimits, ClientConfig, ClientEffect, ClientInput, ClientMachine,
    Draft, Ending, Executed, FeedStart, InDoubt, NotApplied, Partitions,
};

pub(super) const CLUSTER: ClusterKey = ClusterKey(5);

/// The log of [`Rig::mounted`]. The text of a mount request leaves it out.
const USUAL_LOG: CreationId = CreationId(0x10);

pub(super) fn conn(n: u64) -> ConnectionId {
    ConnectionId::dialed(n)
}

pub(super) struct Rig {
    pub(super) machine: ClientMachine,
    pub(super) now: Time,
    calls: u64,
    /// Maps the counter in each sent sequence to the full sequence. Tests refer to sequences by their counter.
    sent: BTreeMap<u64, u64>,
    /// The attachment whose application was asked in the last turn to store the log id.
    asked_to_follow: Option<Attachment>,
}

impl Rig {
    pub(super) fn new() -> Self {
        Self::with(ClientConfig::new(["n1", "n2"]))
    }

    pub(super) fn with(config: ClientConfig) -> Self {
        Self {
            machine: ClientMachine::new(ME, config, 42),
            now: Time(1_000_000_000),
            calls: 0,
            sent: BTreeMap::new(),
            asked_to_follow: None,
        }
    }

    /// A client that resolves the attempts of an earlier client with the same id.
    pub(super) fn succeeding(config: ClientConfig) -> Self {
        let machine = ClientMachine::succeeding(ME, config, 42);
        Self { machine, ..Self::new() }
    }

    /// Partition 0 is mounted at node 1 over connection 1 as mount 1 in session 1, and ready; the
    /// application had applied nothing.
    pub(super) fn ready() -> Self {
        Self::ready_with(ClientConfig::new(["n1", "n2"]))
    }

    pub(super) fn ready_with(config: ClientConfig) -> Self {
        let mut rig = Self::with(config);
        rig.mounting();
        rig.mounted(1, 1, 1);
        rig.make_ready(1, 1, 1, 0);
        rig
    }

    /// Like [`Self::ready`], but the mount has not been answered.
    pub(super) fn mounting(&mut self) {
        self.mounting_after(Mark::NONE);
    }

    /// Like [`Self::mounting`], for an application that has applied up to `mark`.
    pub(super) fn mounting_after(&mut self, mark: Mark) {
        self.turn([]);
        self.welcome(1, 1);
        self.reply(1, ServerReply::Cluster(view(1, 1)));
        self.turn([began(1, Ok(mark))]);
    }

    /// Runs one turn, and returns its effects as text, except for `WakeAt`.
    pub(super) fn turn(&mut self, inputs: impl IntoIterator<Item = ClientInput>) -> Vec<String> {
        let mut effects = Vec::new();
        for mut input in inputs {
            if let ClientInput::Resolve { in_doubt, .. } = &mut input {
                in_doubt.req_id.sequence = self.sequence(in_doubt.req_id.sequence);
            }
            self.machine.step(self.now, input, &mut effects);
        }
        self.machine.step(self.now, ClientInput::EndOfTurn, &mut effects);
        let sent = effects.iter().flat_map(sequences_in);
        self.sent.extend(sent.map(|sequence| (count(sequence), sequence)));
        self.asked_to_follow = effects.iter().find_map(|effect| match effect {
            ClientEffect::Follow { attachment, .. } => Some(*attachment),
            _ => None,
        });
        effects.iter().filter_map(words).collect()
    }

    pub(super) fn after(&mut self, time: Duration) -> Vec<String> {
        self.now = self.now + time;
        self.turn([ClientInput::Timer])
    }

    pub(super) fn received(&mut self, n: u64, message: &Message, payload: Bytes) -> Vec<String> {
        self.turn([ClientInput::Received { conn: conn(n), frame: message.with(payload) }])
    }

    /// Returns the full sequence that was sent with this counter, or `count` itself if there is none.
    pub(super) fn sequence(&self, count: u64) -> u64 {
        self.sent.get(&count).copied().unwrap_or(count)
    }

    pub(super) fn reply(&mut self, n: u64, mut reply: ServerReply) -> Vec<String> {
        match &mut reply {
            ServerReply::Conflict { sequence, .. } => *sequence = self.sequence(*sequence),
            ServerReply::AppendRefused { first, last, .. } => {
                *first = self.sequence(*first);
                *last = self.sequence(*last);
            }
            _ => {}
        }
        self.received(n, &Message::Server(reply), Bytes::new())
    }

    /// Opens connection `n`, and completes the handshake as node `node`.
    pub(super) fn welcome(&mut self, n: u64, node: u32) -> Vec<String> {
        self.turn([ClientInput::Opened { conn: conn(n) }]);
        let welcome = Welcome { version: Version::NEWEST, cluster: CLUSTER, node: NodeId(node) };
        self.received(n, &Message::Welcome(welcome), Bytes::new())
    }

    pub(super) fn closed(&mut self, n: u64) -> Vec<String> {
        self.turn([ClientInput::Closed { conn: conn(n), reason: "reset".to_owned() }])
    }

    /// Confirms a mount. The application stores the log id at once, if it is asked to.
    pub(super) fn mounted(&mut self, n: u64, mount: u64, epoch: u64) -> Vec<String> {
        let mount = MountId(mount);
        let session = session(epoch);
        let told =
            self.reply(n, ServerReply::Mounted { partition: P, mount, session, log: USUAL_LOG });
        match self.asked_to_follow {
            Some(attachment) => self.turn([ClientInput::Followed { attachment, result: Ok(()) }]),
            None => told,
        }
    }

    /// Confirms a mount of this log.
    pub(super) fn mounted_log(&mut self, mount: u64, log: CreationId) -> Vec<String> {
        let mount = MountId(mount);
        let session = session(1);
        self.reply(1, ServerReply::Mounted { partition: P, mount, session, log })
    }

    pub(super) fn make_ready(&mut self, n: u64, mount: u64, epoch: u64, to: u64) -> Vec<String> {
        let mount = MountId(mount);
        let session = session(epoch);
        let mark = mark(to);
        self.reply(n, ServerReply::Ready { partition: P, mount, session, mark })
    }

    pub(super) fn feed(
        &mut self,
        n: u64,
        mount: u64,
        first: u64,
        by: &[(ClientId, u64)],
    ) -> Vec<String> {
        let count = by.len() as u32;
        let mount = MountId(mount);
        let first_id = TransactionId(first);
        let reply = ServerReply::Feed { partition: P, mount, first: first_id, count };
        let by: Vec<_> = by.iter().map(|(client, n)| (*client, self.sequence(*n))).collect();
        self.received(n, &Message::Server(reply), records(first, &by))
    }

    pub(super) fn conflict(&mut self, n: u64, mount: u64, sequence: u64, id: u64) -> Vec<String> {
        self.reply(
            n,
            ServerReply::Conflict {
                partition: P,
                mount: MountId(mount),
                sequence,
                id: TransactionId(id),
                lock: LockId(9),
                exact: true,
            },
        )
    }

    pub(super) fn call(&mut self) -> CallId {
        self.calls += 1;
        CallId(self.calls)
    }

    pub(super) fn submit(&mut self) -> ClientInput {
        self.submit_with(CallLimits::default())
    }

    pub(super) fn submit_with(&mut self, limits: CallLimits) -> ClientInput {
        ClientInput::Submit { call: self.call(), partition: P, patience: limits }
    }

    pub(super) fn append(&mut self) -> ClientInput {
        self.append_with(CallLimits::default())
    }

    pub(super) fn append_with(&mut self, limits: CallLimits) -> ClientInput {
        let draft = Draft { data: Bytes::from_static(b"x"), ..Draft::default() };
        ClientInput::Append { call: self.call(), partition: P, draft, at: None, patience: limits }
    }
}

pub(super) fn began(attachment: u64, start: Result<impl Into<FeedStart>, String>) -> ClientInput {
    let attachment = Attachment { partition: P, number: attachment };
    ClientInput::Began { attachment, start: start.map(Into::into) }
}

pub(super) fn followed(attachment: u64, result: Result<(), String>) -> ClientInput {
    ClientInput::Followed { attachment: Attachment { partition: P, number: attachment }, result }
}

pub(super) fn applied(to: u64) -> ClientInput {
    let attachment = Attachment { partition: P, number: 1 };
    ClientInput::Applied { attachment, mark: mark(to), failure: None }
}

pub(super) fn failed_after(to: u64) -> ClientInput {
    let attachment = Attachment { partition: P, number: 1 };
    let failure = Some(NotApplied::Failed("no room".to_owned()));
    ClientInput::Applied { attachment, mark: mark(to), failure }
}

pub(super) fn executed(call: u64) -> ClientInput {
    let result = Executed::Append { draft: Draft::default(), at: None };
    ClientInput::Executed { call: CallId(call), partition: P, result }
}

pub(super) fn cancel(call: u64) -> ClientInput {
    ClientInput::Cancel { call: CallId(call), partition: P }
}

pub(super) fn choose(call: u64, partitions: Partitions) -> ClientInput {
    ClientInput::Choose { call: CallId(call), partitions }
}

fn number(conn: ConnectionId) -> u64 {
    (1..1000).find(|n| ConnectionId::dialed(*n) == conn).expect("a dialled connection")
}

fn words(effect: &ClientEffect) -> Option<String> {
    Some(match effect {
        ClientEffect::Connect { conn, address } => format!("dial #{} {address}", number(*conn)),
        ClientEffect::Send { conn, frame } => {
            let message = Message::decode(&frame.head).expect("the machine's own message");
            format!("#{} {}", number(*conn), message_words(&message, &frame.payload))
        }
        ClientEffect::Close { conn, reason } => format!("close #{}: {reason}", number(*conn)),
        ClientEffect::WakeAt(_) => return None,
        ClientEffect::Report(report) => format!("report {:?}: {}", report.level, report.text),
        ClientEffect::Begin { attachment } => format!("begin {}", attachment.number),
        ClientEffect::Follow { log, .. } => format!("follow {log}"),
        ClientEffect::FollowFork { fork, .. } => {
            format!("follow {} instead of {} after {}", fork.log, fork.former, fork.shared)
        }
        ClientEffect::Attached { mark, .. } => format!("attached at {mark}"),
        ClientEffect::Apply { runs, owned, .. } => {
            let first = runs.first().expect("a run");
            let last = runs.last().expect("a run");
            let owned: Vec<_> =
                owned.iter().map(|(id, call)| format!("{id}=c{}", call.0)).collect();
            let to = last.last().id().expect("not empty");
            format!("apply {}..={to} own [{}]", first.first, owned.join(" "))
        }
        ClientEffect::Skip { upto, .. } => format!("skip to {upto}"),
        ClientEffect::Hurry { mark, .. } => format!("hurry to {mark}"),
        ClientEffect::Broken { attachment, .. } => format!("broken {}", attachment.number),
        ClientEffect::Detach { .. } => "detach".to_owned(),
        ClientEffect::Execute { call, at, .. } => format!("execute c{} at {at}", call.0),
        ClientEffect::SearchConflicts { call, after, .. } => {
            format!("search for c{} after {after}", call.0)
        }
        ClientEffect::LockFailed { call, conflict } => {
            format!("c{} met {}", call.0, conflict.id)
        }
        ClientEffect::Lost { call } => format!("c{} lost", call.0),
        ClientEffect::End { call, ending } => match ending {
            Ending::Failed(failure) => format!("c{} failed: {failure}", call.0),
            Ending::InDoubt(InDoubt { req_id, mark, .. }) => {
                format!("c{} in doubt: {} after {mark}", call.0, count(req_id.sequence))
            }
            ending => format!("c{} {ending:?}", call.0),
        },
        ClientEffect::Answer { call, answer } => match answer {
            Ok(Answer::Cluster(view)) => {
                format!("c{} cluster of {}", call.0, view.partitions.len())
            }
            Ok(Answer::Resolved(resolution)) => format!("c{} Resolved({resolution:?})", call.0),
            Ok(Answer::Record(record)) => format!("c{} record of {}", call.0, record.len()),
            Ok(answer) => format!("c{} {answer:?}", call.0),
            Err(why) => format!("c{} unanswered: {why}", call.0),
        },
        ClientEffect::Formed { partitions } => format!("formed {partitions}"),
        ClientEffect::Stop => "stop".to_owned(),
    })
}

fn message_words(message: &Message, payload: &Bytes) -> String {
    match message {
        Message::Hello(_) => "hello".to_owned(),
        Message::Client(request) => match request {
            ClientRequest::Describe => "describe".to_owned(),
            ClientRequest::Mount { mount, generation, after, credit, log, .. } => {
                let log = log
                    .filter(|log| *log != USUAL_LOG)
                    .map_or_else(String::new, |log| format!(" of {log}"));
                format!("mount {mount} {generation} after {after}{log} credit {credit}")
            }
            ClientRequest::Skip { mount, skip, .. } => format!("skip {mount} {skip:?}"),
            ClientRequest::Credit { mount, bytes, .. } => format!("credit {mount} {bytes}"),
            ClientRequest::Unmount { mount, .. } => format!("unmount {mount}"),
            ClientRequest::Append { mount, session, count, .. } => {
                let epoch = session.epoch;
                let records = appended(payload);
                assert_eq!(records.len(), *count as usize, "the count is of the payload");
                let records: Vec<_> =
                    records.iter().map(|(n, at)| format!("{}@{at}", self::count(*n))).collect();
                format!("append {mount} {epoch} {records:?}")
            }
            ClientRequest::Fetch { call, id, .. } => format!("fetch {call}: {id}"),
            ClientRequest::Search { call, .. } | ClientRequest::SearchArchive { call, .. } => {
                format!("search {call}")
            }
            ClientRequest::Current { call, .. } => format!("current {call}"),
            ClientRequest::Status { call } => format!("status {call}"),
            ClientRequest::Inspect { call } => format!("inspect {call}"),
            ClientRequest::Consumers { call, .. } => format!("consumers {call}"),
            ClientRequest::Recollect { call } => format!("recollect {call}"),
            ClientRequest::Kafka { call, .. } => format!("kafka {call}"),
            ClientRequest::Trend { call } => format!("trend {call}"),
            ClientRequest::Lineages { call, .. } => format!("lineages {call}"),
            ClientRequest::Standing { call } => format!("standing {call}"),
            ClientRequest::Terms { call } => format!("terms {call}"),
            ClientRequest::HotLocks { call } => format!("hot locks {call}"),
            ClientRequest::Operate { call, request } => format!("operate {call} {request:?}"),
            ClientRequest::Authenticate { .. } => "authenticate".to_owned(),
            ClientRequest::UseLog { name, id, check } => format!("use {name} {id:?} {check:?}"),
            ClientRequest::IsConnected { call, .. } => format!("is connected {call}"),
            ClientRequest::ReportUnreachable(node) => format!("unreachable {node}"),
            ClientRequest::ReportStalls(_) => "stalls".to_owned(),
            ClientRequest::ReportJobError(_) => "job error".to_owned(),
            ClientRequest::JobError { call, .. } => format!("job error {call}"),
            ClientRequest::Logs { call } => format!("logs {call}"),
        },
        other => format!("{other:?}").to_lowercase(),
    }
}

/// The sequences and marks of appended records.
fn appended(payload: &Bytes) -> Vec<(u64, Mark)> {
    let of = |record: RecordView<'_>| {
        assert_eq!(record.req_id().client, ME);
        (record.req_id().sequence, record.computed_at())
    };
    parse(payload).map(|record| of(record.expect("own records"))).collect()
}

/// The sequences that an effect sends.
fn sequences_in(effect: &ClientEffect) -> Vec<u64> {
    let ClientEffect::Send { frame, .. } = effect else { return Vec::new() };
    match Message::decode(&frame.head) {
        Ok(Message::Client(ClientRequest::Append { .. })) => {
            appended(&frame.payload).into_iter().map(|(sequence, _)| sequence).collect()
        }
        _ => Vec::new(),
    }
}

/// The counter in the low bits of a sequence.
fn count(sequence: u64) -> u64 {
    sequence & u64::from(u32::MAX)
}
