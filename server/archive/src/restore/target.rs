//! The target cluster of a restore: checks that it can be restored into, and brings its logs to the requested state.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::select;
use futures_util::{StreamExt, TryStreamExt, stream};
use waltz_client::operator::{
    ArchiveId, CopyStep, HoldsChange, Lineage, LogId, OperateError, OperatorRefusal,
    OperatorRequest,
};
use waltz_client::tools::survey::describe;
use waltz_client::{Client, Mark, PartitionId};
use waltz_core::planted::{NodeBug, Planted};
use waltz_runtime::Clock;

use super::logs;
use super::records::{self, CopyOptions, Tally};
use super::room::Room;
use crate::census::Census;
use crate::planted::ArchiveBug;
use crate::polling::{PAUSE, retry_for};
use crate::{Archive, BACKUP_CONSUMER, Manifest, Progress, RestoreOptions, State};

/// So many partitions are copied at a time, each with one object in memory.
const AT_ONCE: usize = 8;
/// The maximum number of requests in flight that carry no records.
const REQUESTS_AT_ONCE: usize = 32;
/// Each request leaves a line in the log of a node.
const LONGEST_PAUSE: Duration = Duration::from_secs(1);
/// The advice for a cluster that has more than the state which it is to get.
pub(super) const AHEAD: &str = "begin again with empty nodes, or keep what the cluster has with `waltz \
                                restore --take-over --without-archive`";
const NO_CLUSTER: &str =
    "the nodes have not formed a cluster yet: start all of them, with --partitions 1";

/// A cluster that is copied into, and what this run knows of it.
#[derive(Debug)]
pub(super) struct Target {
    pub(super) asker: Asker,
    ends: BTreeMap<PartitionId, Mark>,
    originals: BTreeMap<PartitionId, Lineage>,
    consumers: BTreeMap<(PartitionId, String), Mark>,
    /// The logs that this run has kept from being trimmed.
    held: BTreeSet<LogId>,
    copied: u64,
    accept_gap: bool,
    pub(super) is_following: bool,
}

/// Asks the cluster, by a client of all logs.
#[derive(Debug)]
pub(super) struct Asker {
    pub(super) client: Client,
    pub(super) timeout: Duration,
    pub(super) planted: Planted,
}

impl Asker {
    /// Asks until the node has heard of the steps before this one, and names are free that logs gave up.
    pub(super) async fn ask(&self, request: OperatorRequest) -> Result<(), OperateError> {
        use OperatorRefusal::{FormerLogName, NoCopy, UnknownLog, UnknownPartition};
        let clock = self.client.clock();
        let end = clock.now() + self.timeout;
        let mut pause = PAUSE;
        loop {
            match self.client.operate(request.clone()).await {
                // Another follower has renamed the log, so the caller has to list the logs again.
                answer @ Err(OperateError::Refused(UnknownLog { .. }))
                    if matches!(request, OperatorRequest::AlterLog { .. })
                        && !self.planted.has(ArchiveBug::WaitForRenamedLog) =>
                {
                    return answer;
                }
                Err(OperateError::Refused(
                    FormerLogName { .. } | NoCopy | UnknownLog { .. } | UnknownPartition { .. },
                )) if clock.now() < end => clock.sleep(pause).await,
                answer => return answer,
            }
            pause = (2 * pause).min(LONGEST_PAUSE);
        }
    }

    pub(super) async fn step(&self, step: CopyStep) -> Result<(), OperateError> {
        self.ask(OperatorRequest::Copy { step }).await
    }

    async fn set_consumer(
        &self,
        partition: PartitionId,
        name: &str,
        mark: Mark,
    ) -> Result<(), OperateError> {
        let set = |back_from| {
            let consumer = name.to_owned();
            self.ask(OperatorRequest::SetConsumer {
                partition,
                consumer,
                mark,
                log: None,
                back_from,
            })
        };
        match set(None).await {
            Err(OperateError::Refused(OperatorRefusal::ConsumerAt { applied, .. })) => {
                set(Some(applied)).await
            }
            answer => answer,
        }
    }

    /// Looks until something is found. The last failure ends that once the time is over.
    pub(super) async fn until<T>(
        &self,
        look: impl AsyncFnMut() -> anyhow::Result<T>,
    ) -> anyhow::Result<T> {
        retry_for(self.client.clock(), self.timeout, look).await
    }
}

impl Target {
    pub(super) fn new(client: Client, options: RestoreOptions<'_>) -> Self {
        let RestoreOptions { accept_gap, timeout, .. } = options;
        let (ends, originals, consumers, held) = Default::default();
        Self {
            asker: Asker { client, timeout, planted: Planted::NONE },
            ends,
            originals,
            consumers,
            held,
            copied: 0,
            accept_gap,
            is_following: false,
        }
    }

    pub(super) fn clock(&self) -> &Clock {
        self.asker.client.clock()
    }

    /// Where its partitions end, as far as this run has copied them.
    pub(super) fn ends(&self) -> &BTreeMap<PartitionId, Mark> {
        &self.ends
    }

