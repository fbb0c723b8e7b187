//! Takes the errors of failed jobs to admins. The log has only a [reference](reason) to each, and the nodes keep the texts
//! in memory.

use std::collections::BTreeMap;
use std::time::Duration;

use futures_util::future::join_all;
use waltz_core_client::{Answer, NodeQuestion};
use waltz_protocol::id::{PartitionId, TransactionId};
use waltz_protocol::time::Time;
use waltz_protocol::wire::job_errors::{JobErrorId, JobErrorReport};
use waltz_workers::queue::{Queue, reason};

use crate::connection::channel::call::Call;
use crate::connection::client::Client;

/// The time between two repetitions, for a node that has restarted or has become the partition's server.
const REPEAT_INTERVAL: Duration = Duration::from_secs(30);
/// A process repeats the errors of so many jobs in each partition.
const MOST_REPEATED: usize = 256;

/// The latest errors of the jobs that have failed in this process, in one partition.
#[derive(Debug, Default)]
pub(super) struct ErrorTexts {
    /// Each has the time of its last report.
    by_job: BTreeMap<TransactionId, (Time, JobErrorReport)>,
    due_at: Option<Time>,
}

fn send(client: &Client, report: &JobErrorReport) {
    // A closed client reports nothing.
    let _ = client.calls.send(Call::ReportJobError(report.clone()));
}

impl ErrorTexts {
    /// Sends an error. `client` appends the failure afterwards, so the partition's server has the text first.
    pub(super) fn report(
        &mut self,
        client: &Client,
        job: TransactionId,
        report: JobErrorReport,
        now: Time,
    ) {
        send(client, &report);
        self.by_job.insert(job, (now, report));
        // The oldest jobs are listed first, and hold up the others.
        if self.by_job.len() > MOST_REPEATED {
            self.by_job.pop_last();
        }
    }

    /// Repeats the errors that are still their jobs' latest, if that is due, and forgets the others.
    pub(super) fn repeat(&mut self, client: &Client, queue: &Queue, now: Time) {
        if self.due_at > Some(now) {
            return;
        }
        self.due_at = Some(now + REPEAT_INTERVAL);
        self.by_job.retain(|job, (reported_at, report)| {
            let failure = queue.backlog.failures().get(job);
            let is_latest =
                failure.and_then(|it| reason::reference(&it.error)) == Some(report.id.reference);
            if is_latest {
                send(client, report);
            }
            // A recent failure may not be committed yet.
            is_latest || now.since(*reported_at) < REPEAT_INTERVAL
        });
    }
}

impl Client {
    /// Replaces the stored reasons of a partition's failures with what people should read. That is the application's
    /// error if this client is an admin and the partition's server has it.
    #[doc(hidden)]
    pub async fn explain_failures(&self, partition: PartitionId, errors: Vec<&mut String>) {
        let server = match errors.iter().any(|stored| reason::reference(stored).is_some()) {
            true => self.server_of(partition).await.ok(),
            false => None,
        };
        let text_of = |reference: Option<u64>| async move {
            let id = JobErrorId { partition, reference: reference? };
            match self.ask_node(Some(server?), NodeQuestion::JobError(id)).await {
                Ok(Answer::JobError(text)) => text,
                _ => None,
            }
        };
        let references: Vec<_> = errors.iter().map(|stored| reason::reference(stored)).collect();
        let texts = join_all(references.into_iter().map(text_of)).await;
        for (error, text) in errors.into_iter().zip(texts) {
            *error = text.unwrap_or_else(|| reason::shown(error).to_owned());
        }
    }
}
