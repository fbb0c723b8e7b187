//! Deletes a log so that its archives have every acknowledged transaction.
//!
//! 1. A hold in the cluster metadata makes the log's servers refuse appends. Each attempt has its own hold, so an
//!    attempt that fails does not admit appends while another one still runs.
//! 2. Every live node must know of the hold. Their replicas then refuse new sessions of all other nodes.
//! 3. Each server reports its last assigned id after a quorum round, which a deposed server can't complete.
//! 4. The log is deleted once the archives have reached these ids. The hold goes with the log.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use waltz_core_client::{Answer, NodeQuestion};
use waltz_protocol::cluster::{CopyStep, HoldsChange, RetentionHolds, unknown};
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::{ClientId, LogId, Mark, NodeId, PartitionId, TransactionId};
use waltz_protocol::wire::{OperatorRefusal, OperatorRequest, PartitionStatus};

use crate::connection::channel::call::{Question, ask};
use crate::connection::client::Client;
use crate::connection::driver::CompanionScope;
use crate::values::error::OperateError;
use crate::values::planted::ClientBug;

/// How long [`OperatorRequest::DeleteLog`] waits for the archives.
pub(crate) const ARCHIVE_TIMEOUT: Duration = Duration::from_secs(120);
/// How often the archives' progress is read.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// A wait for the archives that takes this long is logged, with its reason.
const WARN_AFTER: Duration = Duration::from_secs(1);
/// How long a node may take to answer, before it is asked again in the next round.
const NODE_TIMEOUT: Duration = Duration::from_secs(3);

/// # Deleting logs
impl Client {
    /// Permanently deletes a log. If the log is archived, this first stops its appends, and waits up to
    /// `archive_timeout` until its archives have all its transactions. With `None`, it deletes the log at once.
    ///
    /// If the call is cancelled, the log refuses appends until it is deleted, or until `waltz admin log delete --cancel`.
    ///
    /// # Errors
    /// As [`Self::operate`]. If an archive stays behind, the deletion is refused and the log takes appends again.
    pub async fn delete_log(
        &self,
        name: &str,
        id: LogId,
        archive_timeout: Option<Duration>,
    ) -> Result<(), OperateError> {
        let Some(limit) = archive_timeout.filter(|_| id != LogId::DEFAULT) else {
            return self
                .send_request(OperatorRequest::DeleteLog { name: name.to_owned(), id })
                .await;
        };
        // An outdated name must not stop the appends of a log that was renamed.
        if let Answer::Logs(logs) = question(self, None, NodeQuestion::Logs).await?
            && logs.iter().any(|(other, log)| *other == id && log.name != name)
        {
            return Err(OperateError::Refused(unknown(name)));
        }
        Box::pin(Deletion::new(self, name, id).run(self, limit)).await
    }
}

/// One attempt to delete a log.
struct Deletion<'a> {
    /// A client of all logs.
    client: Client,
    name: &'a str,
    log: LogId,
    /// The name of this attempt's hold, once it was requested.
    attempt: Option<String>,
    /// Each partition's committed mark when it was first seen. [`ClientBug::DeleteWhileAppending`] waits only for that.
    first_seen: BTreeMap<PartitionId, Mark>,
}

/// What the live nodes report in one round.
#[derive(Default)]
struct Round {
    /// The log's partitions, each as the server with the highest open session sees it.
    partitions: BTreeMap<PartitionId, Option<Served>>,
    /// Whether the log has an archive, according to any node.
    is_archived: bool,
    /// Why a node may not know of the hold.
    uninformed: Option<String>,
}

struct Served {
    status: PartitionStatus,
    /// The mark that all archives have reached. Trimmed transactions count, because no archive can get them any more.
    archived: Mark,
}

impl Drop for Deletion<'_> {
    fn drop(&mut self) {
        drop(self.client.clone().close());
    }
}

impl<'a> Deletion<'a> {
    fn new(owner: &Client, name: &'a str, log: LogId) -> Self {
        let seed = [owner.id().0, owner.clock.wall_time().0, log.0.into()];
        let id = ClientId(stable_hash(seed.into_iter().flat_map(u64::to_le_bytes)));
        let client = owner.companion(id, CompanionScope::AllLogs);
        Self { client, name, log, attempt: None, first_seen: BTreeMap::new() }
    }

