//! Maps each client request to the role that it requires.

use super::{ClientRequest, OperatorRequest};
use crate::access::Role;
use crate::cluster::{HoldsChange, is_system_consumer};

impl Role {
    /// What a client's request takes; nothing where everyone may ask.
    pub fn needed_for(request: &ClientRequest) -> Option<Self> {
        Some(match request {
            ClientRequest::Authenticate { .. } => return None,
            ClientRequest::Append { .. } | ClientRequest::ReportJobError(_) => Self::Writer,
            ClientRequest::Operate { request, .. } => match request {
                _ if request.registers_entity_hold() => Self::Writer,
                _ if request.consumer().is_some_and(is_system_consumer) => Self::Admin,
                OperatorRequest::AdvanceConsumer { .. }
                | OperatorRequest::RemoveConsumer { .. }
                | OperatorRequest::SetConsumer { .. }
                | OperatorRequest::ChangeTerms { change: HoldsChange::Archive { .. } } => {
                    Self::Writer
                }
                OperatorRequest::ChangeGroup { .. } => Self::Reader,
                _ => Self::Admin,
            },
            // No wildcard: a new request must not be open to readers by default.
            ClientRequest::Describe
            | ClientRequest::Mount { .. }
            | ClientRequest::IsConnected { .. }
            | ClientRequest::ReportUnreachable(_)
            | ClientRequest::ReportStalls(_)
            | ClientRequest::JobError { .. }
            | ClientRequest::Credit { .. }
            | ClientRequest::Skip { .. }
            | ClientRequest::Unmount { .. }
            | ClientRequest::Fetch { .. }
            | ClientRequest::Current { .. }
            | ClientRequest::Status { .. }
            | ClientRequest::Inspect { .. }
            | ClientRequest::Consumers { .. }
            | ClientRequest::UseLog { .. }
            | ClientRequest::Logs { .. }
            | ClientRequest::HotLocks { .. }
            | ClientRequest::Terms { .. }
            | ClientRequest::Recollect { .. }
            | ClientRequest::Standing { .. }
            | ClientRequest::Search { .. }
            | ClientRequest::SearchArchive { .. }
            | ClientRequest::Trend { .. }
            | ClientRequest::Kafka { .. }
            | ClientRequest::Lineages { .. } => Self::Reader,
        })
    }
}
