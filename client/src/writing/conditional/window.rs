//! The client's side of a log's window for request names.
//!
//! A search for a name may skip a trimmed range only if the partition's hold says that all names in it had expired.
//! Any other trim, such as an operator's, makes the search fail. So a log whose retention trims without an archive or a
//! window refuses names from the start.
//!
//! A server that is cut off from the coordinator may know a trim, but not the expiry that has allowed it. So its copy
//! of the metadata can prove that names have expired, but a refusal needs a linearizable read.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use waltz_core_client::{Answer, NodeQuestion, Unanswered};
use waltz_protocol::cluster::name_window;
use waltz_protocol::id::{Mark, NodeId, PartitionId};
use waltz_protocol::time::Time;

use crate::connection::client::Client;
use crate::values::error::{AppendError, ClientError, FeedError, OnceError};
use crate::values::planted::ClientBug;

/// How long searches skip a range without asking again. It is short, because a mark is valid for only one log.
const SKIP_FOR: Duration = Duration::from_secs(2);
/// How long a client looks for a partition's server to ask.
const TIMEOUT: Duration = Duration::from_secs(30);
/// How long the first attempt waits for an answer.
const FIRST_ANSWER_TIMEOUT: Duration = Duration::from_secs(1);
const PAUSE: Duration = Duration::from_millis(50);
const NAMES_AT_RISK: &str = "request names would fail once this log is trimmed, because it has retention, no archive and no \
    window for names. Set a window with `waltz admin log names LOG --window 1d`";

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
    /// The node that has listed the holds.
    server: NodeId,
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
    /// The partitions whose retention was found to keep names.
    lasting: BTreeSet<PartitionId>,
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
            match self.within(waited.max(FIRST_ANSWER_TIMEOUT), asking).await? {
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
            NameHolds { start: status.start, consumers: Vec::new(), expired: Mark::NONE, server };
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

    /// Runs a search for names from a mark on, or from the end of a trimmed range whose names have all expired.
    pub(super) async fn search_unexpired<T, F: Future<Output = Result<T, FeedError>>>(
        &self,
        partition: PartitionId,
        after: Mark,
        search: impl Fn(Mark) -> F,
    ) -> Result<T, FeedError> {
        let mut from = after.max(self.skipped_names(partition));
        loop {
            match search(from).await {
                Err(error @ FeedError::Trimmed { start, .. }) => {
                    if start <= from || !Box::pin(self.may_skip_names(partition, start)).await? {
                        return Err(error);
                    }
                    from = start;
                }
                found => return found,
            }
        }
    }

    /// Returns the mark up to which a search has recently found the partition trimmed and its names expired.
    fn skipped_names(&self, partition: PartitionId) -> Mark {
        let state = self.shared.extensions.get::<SharedState>();
        let known = state.lock().skipped.get(&partition).copied();
        known.filter(|(_, until)| self.clock().now() < *until).map_or(Mark::NONE, |(mark, _)| mark)
    }

    /// Whether all names have expired in a partition that is trimmed up to `start`.
    async fn may_skip_names(&self, partition: PartitionId, start: Mark) -> Result<bool, FeedError> {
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

    /// Refuses request names in a partition whose retention would make them fail. A client asks until it has passed once.
    pub(super) async fn require_lasting_names(
        &self,
        partition: PartitionId,
    ) -> Result<(), OnceError> {
        let state = self.shared.extensions.get::<SharedState>();
        if state.lock().lasting.contains(&partition) {
            return Ok(());
        }
        if Box::pin(self.are_names_at_risk(partition)).await.map_err(OnceError::Search)? {
            return Err(AppendError::invalid(NAMES_AT_RISK).into());
        }
        state.lock().lasting.insert(partition);
        Ok(())
    }

    async fn are_names_at_risk(&self, partition: PartitionId) -> Result<bool, FeedError> {
        let question = NodeQuestion::Lineages(Some(partition));
        let any_node = self.lineages(Some(partition)).await.map_err(FeedError::of_request)?;
        if !any_node.are_names_at_risk {
            return Ok(false);
        }
        // That node may not have heard of a new window. The server has, after a linearizable read.
        let NameHolds { consumers, server, .. } = self.name_holds(partition).await?;
        if !consumers.is_empty() {
            return Ok(false);
        }
        match self.ask_node(Some(server), question).await {
            Ok(Answer::Lineages(lineages)) => Ok(lineages.are_names_at_risk),
            Ok(other) => unreachable!("expected lineages, got {other:?}"),
            Err(error) => Err(FeedError::of_request(error.into())),
        }
    }
}
