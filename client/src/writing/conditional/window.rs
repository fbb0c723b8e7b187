//! The client's side of a log's window for request names.
//!
//! A search for a name may skip a trimmed range only if the partition's hold says that all names in it had expired.
//! Any other trim, such as an operator's, makes the search fail.
//!
//! A server that is cut off from the coordinator may know a trim, but not the expiry that has allowed it. So its copy
//! of the metadata can prove that names have expired, but a refusal needs a linearizable read.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use waltz_core_client::{Answer, NodeQuestion, Unanswered};
use waltz_protocol::cluster::name_window;
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::time::Time;

use super::within;
use crate::connection::channel::call::{Call, Question, ask};
use crate::connection::client::Client;
use crate::values::error::{ClientError, FeedError};
use crate::values::planted::ClientBug;

/// How long searches skip a range without asking again. It is short, because a mark is valid for only one log.
const SKIP_FOR: Duration = Duration::from_secs(2);
/// How often a client that uses names asks whether they will keep working.
const WARNING_INTERVAL: Duration = Duration::from_secs(3600);
/// How long a client looks for a partition's server to ask.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long the first attempt waits for an answer.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);

/// A partition's holds for request names, as its server lists them.
#[derive(Debug, Clone)]
#[non_exhaustive]
pub struct NameHolds {
    /// The last transaction that was trimmed.
    pub start: Mark,
    /// The holds' consumer names. There are two while the window is being changed.
    pub consumers: Vec<String>,
    /// The names of all transactions up to here have expired.
    pub expired: Mark,
}

/// How a server reads a partition's holds.
#[derive(Clone, Copy)]
enum Read {
    /// From its copy of the metadata, which needs no coordinator.
    Cached,
    Linearizable,
}

#[derive(Default)]
struct SharedState(Mutex<State>);

#[derive(Default)]
struct State {
    /// The end of each partition's trimmed and expired range, and until when to skip it.
    skipped: BTreeMap<PartitionId, (Mark, Time)>,
    next_warning: Option<Time>,
}

impl SharedState {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Client {
    /// Returns a partition's holds for request names, confirmed by the coordinator.
    ///
    /// # Errors
    /// When the partition has no server that answers and reaches the coordinator.
    #[doc(hidden)]
    pub async fn name_holds(&self, partition: PartitionId) -> Result<NameHolds, FeedError> {
        self.read_name_holds(partition, Read::Linearizable).await
    }

    /// Asks a partition's server for its holds, and follows a failover meanwhile.
    async fn read_name_holds(
        &self,
        partition: PartitionId,
        read: Read,
    ) -> Result<NameHolds, FeedError> {
        let began = self.clock().now();
        loop {
            // A dead server never answers, and a busy one needs longer with each attempt.
            let waited = self.clock().now().since(began);
            let asking = Box::pin(self.ask_for_name_holds(partition, read));
            match within(self, waited.max(FIRST_ANSWER_TIMEOUT), asking).await? {
                Some(Ok(Some(holds))) => return Ok(holds),
                Some(Ok(None) | Err(ClientError::TimedOut(_) | ClientError::UnknownNode(_)))
                | None => self.pause(PAUSE).await?,
                Some(Err(ClientError::Closed)) => return Err(FeedError::Closed),
                Some(Err(error)) => return Err(FeedError::Failed(error.to_string())),
            }
            if self.clock().now().since(began) >= TIMEOUT {
                let reason = format!(
                    "partition {partition} has no server that answers and reaches the coordinator"
                );
                return Err(FeedError::TimedOut(reason));
            }
        }
    }

