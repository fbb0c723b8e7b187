//! Translates partitions in client messages between numbers within the client's log and cluster-wide partition ids.

use super::job_errors::JobErrorReport;
use super::{ClientRequest, ServerReply};
use crate::cluster::Scope;

impl ClientRequest {
    /// What a client asks that sees these partitions, with their ids.
    #[must_use]
    pub fn within(self, scope: Scope) -> Self {
        let mut request = match self {
            Self::Operate { call, request } => {
                Self::Operate { call, request: request.within(scope) }
            }
            request => request,
        };
        match &mut request {
            Self::Mount { partition, .. }
            | Self::Skip { partition, .. }
            | Self::Credit { partition, .. }
            | Self::Unmount { partition, .. }
            | Self::Append { partition, .. }
            | Self::Fetch { partition, .. }
            | Self::Search { partition, .. }
            | Self::SearchArchive { partition, .. }
            | Self::Current { partition, .. } => *partition = scope.id(*partition),
            Self::Lineages { partition, .. } | Self::Consumers { confirm: partition, .. } => {
                *partition = partition.map(|one| scope.id(one));
            }
            Self::ReportJobError(JobErrorReport { id, .. }) | Self::JobError { id, .. } => {
                id.partition = scope.id(id.partition);
            }
            Self::ReportStalls(report) => {
                report.stalls.iter_mut().for_each(|one| one.partition = scope.id(one.partition));
            }
            Self::Describe
            | Self::Status { .. }
            | Self::Operate { .. }
            | Self::Inspect { .. }
            | Self::Authenticate { .. }
            | Self::IsConnected { .. }
            | Self::ReportUnreachable(_)
            | Self::UseLog { .. }
            | Self::Logs { .. }
            | Self::HotLocks { .. }
            | Self::Trend { .. }
            | Self::Kafka { .. }
            | Self::Terms { .. }
            | Self::Recollect { .. }
            | Self::Standing { .. } => {}
        }
        request
    }
}

impl ServerReply {
    /// What a client is told that sees these partitions, by the names that it has for them.
    #[must_use]
    pub fn for_scope(mut self, scope: Scope) -> Self {
        match &mut self {
            Self::Mounted { partition, .. }
            | Self::Unmounted { partition, .. }
            | Self::Skipped { partition, .. }
            | Self::Feed { partition, .. }
            | Self::Ready { partition, .. }
            | Self::Conflict { partition, .. }
            | Self::AppendRefused { partition, .. } => *partition = scope.name(*partition),
            Self::Cluster(view) => {
                view.partitions
                    .iter_mut()
                    .for_each(|one| one.partition = scope.name(one.partition));
            }
            Self::Status { status, .. } => {
                status.partitions.retain(|one| scope.has(one.partition));
                let cluster = status.cluster.partitions.iter_mut().map(|one| &mut one.partition);
                let served = status.partitions.iter_mut().map(|one| &mut one.partition);
                cluster.chain(served).for_each(|partition| *partition = scope.name(*partition));
            }
            Self::Consumers { consumers, .. } => {
                consumers.retain(|one| scope.has(one.partition));
                consumers.iter_mut().for_each(|one| one.partition = scope.name(one.partition));
            }
            Self::HotLocks { locks, .. } => {
                locks.retain(|(partition, _)| scope.has(*partition));
                locks.iter_mut().for_each(|(partition, _)| *partition = scope.name(*partition));
            }
            Self::Lineages { lineages, .. } => {
                lineages.partitions.retain(|(partition, _)| scope.has(*partition));
                let partitions = lineages.partitions.iter_mut();
                partitions.for_each(|(partition, _)| *partition = scope.name(*partition));
            }
            Self::Fetched { .. }
            | Self::JobError { .. }
            | Self::IsConnected { .. }
            | Self::Found { .. }
            | Self::FetchRefused { .. }
            | Self::Current { .. }
            | Self::Operated { .. }
            | Self::Inspected { .. }
            | Self::Denied { .. }
            | Self::Log { .. }
            | Self::Logs { .. }
            | Self::Terms { .. }
            | Self::Recollection { .. }
            | Self::Trend { .. }
            | Self::Kafka { .. }
            | Self::Standing { .. } => {}
        }
        self
    }
}