    /// How many transactions this run has copied.
    pub(super) fn copied(&self) -> u64 {
        self.copied
    }

    /// Whether logs are kept whole until an operator confirms them.
    pub(super) fn is_held(&self) -> bool {
        !self.held.is_empty()
    }

    /// The lineage of the cluster's first partition, which tells it from other clusters.
    pub(super) async fn identity(&self) -> anyhow::Result<Lineage> {
        let first = async || {
            let mut known = self.asker.client.lineages(Some(PartitionId(0))).await?;
            Ok(known.partitions.pop().context(NO_CLUSTER)?.1)
        };
        self.asker.until(first).await
    }

    pub(super) async fn is_copy(&self) -> anyhow::Result<bool> {
        Ok(self.asker.client.lineages(Some(PartitionId(0))).await?.source.is_some())
    }

    /// Makes an empty cluster a copy of this archive. One that is goes on.
    pub(super) async fn begin(&self, archive: ArchiveId, state: &State) -> anyhow::Result<()> {
        let Asker { client, .. } = &self.asker;
        let census = self.asker.until(async || {
            ensure!(!describe(client).await?.partitions.is_empty(), NO_CLUSTER);
            Census::take(client).await
        });
        if let Some(Census { catalog: manifest, .. }) = census.await? {
            ensure!(
                manifest.logs.len() == 1
                    && manifest.partitions().all(|(_, it)| it.after == Mark::NONE),
                "the cluster has logs or transactions of its own: restore into new, empty nodes"
            );
            let own = manifest.logs[0].partitions.len();
            let wanted = state.logs[0].partitions.len();
            ensure!(
                own <= wanted,
                "the log default had {wanted} partitions, and has {own} in this cluster: start \
                 new, empty nodes with --partitions 1"
            );
        }
        self.asker.step(CopyStep::Begin { archive }).await?;
        self.require_copy().await
    }

    /// Fails unless the cluster is a copy. The node that is asked gets some time to hear of that.
    async fn require_copy(&self) -> anyhow::Result<()> {
        let has_heard = async || {
            ensure!(self.is_copy().await?, OperatorRefusal::NoCopy);
            Ok(())
        };
        self.asker.until(has_heard).await
    }

    /// Brings the cluster to a state.
    pub(super) async fn copy(
        &mut self,
        archive: &Archive,
        state: &mut State,
        progress: Progress<'_>,
    ) -> anyhow::Result<()> {
        self.asker.planted = archive.planted;
        // The archive may have taken long to answer, and the cluster may have taken over meanwhile.
        if !archive.planted.has(NodeBug::FollowAfterTakeover) {
            self.require_copy().await?;
        }
        if !archive.planted.has(ArchiveBug::TrimRestored) {
            self.hold(state).await?;
        }
        logs::delete_others(&self.asker, archive, state).await?;
        // A step that is sent again, as its answer got lost, is refused. A follower tries again in its next round
        // instead, so that it does not keep undoing the work of another follower with an outdated state.
        let limit = if self.is_following { Duration::ZERO } else { self.asker.timeout };
        let followed = self.is_following.then_some(archive);
        let make = async || logs::make(&self.asker, &state.logs, followed).await;
        retry_for(self.clock(), limit, make).await?;
        self.fill(state, archive.planted, progress).await?;
        let configure = async || logs::configure(&self.asker, &state.logs, followed).await;
        retry_for(self.clock(), limit, configure).await
    }

    /// Copies transactions and consumers into logs that exist. Consumers are registered before their transactions come,
    /// so that none is trimmed, and advance when all have: a consumer's mark can mean that other partitions have its results.
    pub(super) async fn fill(
        &mut self,
        state: &mut State,
        planted: Planted,
        progress: Progress<'_>,
    ) -> anyhow::Result<()> {
        let partitions: BTreeSet<_> = state.partitions().map(|one| one.id).collect();
        self.ends.retain(|partition, _| partitions.contains(partition));
        self.consumers.retain(|(partition, _), _| partitions.contains(partition));
        let new = consumers(state).into_keys().filter(|key| !self.consumers.contains_key(key));
        self.advance(new.map(|key| (key, Mark::NONE)).collect()).await?;
        self.copy_records(state, planted, progress).await?;
        let wanted = consumers(state);
        for key in self.consumers.clone().into_keys().filter(|key| !wanted.contains_key(key)) {
            self.consumers.remove(&key);
            let (partition, consumer) = key;
            match self.asker.ask(OperatorRequest::RemoveConsumer { partition, consumer }).await {
                Err(OperateError::Refused(OperatorRefusal::UnknownConsumer { .. })) => {}
                removed => removed?,
            }
        }
        let moved = wanted.into_iter().filter(|(key, mark)| self.consumers.get(key) < Some(mark));
        self.advance(moved.collect()).await
    }

    /// Registers the consumers of a staging log at their final marks, so that retention can trim it while it is copied.
    /// Nobody sees these marks early, because the log gets its name only when it is complete.
    pub(super) async fn register_final_marks(&mut self, state: &State) -> anyhow::Result<()> {
        self.advance(consumers(state).into_iter().collect()).await
    }

