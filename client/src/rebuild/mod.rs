//! `Rebuild`: a second client that builds another copy of a read model, and holds back retention for it. A
//! *replay* is a rebuild that has an end and no hold.

pub(crate) mod catch_up;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use thiserror::Error;
use waltz_core_client::{ClientConfig, DatabaseFact, FeedStart, Partitions, Start, StoredFact};
use waltz_protocol::cluster::MAX_CONSUMER_NAME;
use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::time::Time;
use waltz_runtime::Runtime;

use crate::connection::client::Client;
use crate::connection::dynamic::{AnyDatabase, AnyRuntime};
use crate::connection::telemetry::Telemetry;
use crate::rebuild::catch_up::{CatchUp, RebuildProgress};
use crate::values::callbacks::ClientCallbacks;
use crate::values::classify::{Classify, ErrorKind};
use crate::values::error::{CallbackError, ClientError, ConnectError, FeedError, OperateError};
use crate::values::planted::ClientBug;

/// Keeps a rebuild's name from being that of a service's, a worker's or the vault's consumer.
const CONSUMER_PREFIX: &str = waltz_protocol::cluster::REBUILD_CONSUMER_PREFIX;
/// Each move of the hold is a write to the cluster metadata.
const MOVE_HOLD_EVERY: Duration = Duration::from_secs(10);
/// A replay of the wrong log would otherwise pass, without having tested anything.
const EMPTY_LOG: &str = "the log is empty, so there is nothing to replay: check the client's settings `server` and `log`";

/// The settings of a [`Rebuild`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RebuildOptions {
    name: String,
    adopts: bool,
    is_replay: bool,
}

impl RebuildOptions {
    /// Names the copy, with up to 56 bytes. Use the same name in each run for this copy, and for no other copy.
    pub fn new(name: impl Into<String>) -> Self {
        Self { name: name.into(), adopts: false, is_replay: false }
    }

    /// Makes the rebuild a *replay*, which tests new code against a real log, or fills a lost database again.
    ///
    /// A replay has caught up once it has applied what the log had at the first report. Stop it then, or when
    /// [`RebuildProgress::has_failed`] is set. It has no name and no retention hold, so it changes nothing in the cluster,
    /// and needs only the role `reader`. The database must be new, unless you also call [`Self::adopt`].
    pub fn replay() -> Self {
        // No rebuild has an empty name, so none mistakes a replay's marks for its own.
        Self { name: String::new(), adopts: false, is_replay: true }
    }

    /// Accepts a copy that this rebuild did not begin, such as a restored backup, or the old copy after a switch. Pass
    /// it in every run. Every other process that applies to that copy must have the same `apply`.
    #[must_use]
    pub fn adopt(self, adopts: bool) -> Self {
        Self { adopts, ..self }
    }
}