    async fn run(mut self, owner: &Client, limit: Duration) -> Result<(), OperateError> {
        if self.round().await?.is_archived {
            let drained = async {
                self.stop_appends().await?;
                self.wait(limit).await
            };
            if let Err(error) = drained.await {
                return Err(self.cancel(error).await);
            }
        }
        let request = OperatorRequest::DeleteLog { name: self.name.to_owned(), id: self.log };
        match owner.send_request(request).await {
            Err(
                error @ OperateError::Refused(
                    OperatorRefusal::UnknownLog { .. } | OperatorRefusal::NoCopy,
                ),
            ) => Err(self.cancel(error).await),
            // After any other failure the request may still take effect, so appends have to stay stopped.
            result => result.inspect_err(|_| self.warn_of_hold()),
        }
    }

    async fn stop_appends(&mut self) -> Result<(), OperateError> {
        if self.client.planted.has(ClientBug::DeleteWhileAppending) {
            return Ok(());
        }
        let attempt = self.attempt.insert(format!("{:016x}", self.client.id().0));
        let change = HoldsChange::BeginDeletion { log: self.log, attempt: attempt.clone() };
        match self.client.send_request(OperatorRequest::ChangeTerms { change }).await {
            Err(OperateError::Refused(OperatorRefusal::UnknownLog { .. })) => {
                Err(OperateError::Refused(unknown(self.name)))
            }
            result => result,
        }
    }

    /// Removes this attempt's hold after a failure, and returns that failure.
    async fn cancel(&self, error: OperateError) -> OperateError {
        let Some(attempt) = &self.attempt else { return error };
        let change = HoldsChange::CancelDeletion { log: self.log, attempt: attempt.clone() };
        let cancelled = self.client.send_request(OperatorRequest::ChangeTerms { change }).await;
        if cancelled.is_err() && !matches!(error, OperateError::Denied(_)) {
            self.warn_of_hold();
        }
        error
    }

    fn warn_of_hold(&self) {
        if self.attempt.is_some() {
            tracing::warn!(
                "log {0} may still refuse appends: delete it again, or keep it with `waltz admin log delete {0} --cancel`",
                self.name
            );
        }
    }