    async fn copy_records(
        &mut self,
        state: &mut State,
        planted: Planted,
        progress: Progress<'_>,
    ) -> anyhow::Result<()> {
        let tally = Tally::new(state, &self.ends, progress);
        let room = Room::new(&self.asker, state).await?;
        let mut copies = Vec::new();
        for log in &mut state.logs {
            for one in &mut log.partitions {
                let is_new = self.originals.get(&one.id) != Some(one.chain.lineage());
                if !is_new && self.ends.get(&one.id) == Some(&one.end) {
                    continue;
                }
                let room = &room;
                let tally = &tally;
                let name = &log.name;
                let is_exempt = log.is_exempt && !planted.has(ArchiveBug::ExclusionStopsFollower);
                let options = CopyOptions { name, is_new, is_exempt, accept_gap: self.accept_gap };
                copies.push(async move {
                    let copied = records::copy(room, one, options, tally).await;
                    let number = one.id.within_log().0;
                    let is_continued = copied.with_context(|| {
                        format!("partition {number} of log {name} is not copied")
                    })?;
                    anyhow::Ok((one.id, one.end, is_continued.then(|| one.chain.lineage().clone())))
                });
            }
        }
        let copies = stream::iter(copies).buffer_unordered(AT_ONCE).try_collect::<Vec<_>>();
        let copied = select(pin!(copies), pin!(room.keep())).await.factor_first().0;
        self.copied += tally.copied();
        for (partition, end, original) in copied? {
            self.ends.insert(partition, end);
            self.originals.extend(original.map(|original| (partition, original)));
        }
        Ok(())
    }

    async fn advance(&mut self, marks: Vec<((PartitionId, String), Mark)>) -> anyhow::Result<()> {
        let requests = marks.iter().cloned().map(|((partition, consumer), mark)| {
            self.asker.ask(OperatorRequest::AdvanceConsumer { partition, consumer, mark })
        });
        stream::iter(requests).buffer_unordered(REQUESTS_AT_ONCE).try_collect::<()>().await?;
        self.consumers.extend(marks);
        Ok(())
    }

    /// Moves consumers to the marks that they have in a manifest of the original, also backwards.
    pub(super) async fn set_consumers(&self, state: &State, last: &Manifest) -> anyhow::Result<()> {
        let archived =
            state.logs.iter().filter(|log| !log.is_exempt).flat_map(|log| &log.partitions);
        let mut requests = Vec::new();
        for one in archived {
            let marks = last.partition(one.id).into_iter().flat_map(|last| &last.consumers);
            for (name, mark) in marks.filter(|(name, _)| *name != BACKUP_CONSUMER) {
                requests.push(self.asker.set_consumer(one.id, name, one.end.min(*mark)));
            }
        }
        Ok(stream::iter(requests).buffer_unordered(REQUESTS_AT_ONCE).try_collect::<()>().await?)
    }

    /// Suspends retention in the logs of a state, unless the cluster has an archive of its own: their age limits would
    /// trim at once what is copied. Each log is held once, so that an operator can confirm it while a follower runs.
    pub(super) async fn hold(&mut self, state: &State) -> anyhow::Result<()> {
        let logs = state.logs.iter().map(|log| log.id).filter(|id| !self.held.contains(id));
        let logs: BTreeSet<_> = logs.collect();
        if logs.is_empty() || !self.asker.client.terms().await?.new_logs().is_empty() {
            return Ok(());
        }
        let change = HoldsChange::SuspendTrimming { logs: logs.clone() };
        self.asker.ask(OperatorRequest::ChangeTerms { change }).await?;
        self.held.extend(logs);
        Ok(())
    }

    /// Ends the copy.
    pub(super) async fn open(&self) -> anyhow::Result<()> {
        let ends = self.ends.iter().map(|(partition, end)| (*partition, *end)).collect();
        let ended =
            self.asker.client.operate(OperatorRequest::Copy { step: CopyStep::End { ends } });
        match ended.await {
            // The request is sent again if its answer got lost.
            Ok(()) | Err(OperateError::Refused(OperatorRefusal::NoCopy)) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Ends the copy where each partition is now.
    pub(super) async fn open_as_it_is(&mut self) -> anyhow::Result<()> {
        let known = self.asker.client.lineages(None).await?;
        if known.source.is_none() {
            bail!(OperatorRefusal::NoCopy);
        }
        for (partition, _) in known.partitions {
            self.ends.insert(partition, records::end_of(&self.asker, partition).await?);
        }
        let holds = self.asker.client.terms().await?;
        let logs = self.ends.keys().map(|partition| partition.log());
        self.held =
            logs.filter(|log| holds.of(*log).is_some_and(|holds| holds.is_unconfirmed)).collect();
        self.open().await
    }
}

/// The marks of all consumers, by partition and name.
fn consumers(state: &State) -> BTreeMap<(PartitionId, String), Mark> {
    let all = state
        .partitions()
        .flat_map(|one| one.consumers.iter().map(|(name, mark)| ((one.id, name.clone()), *mark)));
    all.collect()
}
