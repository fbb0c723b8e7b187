//! Describes messages and journal entries as text. Adds the records' locks and marks to the descriptions of
//! `waltz_core::diagnostics::transcript`.

use waltz_core::diagnostics::transcript::{answer_text, entry_text, ids, request_text, short};
use waltz_core::id::{PartitionId, ReqId};
use waltz_core::journal::EntryHead;
use waltz_core::record::RecordView;
use waltz_core::wire::{
    ClientRequest, Frame, FromCoordinator, FromReplica, Message, ServerReply, ToCoordinator,
    ToReplica, Who,
};

use crate::about::{self, About};
use crate::event::Kind;
use crate::locks::verb;

/// Of a message with more records, only so many are described.
const MOST_RECORDS: usize = 4;

/// A frame in words, its kind, and what it is about.
pub fn frame(frame: &Frame) -> (String, Kind, About) {
    let Ok((message, payload)) = frame.clone().open() else {
        let bytes = frame.head.len() + frame.payload.len();
        return (format!("a frame of {bytes} bytes"), Kind::Message, About::default());
    };
    let is_ping = matches!(
        message,
        Message::Ping
            | Message::Pong
            | Message::Clock { .. }
            | Message::ToCoordinator(ToCoordinator::KeepAlive { .. })
            | Message::FromCoordinator(FromCoordinator::Alive { .. })
    );
    let kind = if is_ping { Kind::Ping } else { Kind::Message };
    let text = message_text(&message) + &records_text(&payload);
    (text, kind, about::of_message(&message, &payload))
}

/// A journal entry in words, and what it is about.
pub fn entry(entry: &EntryHead) -> (String, About) {
    let partition = entry.partition().map(|partition| partition_text(partition) + " ");
    (partition.unwrap_or_default() + &entry_text(entry), about::of_entry(entry))
}

/// The label of a partition: `p3`, or `record` for the cluster metadata.
pub(crate) fn partition_text(partition: PartitionId) -> String {
    match partition {
        PartitionId::RECORD => "record".to_owned(),
        _ => partition.to_string(),
    }
}

/// The short form of an attempt: a prefix of its client id, and its sequence number.
fn attempt_text(attempt: ReqId) -> String {
    format!("c{:04x}#{}", attempt.client.0 >> 48, attempt.sequence as u32)
}

/// Shortens the attempts in a text, which otherwise have numbers of 19 digits.
pub(crate) fn shortened(text: String) -> String {
    if !text.contains("/g") {
        return text;
    }
    let shorten = |word: &str| {
        let attempt = word.trim_matches(['(', ')', ',', ':', ';']);
        let short = long_attempt(attempt).map(|short| word.replace(attempt, &short));
        short.unwrap_or_else(|| word.to_owned())
    };
    text.split(' ').map(shorten).collect::<Vec<_>>().join(" ")
}

/// The short form of a displayed `ReqId`.
fn long_attempt(text: &str) -> Option<String> {
    let [client, _, _, sequence] = text.split('/').collect::<Vec<_>>()[..] else { return None };
    let client = u64::from_str_radix(client.strip_prefix('c')?, 16).ok()?;
    let sequence: u64 = sequence.parse().ok()?;
    Some(format!("c{:04x}#{}", client >> 48, sequence as u32))
}

/// Each record's attempt, and what the check for conflicts rests on: its mark and its locks.
fn records_text(payload: &[u8]) -> String {
    let mut text: String =
        about::records(payload).take(MOST_RECORDS).map(|record| record_text(&record)).collect();
    let more = about::records(payload).skip(MOST_RECORDS).count();
    if more > 0 {
        text.push_str(&format!("; {more} more"));
    }
    text
}

fn record_text(record: &RecordView<'_>) -> String {
    let locks = record.locks().map(|(kind, lock)| format!(", {} {:08x}", verb(kind), lock.0 >> 32));
    let attempt = attempt_text(record.req_id());
    let mark = record.computed_at();
    format!("; {attempt} computed at {mark}{}", locks.collect::<String>())
}