    async fn wait(&mut self, limit: Duration) -> Result<(), OperateError> {
        let clock = self.client.clock.clone();
        let started = clock.now();
        let mut has_announced = false;
        while let Some(obstacle) = self.obstacle().await? {
            let waited = clock.now().since(started);
            if waited >= limit {
                return Err(self.refusal(&format!(
                    "{obstacle}; the log of the nodes or of `waltz archive follow` says why. Try again"
                )));
            }
            if waited >= WARN_AFTER && !std::mem::replace(&mut has_announced, true) {
                tracing::warn!("waiting until log {} is archived: {obstacle}", self.name);
            }
            clock.sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    fn refusal(&self, cause_and_advice: &str) -> OperateError {
        let reason = format!(
            "log {} is not deleted, because {cause_and_advice}, or add --without-archive (in Rust, call \
             `Client::delete_log` without a timeout) to delete the log with whatever is not archived",
            self.name
        );
        OperateError::Refused(OperatorRefusal::Refused { reason })
    }

    /// Describes what the deletion still has to wait for.
    async fn obstacle(&mut self) -> Result<Option<String>, OperateError> {
        let round = self.round().await?;
        let mut obstacle = None;
        for (partition, served) in &round.partitions {
            let number = partition.within_log().0;
            let Some(Served { status, archived }) = served else {
                obstacle.get_or_insert_with(|| format!("partition {number} is not served"));
                continue;
            };
            let first = *self.first_seen.entry(*partition).or_insert(status.committed);
            let end = if self.attempt.is_some() { status.committed } else { first };
            obstacle = obstacle.or_else(|| lacking(*partition, *archived, end));
        }
        if obstacle.is_some() || self.attempt.is_none() {
            return Ok(obstacle);
        }
        if round.uninformed.is_none() {
            return self.confirm_ends(&round).await;
        }
        match question(&self.client, None, NodeQuestion::Logs).await? {
            // Another attempt has deleted the log, and all its holds.
            Answer::Logs(logs) if logs.iter().all(|(id, _)| *id != self.log) => {
                Err(OperateError::Refused(unknown(self.name)))
            }
            _ => Ok(round.uninformed),
        }
    }

    /// Checks that no server has been deposed, or has appends in flight.
    async fn confirm_ends(&self, round: &Round) -> Result<Option<String>, OperateError> {
        for served in round.partitions.values().flatten() {
            let partition = served.status.partition;
            let number = partition.within_log().0;
            let obstacle =
                match self.client.clock.timeout(NODE_TIMEOUT, self.end_of(partition)).await {
                    Some(Ok(end)) => lacking(partition, served.archived, end),
                    None | Some(Err(OperateError::TimedOut(_))) => {
                        Some(format!("no quorum confirms where partition {number} ends"))
                    }
                    Some(Err(error)) => return Err(error),
                };
            if obstacle.is_some() {
                return Ok(obstacle);
            }
        }
        Ok(None)
    }

    /// A partition's last assigned id.
    async fn end_of(&self, partition: PartitionId) -> Result<Mark, OperateError> {
        // A server that refuses appends answers a misplaced copy with the end of its log.
        let after = Mark::before(TransactionId(u64::MAX));
        let step = CopyStep::Records { partition, after, previous: None, records: Bytes::new() };
        match self.client.send_request(OperatorRequest::Copy { step }).await {
            Err(OperateError::Refused(OperatorRefusal::CopyElsewhere { end })) => Ok(end),
            answer => answer.map(|()| after),
        }
    }

    /// Asks every node that is live according to some node.
    async fn round(&self) -> Result<Round, OperateError> {
        let Answer::Status(first) = question(&self.client, None, NodeQuestion::Status).await?
        else {
            unreachable!("a status answers this question")
        };
        let is_archived = !self.holds_of(None).await?.archives(self.log).is_empty();
        let mut round = Round { is_archived, ..Round::default() };
        let mut nodes = vec![first.node];
        let mut asked = 0;
        while let Some(&node) = nodes.get(asked) {
            asked += 1;
            match self.client.clock.timeout(NODE_TIMEOUT, self.ask_node(node, &mut round)).await {
                Some(Ok(mut live)) => {
                    live.retain(|other| !nodes.contains(other));
                    nodes.extend(live);
                }
                _ => round.uninformed = Some(format!("{node} does not answer")),
            }
        }
        Ok(round)
    }

    async fn holds_of(&self, node: Option<NodeId>) -> Result<RetentionHolds, OperateError> {
        match question(&self.client, node, NodeQuestion::Terms).await {
            Ok(Answer::Terms(holds)) => Ok(holds),
            Ok(other) => unreachable!("expected retention holds, got {other:?}"),
            Err(error) => Err(error),
        }
    }

    /// Adds a node's report to the round. Returns the nodes that are live according to it.
    async fn ask_node(&self, node: NodeId, round: &mut Round) -> Result<Vec<NodeId>, OperateError> {
        let before = self.holds_of(Some(node)).await?;
        let Answer::Status(status) =
            question(&self.client, Some(node), NodeQuestion::Status).await?
        else {
            unreachable!("a status answers this question")
        };
        let holds = self.holds_of(Some(node)).await?;
        let has_hold = |holds: &RetentionHolds| {
            holds.deletions(self.log).any(|one| Some(one) == self.attempt.as_deref())
        };
        if !(has_hold(&before) && has_hold(&holds)) {
            round.uninformed =
                Some(format!("{node} has not heard of the deletion, or it was cancelled"));
        }
        let archives = holds.archives(self.log);
        // Any partition shows the node's configuration, also while it serves none of this log.
        let is_unclaimed = status.partitions.iter().any(|one| one.awaits_claim(&holds))
            && !holds.is_exempt(self.log)
            && !self.client.planted.has(ClientBug::DeleteBeforeClaim);
        round.is_archived |= is_unclaimed || !archives.is_empty();
        for view in status.cluster.partitions.iter().filter(|one| one.partition.log() == self.log) {
            round.partitions.entry(view.partition).or_default();
        }
        for status in
            status.partitions.into_iter().filter(|one| one.open && one.partition.log() == self.log)
        {
            let marks = archives.iter().filter_map(|(name, hold)| {
                let registered = status.archive_progress(name).map(|(_, mark)| *mark);
                registered.or(hold.all_partitions.then_some(Mark::NONE))
            });
            let held = marks.chain(is_unclaimed.then_some(Mark::NONE)).min();
            let archived = held.unwrap_or(status.committed).max(status.start);
            let newest = round.partitions.entry(status.partition).or_default();
            if newest.as_ref().is_none_or(|other| other.status.session < status.session) {
                *newest = Some(Served { status, archived });
            }
        }
        Ok(status.cluster.nodes.iter().filter(|one| one.live).map(|one| one.node).collect())
    }
}

async fn question(
    client: &Client,
    node: Option<NodeId>,
    question: NodeQuestion,
) -> Result<Answer, OperateError> {
    Ok(ask(&client.calls, Question::AskNode { node, question }).await?)
}

/// Describes how far the archive is behind `end`, if it is.
fn lacking(partition: PartitionId, archived: Mark, end: Mark) -> Option<String> {
    let count = end.count().saturating_sub(archived.count());
    let number = partition.within_log().0;
    (count > 0).then(|| format!("the archive lacks {count} transactions of partition {number}"))
}