/// Why a [`Rebuild`] did not start. Nothing was applied.
#[derive(Debug, Error)]
#[non_exhaustive]
pub enum RebuildError {
    /// The name, the configuration or the callbacks don't suit a rebuild.
    #[error("{0}")]
    Invalid(String),
    /// The marks were written by another client than this rebuild.
    #[error(
        "the marks of partition {partition} have already been used, and are not known to belong to the rebuild {name:?}. If they are the serving copy's, each copy would miss the transactions that the other applies: give the rebuild an empty marks table of its own. To continue an existing copy with that copy's own `apply`, use the option `adopt`"
    )]
    MarksInUse {
        /// The rebuild's name.
        name: String,
        /// The first partition that has a mark or a log id.
        partition: PartitionId,
    },
    /// A replay was given a database that has applied a log before.
    #[error(
        "a replay needs a new database, but this one has already been used for partition {partition}. To test the whole log, start with empty tables and an empty marks table. To continue a restored backup or an interrupted replay, use the option `adopt`"
    )]
    DatabaseInUse {
        /// The first partition that has a mark or a log id.
        partition: PartitionId,
    },
    /// The callbacks failed to read a mark.
    #[error("the copy's marks can't be read: {0}")]
    Database(CallbackError),
    /// No cluster was reached.
    #[error(transparent)]
    Connect(#[from] ConnectError),
    /// The cluster did not answer, or lacks a configured partition.
    #[error(transparent)]
    Cluster(#[from] ClientError),
    /// The consumer can't be registered. That needs the role `writer`.
    #[error("the retention hold of the rebuild can't be registered: {0}")]
    Hold(#[from] OperateError),
}

impl Classify for RebuildError {
    fn kind(&self) -> ErrorKind {
        match self {
            Self::Invalid(_) => ErrorKind::Invalid,
            Self::MarksInUse { .. } | Self::DatabaseInUse { .. } => ErrorKind::Refused,
            Self::Database(_) => ErrorKind::Failed,
            Self::Connect(cause) => cause.kind(),
            Self::Cluster(cause) => cause.kind(),
            Self::Hold(cause) => cause.kind(),
        }
    }
}

/// Applies the log to a second copy of a read model while the first one serves, and keeps it current until it is
/// closed or dropped.
///
/// A rebuild has a client of its own, which only applies. It appends nothing, runs no workers, and leaves the metrics
/// to the serving client. Before it reads anything, it registers the consumer `rebuild.NAME` in its partitions. That
/// retention hold outlives the process, so a rebuild can be killed and started again. Remove the consumer with
/// [`Client::remove_consumer`] or `waltz consumer remove` once the rebuild has been stopped for good.
///
/// ```no_run
/// # use waltz_client::{ClientCallbacks, ClientConfig, Rebuild, RebuildOptions};
/// # async fn example(second: impl ClientCallbacks) -> Result<(), Box<dyn std::error::Error>> {
/// let config = ClientConfig::new(["127.0.0.1:7400"]);
/// let mut rebuild = Rebuild::connect(config, second, RebuildOptions::new("v2")).await?;
/// loop {
///     println!("{}", rebuild.progress().await?);
/// }
/// # }
/// ```
#[derive(Debug)]
pub struct Rebuild {
    client: Client,
    consumer: String,
    is_replay: bool,
    catch_up: CatchUp,
    /// Where this process has last set the hold.
    held: BTreeMap<PartitionId, Mark>,
    next_move: Time,
}

impl Rebuild {
    /// Connects on the current tokio runtime, registers the hold, and starts applying. `callbacks` must have their own
    /// tables and their own marks.
    ///
    /// # Errors
    /// When the cluster or the copy's marks are unavailable, or the marks belong to another copy.
    #[cfg(feature = "plain")]
    pub async fn connect(
        config: ClientConfig,
        callbacks: impl ClientCallbacks,
        options: RebuildOptions,
    ) -> Result<Self, RebuildError> {
        let runtime = waltz_runtime_tokio::TokioRuntime::current();
        Self::connect_on(runtime, config, callbacks, options).await
    }

    /// Like [`Self::connect`], on the given runtime.
    ///
    /// # Errors
    /// See [`Self::connect`].
    pub async fn connect_on<R: Runtime>(
        runtime: R,
        config: ClientConfig,
        callbacks: impl ClientCallbacks,
        options: RebuildOptions,
    ) -> Result<Self, RebuildError> {
        Self::start(AnyRuntime::new(runtime), config, Arc::new(callbacks), options).await
    }

    async fn start(
        runtime: AnyRuntime,
        config: ClientConfig,
        callbacks: Arc<dyn AnyDatabase>,
        options: RebuildOptions,
    ) -> Result<Self, RebuildError> {
        let name = &options.name;
        let chosen = config.partitions.clone();
        let longest = MAX_CONSUMER_NAME - CONSUMER_PREFIX.len();
        if !options.is_replay && !(1..=longest).contains(&name.len()) {
            let problem =
                format!("the name of a rebuild has 1 to {longest} bytes, unlike {name:?}");
            return Err(RebuildError::Invalid(problem));
        }
        if chosen == Partitions::none() {
            let problem = "the configuration mounts no partitions, so there is nothing to rebuild";
            return Err(RebuildError::Invalid(problem.to_owned()));
        }
        let unmounted = config.partitions(Partitions::none());
        let client =
            Client::connect_with(runtime, unmounted, callbacks.clone(), Telemetry::silent())
                .await?;
        client.shared.database_hold.declare_rebuild();
        let catch_up = match options.is_replay {
            true => CatchUp::until_now(client.clone()),
            false => CatchUp::following(client.clone()),
        };
        let mut rebuild = Self {
            consumer: format!("{CONSUMER_PREFIX}{name}"),
            is_replay: options.is_replay,
            catch_up,
            held: BTreeMap::new(),
            next_move: client.clock().now(),
            client,
        };
        let partitions = rebuild.existing(&chosen).await?;
        if !rebuild.client.planted.has(ClientBug::RebuildOnForeignMarks) {
            rebuild.check_marks(&*callbacks, &partitions, &options).await?;
        }
        if !rebuild.is_replay && !rebuild.client.planted.has(ClientBug::RebuildWithoutHold) {
            for partition in partitions {
                rebuild.hold(partition, Mark::NONE).await?;
            }
        }
        rebuild.client.set_partitions(chosen).await?;
        Ok(rebuild)
    }

    /// Waits until the cluster has partitions, and lists the chosen ones.
    async fn existing(&self, chosen: &Partitions) -> Result<Vec<PartitionId>, ClientError> {
        let all = self.client.all_partitions().await?.into_iter();
        Ok(all.filter(|partition| chosen.contains(*partition)).collect())
    }

    /// Refuses used marks unless they are this rebuild's, and records the owner of an unused marks table.
    ///
    /// Callbacks that can't record an owner are judged by the hold, which a rebuild registers before it writes any mark.
    async fn check_marks(
        &self,
        callbacks: &dyn AnyDatabase,
        partitions: &[PartitionId],
        RebuildOptions { name, adopts, is_replay }: &RebuildOptions,
    ) -> Result<(), RebuildError> {
        let fact = DatabaseFact::RebuildOwner;
        let own = stable_hash(name.bytes());
        let refusal = |partition| match is_replay {
            true => RebuildError::DatabaseInUse { partition },
            false => RebuildError::MarksInUse { name: name.clone(), partition },
        };
        // Starting a feed records the declared events, which must not happen to the serving database's marks.
        for &partition in partitions.iter().filter(|_| !adopts && callbacks.events().is_some()) {
            let mark = callbacks.stored_mark(partition).await.map_err(RebuildError::Database)?;
            if mark.is_some_and(|mark| mark != Mark::NONE) {
                let owner = callbacks.read_fact(&fact).await.map_err(RebuildError::Database)?;
                if *is_replay || owner != StoredFact::Value(own) {
                    return Err(refusal(partition));
                }
                break;
            }
        }
        let mut used = None;
        for &partition in partitions {
            let stored = callbacks.feed_start(partition).await.map_err(RebuildError::Database)?;
            let FeedStart { start: Start::After(mark), log } = stored else {
                let problem =
                    "the callbacks start at the end of the log, so they would rebuild nothing";
                return Err(RebuildError::Invalid(problem.to_owned()));
            };
            used = used.or((mark != Mark::NONE || log.is_some()).then_some(partition));
        }
        let Some(&first) = partitions.first().filter(|_| !adopts) else { return Ok(()) };
        if let Some(partition) = used.filter(|_| *is_replay) {
            return Err(refusal(partition));
        }
        let owner = match callbacks.stored_mark(first).await.map_err(RebuildError::Database)? {
            Some(_) => callbacks.read_fact(&fact).await.map_err(RebuildError::Database)?,
            None => StoredFact::Unsupported,
        };
        let hold = self.client.wait_for_consumer_marks(&self.consumer).await?;
        let has_hold = hold.partitions().next().is_some();
        match owner {
            StoredFact::Value(owner) if owner == own => Ok(()),
            StoredFact::Absent if used.is_none() => {
                callbacks.record_fact(&fact, own).await.map_err(RebuildError::Database)
            }
            StoredFact::Unsupported if used.is_none() || has_hold => Ok(()),
            _ => Err(refusal(used.unwrap_or(first))),
        }
    }

    /// Moves the hold forwards or backwards: the copy may have been emptied or restored since the hold was set.
    async fn hold(&mut self, partition: PartitionId, mark: Mark) -> Result<(), OperateError> {
        if self.held.get(&partition) == Some(&mark) {
            return Ok(());
        }
        match self.client.planted.has(ClientBug::RebuildHoldNeverGoesBack) {
            true => self.client.advance(partition, self.consumer.clone(), mark, None).await?,
            false => self.client.set_consumer(partition, &self.consumer, mark, None).await?,
        }
        self.held.insert(partition, mark);
        Ok(())
    }

    /// Waits for the next report, which comes about once a second. Call this in a loop: it also moves the hold up to
    /// what the copy has applied, every 10 s. The copy is applied in between too.
    ///
    /// An outage or an error of `apply` does not end the rebuild, and appears as [`RebuildProgress::problem`].
    ///
    /// # Errors
    /// When the copy can never catch up: transactions that it needs are trimmed and not archived, or its marks belong to
    /// another log.
    pub async fn progress(&mut self) -> Result<RebuildProgress, FeedError> {
        let mut progress = self.catch_up.next().await?;
        if self.is_replay {
            if progress.is_caught_up && progress.total == 0 {
                progress.is_caught_up = false;
                progress.has_failed = true;
                progress.per_second = None;
                progress.time_left = None;
                progress.problem = Some(EMPTY_LOG.to_owned());
            }
            return Ok(progress);
        }
        let now = self.client.clock().now();
        if now >= self.next_move {
            self.next_move = now + MOVE_HOLD_EVERY;
            if let Err(error) = self.move_hold().await {
                let consumer = &self.consumer;
                tracing::warn!(consumer, %error, "the hold of a rebuild stays where it is for now");
            }
        }
        Ok(progress)
    }

    async fn move_hold(&mut self) -> Result<(), OperateError> {
        for partition in self.client.mounted() {
            if let Some(mark) = self.client.high_water_mark(partition) {
                self.hold(partition, mark).await?;
            }
        }
        Ok(())
    }

    /// Returns the name of the consumer that holds back retention for this copy. A replay does not register it.
    pub fn consumer(&self) -> &str {
        &self.consumer
    }

    /// Returns the client, which the bindings close.
    #[doc(hidden)]
    pub fn client(&self) -> &Client {
        &self.client
    }

    /// Stops applying. The hold stays, so that a later run can continue.
    pub async fn close(self) {
        self.client.close().await;
    }
}