fn message_text(message: &Message) -> String {
    match message {
        Message::ToReplica(ToReplica { partition, session, request, .. })
        | Message::ToReplicaWithGoal {
            request: ToReplica { partition, session, request, .. },
            ..
        } => {
            let partition = partition_text(*partition);
            let request = request_text(request);
            format!("{partition} {}: {request}", short(session))
        }
        Message::FromReplica(FromReplica { partition, session, answer }) => {
            let partition = partition_text(*partition);
            let answer = answer_text(answer);
            format!("{partition} {}: {answer}", short(session))
        }
        Message::Client(request) => request_of_client(request),
        Message::Server(reply) => reply_text(reply),
        Message::ToCoordinator(request) => to_coordinator(request),
        Message::FromCoordinator(answer) => from_coordinator(answer),
        Message::Hello(hello) => match hello.who {
            Who::Node(node) => format!("hello from {}", node.short()),
            Who::Client(client) => format!("hello from client c{:04x}", client.0 >> 48),
        },
        Message::Welcome(welcome) => {
            format!("welcome to {}, version {}", welcome.node.short(), welcome.version)
        }
        Message::Refused(refusal) => format!("refused: {refusal}"),
        Message::Ping => "is anyone there?".to_owned(),
        Message::Pong => "someone is".to_owned(),
        Message::Clock { .. } => "the time".to_owned(),
        Message::Council { node, .. } => {
            format!("{} announces its address and the voters", node.short())
        }
        Message::AskHeard { node } => format!("how long was {} silent?", node.short()),
        Message::Heard { node, silence_ms: u32::MAX } => {
            format!("no connection to {}", node.short())
        }
        Message::Heard { node, silence_ms } => {
            format!("{} was silent for {silence_ms} ms", node.short())
        }
        Message::Leaving => "leaves".to_owned(),
        other => format!("{other:?}"),
    }
}

fn request_of_client(request: &ClientRequest) -> String {
    match request {
        ClientRequest::Describe => "which nodes and partitions are there?".to_owned(),
        ClientRequest::Mount { partition, mount, after, .. } => {
            format!("{partition} {mount}: mount, applied {after}")
        }
        ClientRequest::Skip { partition, mount, skip } => {
            format!("{partition} {mount}: skip {skip:?}")
        }
        ClientRequest::Credit { partition, mount, bytes } => {
            format!("{partition} {mount}: feed {bytes} bytes more")
        }
        ClientRequest::Unmount { partition, mount } => format!("{partition} {mount}: unmount"),
        ClientRequest::Append { partition, mount, session, count } => {
            let records = if *count == 1 { "a record" } else { "records" };
            format!("{partition} {mount}: append {records} in {}", short(session))
        }
        ClientRequest::Fetch { partition, id, .. } => format!("{partition}: fetch {id}"),
        ClientRequest::Search { partition, search, .. }
        | ClientRequest::SearchArchive { partition, search, .. } => {
            format!("{partition}: search after {}", search.after)
        }
        ClientRequest::Current { partition, .. } => format!("{partition}: how far is the log?"),
        ClientRequest::Operate { request, .. } => format!("an operator wants {request:?}"),
        ClientRequest::Status { .. } => "status?".to_owned(),
        ClientRequest::Inspect { .. } => "inspect".to_owned(),
        ClientRequest::Consumers { .. } => "which consumers are there?".to_owned(),
        ClientRequest::Recollect { .. } => "which logs are in your metadata copy?".to_owned(),
        ClientRequest::Lineages { .. } => "which identities have logs had?".to_owned(),
        ClientRequest::Kafka { .. } => "which Kafka topics and groups are there?".to_owned(),
        ClientRequest::Trend { .. } => "how was the last hour?".to_owned(),
        ClientRequest::Standing { .. } => "which nodes are voters?".to_owned(),
        ClientRequest::Terms { .. } => "which retention holds exist?".to_owned(),
        ClientRequest::HotLocks { .. } => "which locks conflict most?".to_owned(),
        ClientRequest::Authenticate { .. } => "a token".to_owned(),
        ClientRequest::UseLog { name, .. } => format!("use log {name}"),
        ClientRequest::IsConnected { client, .. } => format!("is client {client} connected?"),
        ClientRequest::ReportUnreachable(node) => format!("{node} is unreachable"),
        ClientRequest::ReportStalls(report) => format!("{} partitions stall", report.stalls.len()),
        ClientRequest::ReportJobError(_) => "a job has failed".to_owned(),
        ClientRequest::JobError { .. } => "why has this job failed?".to_owned(),
        ClientRequest::Logs { .. } => "which logs are there?".to_owned(),
    }
}

