//! Refuses the requests of clients for a partition that is not being served.

use waltz_io::outputs::OutboundMessage;
use waltz_protocol::id::{ClientId, MountId, PartitionId};
use waltz_protocol::net::ConnectionId;
use waltz_protocol::record::parse;
use waltz_protocol::wire::{
    AppendRefusal, ClientRequest, FetchRefusal, MountRefusal, OperatorRefusal, ServerReply,
};

use super::server::PartitionOutputs;

/// Answers a request for a partition that is not being served.
pub fn refuse(
    conn: ConnectionId,
    client: ClientId,
    request: ClientRequest,
    payload: &[u8],
    reason: &MountRefusal,
    outputs: &mut PartitionOutputs,
) {
    let mut reply = |reply| outputs.send(OutboundMessage::reply(conn, reply));
    match request {
        ClientRequest::Mount { partition, mount, .. }
        | ClientRequest::Unmount { partition, mount } => {
            reply(ServerReply::Unmounted { partition, mount, reason: reason.clone() });
        }
        ClientRequest::Append { partition, mount, .. } => {
            let stale = AppendRefusal::Stale;
            refuse_appends(client, (partition, mount), payload, &stale, reply);
        }
        ClientRequest::Fetch { call, .. }
        | ClientRequest::Search { call, .. }
        | ClientRequest::SearchArchive { call, .. }
        | ClientRequest::Current { call, .. } => {
            reply(ServerReply::FetchRefused { call, reason: FetchRefusal::NotOwner });
        }
        ClientRequest::Operate { call, .. } => {
            reply(ServerReply::Operated { call, result: Err(OperatorRefusal::NotOwner) });
        }
        ClientRequest::Credit { .. }
        | ClientRequest::Skip { .. }
        | ClientRequest::Describe
        | ClientRequest::Status { .. }
        | ClientRequest::Inspect { .. }
        | ClientRequest::Consumers { .. }
        | ClientRequest::UseLog { .. }
        | ClientRequest::Logs { .. }
        | ClientRequest::HotLocks { .. }
        | ClientRequest::Trend { .. }
        | ClientRequest::Kafka { .. }
        | ClientRequest::Lineages { .. }
        | ClientRequest::Terms { .. }
        | ClientRequest::Standing { .. }
        | ClientRequest::IsConnected { .. }
        | ClientRequest::ReportUnreachable(_)
        | ClientRequest::ReportStalls(_)
        | ClientRequest::ReportJobError(_)
        | ClientRequest::JobError { .. }
        | ClientRequest::Recollect { .. }
        | ClientRequest::Authenticate { .. } => {}
    }
}

/// Refuses each of the records that a client has sent over its mount.
pub fn refuse_appends(
    client: ClientId,
    (partition, mount): (PartitionId, MountId),
    payload: &[u8],
    reason: &AppendRefusal,
    mut reply: impl FnMut(ServerReply),
) {
    for record in parse(payload).map_while(Result::ok) {
        if record.req_id().client != client {
            continue;
        }
        let first = record.req_id().sequence;
        let last = record.req_id().sequence;
        let reason = reason.clone();
        reply(ServerReply::AppendRefused { partition, mount, first, last, reason });
    }
}