    /// Returns `None` if the node that was asked does not serve the partition, or can't complete the read.
    async fn ask_for_name_holds(
        &self,
        partition: PartitionId,
        read: Read,
    ) -> Result<Option<NameHolds>, ClientError> {
        let view = self.formed_cluster().await?;
        let view = view.partitions.iter().find(|one| one.partition == partition);
        let Some(server) = view.and_then(|view| view.owner) else { return Ok(None) };
        let node = self.status(Some(server)).await?;
        let mut served = node.partitions.into_iter();
        let Some(status) = served.find(|one| one.partition == partition && one.open) else {
            return Ok(None);
        };
        let mut holds =
            NameHolds { start: status.start, consumers: Vec::new(), expired: Mark::NONE };
        let has_holds = status.consumers.iter().any(|(name, _)| name_window(name).is_some());
        let question = match read {
            Read::Linearizable => NodeQuestion::ConfirmedConsumers(partition),
            Read::Cached if has_holds => NodeQuestion::Consumers,
            Read::Cached => return Ok(Some(holds)),
        };
        // Only this listing says which log a mark belongs to.
        let mut listed = match self.ask_node(Some(server), question).await {
            Ok(Answer::Consumers(listed)) => listed,
            Ok(other) => unreachable!("expected consumers, got {other:?}"),
            Err(Unanswered::Refused(_)) => return Ok(None),
            Err(error) => return Err(error.into()),
        };
        listed.retain(|one| one.partition == partition && name_window(&one.name).is_some());
        for hold in listed {
            let expired = match hold.other_log {
                None => hold.applied,
                Some(log) => match self.lineages(Some(partition)).await?.partitions.first() {
                    Some((_, lineage)) => lineage.translated(log, hold.applied),
                    None => return Ok(None),
                },
            };
            holds.expired = holds.expired.max(expired);
            holds.consumers.push(hold.name);
        }
        Ok(Some(holds).filter(|holds| !has_holds || !holds.consumers.is_empty()))
    }

    /// Returns the mark up to which a search has recently found the partition trimmed and its names expired.
    pub(super) fn skipped_names(&self, partition: PartitionId) -> Mark {
        let state = self.shared.extensions.get::<SharedState>();
        let known = state.lock().skipped.get(&partition).copied();
        known.filter(|(_, until)| self.clock().now() < *until).map_or(Mark::NONE, |(mark, _)| mark)
    }

    /// Whether all names have expired in a partition that is trimmed up to `start`.
    pub(super) async fn may_skip_names(
        &self,
        partition: PartitionId,
        start: Mark,
    ) -> Result<bool, FeedError> {
        let until = self.clock().now() + SKIP_FOR;
        let mut holds = self.read_name_holds(partition, Read::Cached).await?;
        if holds.expired < start && !self.planted.has(ClientBug::TrustStaleNameHolds) {
            holds = self.name_holds(partition).await?;
        }
        let has_expired = holds.expired >= start || self.planted.has(ClientBug::SkipUnexpiredNames);
        if has_expired {
            let state = self.shared.extensions.get::<SharedState>();
            state.lock().skipped.insert(partition, (start, until));
        }
        Ok(has_expired)
    }

    /// Logs a warning if retention will make a name fail that is searched after `since`. Nothing waits for this check.
    pub(super) fn warn_of_retention(&self, partition: PartitionId, since: Mark) {
        let state = self.shared.extensions.get::<SharedState>();
        let now = self.clock().now();
        let mut state = state.lock();
        if since > Mark::NONE || state.next_warning.is_some_and(|due| now < due) {
            return;
        }
        state.next_warning = Some(now + WARNING_INTERVAL);
        let question = NodeQuestion::Lineages(Some(partition));
        let answer = ask(&self.calls, Question::AskNode { node: None, question });
        let log_number = self.shared.log.get().map_or(0, |log| log.0);
        // A closed client needs no warning.
        let _ = self.calls.send(Call::Spawn(Box::pin(async move {
            if let Ok(Answer::Lineages(lineages)) = answer.await
                && lineages.are_names_at_risk
            {
                tracing::warn!(
                    log_number,
                    "request names fail once this log is trimmed, because it has retention, no \
                     archive and no window for names. Set a window with `waltz admin log names LOG \
                     --window 1d`"
                );
            }
        })));
    }
}