fn reply_text(reply: &ServerReply) -> String {
    match reply {
        ServerReply::Cluster(view) => {
            format!("{} nodes, {} partitions", view.nodes.len(), view.partitions.len())
        }
        ServerReply::Mounted { partition, mount, session, .. } => {
            format!("{partition} {mount}: mounted in {}", short(session))
        }
        ServerReply::Unmounted { partition, mount, reason } => {
            format!("{partition} {mount}: unmounted: {reason}")
        }
        ServerReply::Feed { partition, mount, first, count } => {
            format!("{partition} {mount}: feed {}", ids(*first, *count))
        }
        ServerReply::Skipped { partition, mount, upto, own, .. } => {
            format!("{partition} {mount}: skipped up to {upto}, with {} receipts", own.len())
        }
        ServerReply::Ready { partition, mount, mark, .. } => {
            format!("{partition} {mount}: ready at {mark}")
        }
        ServerReply::Conflict { partition, mount, sequence, id, lock, exact } => {
            let number = *sequence as u32;
            let lock = lock.0 >> 32;
            let why = if *exact { "changed" } else { "may have changed" };
            format!("{partition} {mount}: #{number} conflicts: {id} {why} {lock:08x}")
        }
        ServerReply::AppendRefused { partition, mount, first, last, reason } => {
            let first = *first as u32;
            let last = *last as u32;
            format!("{partition} {mount}: #{first}..#{last} refused: {reason}")
        }
        ServerReply::Found { reached, .. } => format!("searched as far as {reached}"),
        ServerReply::Fetched { .. } => "fetched".to_owned(),
        ServerReply::FetchRefused { reason, .. } => format!("not fetched: {reason}"),
        ServerReply::Current { mark, .. } => format!("the log is at {mark}"),
        ServerReply::Operated { result: Ok(()), .. } => "done".to_owned(),
        ServerReply::Operated { result: Err(refusal), .. } => format!("not done: {refusal:?}"),
        ServerReply::Denied { refusal, .. } => format!("denied: {refusal}"),
        ServerReply::Status { .. } => "the node's status".to_owned(),
        ServerReply::Inspected { .. } => "the node, inspected".to_owned(),
        ServerReply::Consumers { consumers, .. } => format!("{} consumers", consumers.len()),
        ServerReply::Recollection { .. } => "the logs in its metadata copy".to_owned(),
        ServerReply::Lineages { .. } => "the identities of logs".to_owned(),
        ServerReply::Kafka { .. } => "Kafka topics and groups".to_owned(),
        ServerReply::Trend { .. } => "the last hour".to_owned(),
        ServerReply::Standing { .. } => "the voters".to_owned(),
        ServerReply::Terms { .. } => "the retention holds".to_owned(),
        ServerReply::HotLocks { locks, .. } => format!("{} contended locks", locks.len()),
        ServerReply::Log { result: Ok(log) } => format!("your log is number {}", log.0),
        ServerReply::Log { result: Err(refusal) } => refusal.to_string(),
        ServerReply::IsConnected { is_connected, .. } => format!("connected: {is_connected}"),
        ServerReply::JobError { .. } => "the error of a job".to_owned(),
        ServerReply::Logs { logs, .. } => format!("{} named logs", logs.len()),
    }
}

fn to_coordinator(request: &ToCoordinator) -> String {
    match request {
        ToCoordinator::KeepAlive { ttl_ms, .. } => format!("keep my lease for {ttl_ms} ms"),
        ToCoordinator::Release { .. } => "end my lease".to_owned(),
        ToCoordinator::CompareAndSet { key, value: Some(_), expected, .. } => match expected {
            Some(revision) => format!("set {key} if it is as in change {}", revision.0),
            None => format!("set {key} if it is not there"),
        },
        ToCoordinator::CompareAndSet { key, value: None, .. } => format!("remove {key}"),
        ToCoordinator::Get { key, .. } => format!("what is {key}?"),
        ToCoordinator::Watch { prefix } => format!("tell me of changes of {prefix:?}"),
    }
}

fn from_coordinator(answer: &FromCoordinator) -> String {
    match answer {
        FromCoordinator::Set { revision, .. } => format!("set, as change {}", revision.0),
        FromCoordinator::Conflict { .. } => "not set: it is not as expected".to_owned(),
        FromCoordinator::Value { .. } => "the value".to_owned(),
        FromCoordinator::Snapshot { entries, .. } => format!("all {} values", entries.len()),
        FromCoordinator::Changed { key, current: Some(value) } => {
            format!("{key} is set, as change {}", value.revision.0)
        }
        FromCoordinator::Changed { key, current: None } => format!("{key} is removed"),
        FromCoordinator::Alive { .. } => "the lease lives".to_owned(),
        FromCoordinator::Refused { reason, .. } => format!("refused: {reason}"),
        FromCoordinator::NotHere => "no coordinator is here".to_owned(),
        FromCoordinator::Elsewhere { .. } => "another node coordinates".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use waltz_core::id::{ClientId, Generation};

    use super::*;

    #[test]
    fn attempts_are_named_alike_whoever_names_them() {
        let client = ClientId(0xc25e_6a37_f09a_89c7);
        let generation = Generation(1);
        let sequence = 7 << 32 | 3;
        let attempt = ReqId { client, generation, partition: PartitionId(0), sequence };
        let told = shortened(format!("p0 1 ({attempt}) was shown, {attempt}"));
        assert_eq!(told, format!("p0 1 ({0}) was shown, {0}", attempt_text(attempt)));
        assert_eq!(attempt_text(attempt), "cc25e#3");
        for other in ["a path/g1/p0/x", "c1/g1", "nothing"] {
            assert_eq!(shortened(other.to_owned()), other);
        }
    }
}
