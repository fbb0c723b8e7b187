//! Translates between current messages and protocol 14, which the previous release speaks. The next release replaces
//! this module.
//!
//! A message that is not listed here has the same encoding in both versions.
//!
//! | current | in protocol 14 |
//! |---|---|
//! | `IsConnected`, `ReportUnreachable` and `ReportStalls` | a `Standing` request with an [attachment] |
//! | `ReportJobError` and `JobError` | a plain `Standing` request, because such a node keeps no errors |
//! | the reply `IsConnected`, and the health in `Standing` | attachments of a `Standing` reply |
//! | `confirm` in `Consumers`, and `are_names_at_risk` in `Lineages` | an attachment |
//! | `ToReplicaWithGoal` | `ToReplica` with an attachment |
//! | the [`NameCheck`] of `UseLog` | a character before the name |
//! | the stages and conditions in `Status` | words in one string, see [`status`] |
//! | the holds of a log's deletion | special archive holds, see [`HoldsChange::into_protocol_14`] |
//! | some refusals | English sentences, see [`refusals`] |

mod attachment;
mod refusals;
mod status;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;

use self::status::OldNodeStatus;
use super::{
    ClientRequest, Frame, Lineages, Message, MessageError, NameCheck, NodeInfo, OperatorRequest,
    ServerReply, decode_all,
};
use crate::cluster::HoldsChange;
use crate::codec::encoding::encoded;
use crate::id::{LogId, NodeId};

/// The first two bytes of a head: the number of the `Message` variant, and that of the request or reply.
type Tag = [u8; 2];

const CONSUMERS_REQUEST: Tag = [5, 12];
const USE_LOG_REQUEST: Tag = [5, 13];
const STANDING_REQUEST: Tag = [5, 18];
const STATUS_REPLY: Tag = [6, 10];
const STANDING_REPLY: Tag = [6, 21];
const LINEAGES_REPLY: Tag = [6, 24];

/// The call numbers of the `Standing` requests that carry reports. No real call has them.
const UNREACHABLE_CALL: u64 = 0;
const STALLS_CALL: u64 = u64::MAX;

const CONFIRM_PREFIX: char = '?';
const ALWAYS_PREFIX: char = '=';

/// The release, the voters and the next voters.
type OldNodeInfo = (String, BTreeSet<NodeId>, Option<BTreeSet<NodeId>>);

/// Encodes a message in protocol 14.
pub(super) fn encode(message: &Message, payload: Bytes) -> Frame {
    let translated = match message {
        Message::Client(request) => encode_request(request),
        Message::Server(reply) => encode_reply(reply),
        Message::ToReplicaWithGoal { request, goal } => {
            Some(Message::ToReplica(request.clone()).with(attachment::encode(goal)))
        }
        _ => None,
    };
    translated.unwrap_or_else(|| message.with(payload))
}

fn encode_request(request: &ClientRequest) -> Option<Frame> {
    Some(match request {
        ClientRequest::IsConnected { call, client } => {
            frame(STANDING_REQUEST, call, attachment::encode(client))
        }
        ClientRequest::ReportUnreachable(node) => {
            frame(STANDING_REQUEST, &UNREACHABLE_CALL, attachment::encode(node))
        }
        ClientRequest::ReportStalls(report) => {
            frame(STANDING_REQUEST, &STALLS_CALL, attachment::encode(report))
        }
        ClientRequest::ReportJobError(_) => {
            frame(STANDING_REQUEST, &UNREACHABLE_CALL, Bytes::new())
        }
        ClientRequest::JobError { call, .. } => frame(STANDING_REQUEST, call, Bytes::new()),
        ClientRequest::Consumers { call, confirm } => {
            let confirm = confirm.as_ref().map(attachment::encode);
            frame(CONSUMERS_REQUEST, call, confirm.unwrap_or_default())
        }
        ClientRequest::UseLog { name, id, check } => {
            let name = match check {
                NameCheck::Lookup => name.clone(),
                NameCheck::Confirm => format!("{CONFIRM_PREFIX}{name}"),
                NameCheck::Always => format!("{ALWAYS_PREFIX}{name}"),
            };
            frame(USE_LOG_REQUEST, &(name, id), Bytes::new())
        }
        ClientRequest::Operate { call, request: OperatorRequest::ChangeTerms { change } } => {
            change_holds(*call, change.clone().into_protocol_14()).frame()
        }
        _ => return None,
    })
}

fn encode_reply(reply: &ServerReply) -> Option<Frame> {
    Some(match reply {
        ServerReply::IsConnected { call, is_connected } => {
            frame(STANDING_REPLY, &(call, OldNodeInfo::default()), attachment::encode(is_connected))
        }
        ServerReply::Standing { call, standing } => {
            let NodeInfo { release, keepers, next_keepers, health, stalled_clients } = standing;
            let attachments = [attachment::encode(health), attachment::encode(stalled_clients)];
            frame(
                STANDING_REPLY,
                &(call, release, keepers, next_keepers),
                attachments.concat().into(),
            )
        }
        ServerReply::Lineages { call, lineages } => {
            let Lineages { source, partitions, are_names_at_risk } = lineages;
            let warning = are_names_at_risk.then(|| attachment::encode(&true));
            frame(LINEAGES_REPLY, &(call, source, partitions), warning.unwrap_or_default())
        }
        ServerReply::Status { call, status } => {
            frame(STATUS_REPLY, &(call, OldNodeStatus::from(status)), Bytes::new())
        }
        ServerReply::AppendRefused { .. } | ServerReply::Operated { .. } => {
            let mut reply = reply.clone();
            refusals::to_sentence(&mut reply);
            Message::Server(reply).frame()
        }
        _ => return None,
    })
}

fn frame(tag: Tag, fields: &impl Serialize, payload: Bytes) -> Frame {
    Frame { head: encoded(&(tag, fields)).into(), payload }
}

/// Decodes a message of protocol 14. Returns the message and its records.
pub(super) fn decode(head: &[u8], payload: Bytes) -> Result<(Message, Bytes), MessageError> {
    let message = match head.first_chunk().copied() {
        Some(CONSUMERS_REQUEST) => {
            let confirm = attachment::decode(&payload);
            Message::Client(ClientRequest::Consumers { call: fields(head)?, confirm })
        }
        Some(USE_LOG_REQUEST) => Message::Client(use_log(fields(head)?)),
        Some(STANDING_REQUEST) => Message::Client(standing_request(fields(head)?, &payload)),
        Some(STANDING_REPLY) => Message::Server(standing_reply(fields(head)?, &payload)),
        Some(STATUS_REPLY) => {
            let (call, status): (_, OldNodeStatus) = fields(head)?;
            let status = status
                .try_into()
                .map_err(|error| MessageError::Malformed { bytes: head.len(), error })?;
            Message::Server(ServerReply::Status { call, status })
        }
        Some(LINEAGES_REPLY) => {
            let (call, source, partitions) = fields(head)?;
            let are_names_at_risk = attachment::decode(&payload) == Some(true);
            let lineages = Lineages { source, partitions, are_names_at_risk };
            Message::Server(ServerReply::Lineages { call, lineages })
        }
        _ => return Ok(translate(Message::decode(head)?, payload)),
    };
    Ok((message, Bytes::new()))
}

/// Translates a message whose head has the current encoding.
fn translate(message: Message, payload: Bytes) -> (Message, Bytes) {
    match message {
        Message::ToReplica(request)
            if request.request.precedes_join()
                && let Some(goal) = attachment::decode(&payload) =>
        {
            (Message::ToReplicaWithGoal { request, goal }, Bytes::new())
        }
        Message::Client(ClientRequest::Operate {
            call,
            request: OperatorRequest::ChangeTerms { change },
        }) => (change_holds(call, HoldsChange::from_protocol_14(change)), payload),
        Message::Server(mut reply) => {
            refusals::from_sentence(&mut reply);
            (Message::Server(reply), payload)
        }
        message => (message, payload),
    }
}

fn change_holds(call: u64, change: HoldsChange) -> Message {
    Message::Client(ClientRequest::Operate {
        call,
        request: OperatorRequest::ChangeTerms { change },
    })
}

fn fields<T: DeserializeOwned>(head: &[u8]) -> Result<T, MessageError> {
    decode_all::<(Tag, T)>(head).map(|(_, fields)| fields)
}

fn use_log((name, id): (String, Option<LogId>)) -> ClientRequest {
    let checked = |prefix, check| name.strip_prefix(prefix).map(|name| (name.to_owned(), check));
    let (name, check) = checked(CONFIRM_PREFIX, NameCheck::Confirm)
        .or_else(|| checked(ALWAYS_PREFIX, NameCheck::Always))
        .unwrap_or((name, NameCheck::Lookup));
    ClientRequest::UseLog { name, id, check }
}

fn standing_request(call: u64, payload: &[u8]) -> ClientRequest {
    let request = match call {
        UNREACHABLE_CALL => attachment::decode(payload).map(ClientRequest::ReportUnreachable),
        STALLS_CALL => attachment::decode(payload).map(ClientRequest::ReportStalls),
        _ => attachment::decode(payload).map(|client| ClientRequest::IsConnected { call, client }),
    };
    request.unwrap_or(ClientRequest::Standing { call })
}

fn standing_reply((call, info): (u64, OldNodeInfo), payload: &[u8]) -> ServerReply {
    if let Some((is_connected, [])) = attachment::split(payload) {
        return ServerReply::IsConnected { call, is_connected };
    }
    let (release, keepers, next_keepers) = info;
    let (health, rest) = attachment::split(payload).unwrap_or_default();
    let stalled_clients = attachment::decode(rest).unwrap_or_default();
    let standing = NodeInfo { release, keepers, next_keepers, health, stalled_clients };
    ServerReply::Standing { call, standing }
}
