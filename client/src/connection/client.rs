//! `Client`, the main handle of the public API: connecting, closing, and its state. The layers above add their calls.

use std::collections::BTreeMap;
use std::future::Future;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::Poll;
use std::time::Duration;

use tokio::sync::oneshot;
use waltz_core_client::{ClientConfig, ClientMachine, Partitions, Unanswered};
use waltz_protocol::id::{ClientId, ClusterKey, LogId, Mark, PartitionId};
use waltz_protocol::planted::Planted;
use waltz_runtime::{Clock, Runtime};

use crate::connection::channel::call::{Call, Question, ask};
use crate::connection::channel::queue::{CallSender, call_queue};
use crate::connection::driver;
use crate::connection::dynamic::{AnyCallbacks, AnyRuntime, Boxed};
use crate::connection::shared::Shared;
use crate::connection::telemetry::Telemetry;
use crate::values::callbacks::ClientCallbacks;
use crate::values::error::{ClientEnd, ClientError, ConnectError};
use crate::values::trial::Trial;

/// A client of a Waltz cluster. Clones share one client, which closes when the last clone is dropped.
///
/// Most services need only these methods:
///
/// | to | call |
/// |---|---|
/// | start and stop | [`connect`](Self::connect), [`close`](Self::close) |
/// | decide with a database | [`submit`](Self::submit), or [`submit_fn`](Self::submit_fn) with a closure |
/// | decide without a database | [`entities`](Self::entities) |
/// | run jobs and timers | [`worker`](Self::worker) |
/// | wait until the database is current | [`flush`](Self::flush) |
/// | answer a readiness probe | [`health`](Self::health) |
///
/// ```no_run
/// use waltz_client::prelude::*;
///
/// struct Rename {
///     user: u64,
///     name: &'static str,
/// }
///
/// impl TransactionContext for Rename {
///     fn partition(&self, _: u32) -> PartitionId {
///         PartitionId(0)
///     }
///
///     async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
///         builder.write_lock(PartitionLocalLock::new("user", self.user)).data_bytes(self.name);
///         Ok(true)
///     }
/// }
///
/// # async fn example() -> Result<(), Box<dyn std::error::Error>> {
/// let client = Client::connect(ClientConfig::new(["127.0.0.1:7400"]), NoDatabase::newest()).await?;
/// match client.submit(Rename { user: 7, name: "Ada" }).await {
///     Outcome::Committed(id) => println!("committed as {id}"),
///     other => println!("not committed: {other:?}"),
/// }
/// client.close().await;
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Client {
    pub(crate) id: ClientId,
    pub(crate) calls: CallSender,
    pub(crate) shared: Arc<Shared>,
    pub(crate) clock: Clock,
    #[cfg_attr(not(feature = "workers"), expect(dead_code))]
    pub(crate) has_callbacks: bool,
    pub(crate) planted: Planted,
    #[cfg_attr(not(feature = "workers"), expect(dead_code))]
    pub(crate) connect_timeout: Duration,
    pub(crate) mount_timeout: Duration,
}

/// # Connecting and closing
impl Client {
    /// Connects on the current tokio runtime, and starts mounting the configured partitions.
    ///
    /// # Errors
    /// When no cluster is reached in time, or the cluster refuses this client.
    #[cfg(feature = "plain")]
    pub async fn connect(
        config: ClientConfig,
        callbacks: impl ClientCallbacks,
    ) -> Result<Self, ConnectError> {
        let runtime = AnyRuntime::new(waltz_runtime_tokio::TokioRuntime::current());
        Self::connect_with(runtime, config, Arc::new(callbacks), Telemetry::register(true)).await
    }

    /// Connects on the given runtime, and starts mounting the configured partitions.
    ///
    /// # Errors
    /// When no cluster is reached in time, or the cluster refuses this client.
    pub async fn connect_on<R: Runtime>(
        runtime: R,
        config: ClientConfig,
        callbacks: impl ClientCallbacks,
    ) -> Result<Self, ConnectError> {
        let telemetry = Telemetry::register(false);
        Self::connect_with(AnyRuntime::new(runtime), config, Arc::new(callbacks), telemetry).await
    }

    /// Neither generic nor `async`, so this crate compiles the driver and its callers don't.
    pub(crate) fn connect_with(
        runtime: AnyRuntime,
        config: ClientConfig,
        callbacks: Arc<dyn AnyCallbacks>,
        telemetry: Telemetry,
    ) -> Boxed<'static, Result<Self, ConnectError>> {
        Box::pin(Self::start(runtime, config, callbacks, telemetry))
    }

    async fn start(
        runtime: AnyRuntime,
        config: ClientConfig,
        callbacks: Arc<dyn AnyCallbacks>,
        telemetry: Telemetry,
    ) -> Result<Self, ConnectError> {
        if config.bootstrap.is_empty() {
            return Err(ConnectError::NoAddress);
        }
        if callbacks.trials().is_some() && !callbacks.read_model_kinds().is_empty() {
            return Err(ConnectError::ReadModelWithTrials);
        }
        let runtime = match &config.tls {
            Some(files) => runtime.secured(files).map_err(ConnectError::Tls)?,
            None => runtime,
        };
        let addresses = config.bootstrap.clone();
        // A client that mounts nothing may look at a cluster that is still being formed.
        let formed = config.partitions != Partitions::none();
        let (calls, receiver) = call_queue();
        let shared = Shared::new(config.max_pending, config.max_pending_bytes, telemetry);
        let id = ClientId(runtime.random());
        let client =
            Self::of_parts(id, calls, shared, &runtime, &config, !callbacks.is_append_only());
        #[cfg(feature = "workers")]
        {
            let own = client.shared.extensions.get::<super::skipped_imports::OwnCallbacks>();
            own.0.get_or_init(|| Arc::downgrade(&callbacks));
        }
        let handles = driver::Handles {
            calls: receiver,
            weak: client.calls.downgrade(),
            shared: client.shared.clone(),
            hand_on_errors: false,
        };
        let machine = ClientMachine::new(id, config.clone(), runtime.random())
            .append_only(callbacks.is_append_only());
        driver::start(runtime, machine, config, callbacks, handles);
        match ask(&client.calls, Question::Describe { formed }).await {
            Ok(_) => Ok(client),
            Err(Unanswered::Hello(refusal)) => Err(ConnectError::Refused(refusal)),
            Err(Unanswered::TimedOut(reason)) => {
                Err(ConnectError::Unreachable { addresses, reason })
            }
            Err(other @ Unanswered::NoLog(_)) => {
                Err(ConnectError::Unreachable { addresses: Vec::new(), reason: other.to_string() })
            }
            Err(other) => Err(ConnectError::Unreachable { addresses, reason: other.to_string() }),
        }
    }

    pub(crate) fn of_parts(
        id: ClientId,
        calls: CallSender,
        shared: Arc<Shared>,
        runtime: &AnyRuntime,
        config: &ClientConfig,
        has_callbacks: bool,
    ) -> Self {
        let clock = runtime.clock();
        let ClientConfig { planted, connect_timeout, mount_timeout, .. } = config;
        Self {
            id,
            calls,
            shared,
            clock,
            has_callbacks,
            planted: *planted,
            connect_timeout: *connect_timeout,
            mount_timeout: *mount_timeout,
        }
    }

    /// Waits until all earlier submissions and appends are decided, and all transactions committed by then are applied,
    /// in every mounted partition. It then reads the [stored marks](ClientCallbacks::stored_mark). If the database has
    /// lost transactions, it waits until they are applied again.
    ///
    /// # Errors
    /// When a partition's feed has ended, or when a partition stays unreachable, keeps failing to apply or can't read its
    /// mark for [`ClientConfig::mount_timeout`].
    pub async fn flush(&self) -> Result<(), ClientError> {
        Trial::refuse_nested(self.id).map_err(|nested| Unanswered::TimedOut(nested.to_string()))?;
        self.flush_and_check().await
    }

    /// Closes the client and all its clones. Pending calls end in doubt if they were sent, and fail otherwise. Call
    /// [`Self::flush`] first to wait for their outcomes.
    ///
    /// It waits up to 10 s for running contexts and callbacks, and then drops their futures.
    ///
    /// # Panics
    /// Only on a `TestCluster`, when the replay check finds a mistake in the client's SQL database.
    pub fn close(self) -> impl Future<Output = ()> + Send + 'static {
        let closing: Boxed<'static, ()> = match self.shared.closing_check.replace(None) {
            None => Box::pin(self.close_now()),
            Some(check) => Box::pin(async move {
                let verdict = check.run(self.clone()).await;
                self.close_now().await;
                verdict.unwrap_or_else(|mistake| panic!("{mistake}"));
            }),
        };
        closing
    }

    fn close_now(self) -> impl Future<Output = ()> + Send + 'static {
        let (done, closed) = oneshot::channel();
        let sent = self.calls.send(Call::Close { done });
        async move {
            if sent.is_ok() {
                // A driver that is gone has closed already.
                let _ = closed.await;
            }
        }
    }

    /// Waits until the client has stopped, and returns the reason. The future does not keep the client open.
    pub fn closed(&self) -> impl Future<Output = ClientEnd> + Send + 'static {
        let end = self.shared.end.clone();
        async move { *end.wait().await }
    }
}

/// # The client's partitions and state
impl Client {
    /// Returns the last known number of partitions in this client's log.
    pub fn partitions(&self) -> u32 {
        self.shared.partitions.load(Ordering::Acquire)
    }

    /// Returns the mounted partitions, which this client applies and can append to.
    pub fn mounted(&self) -> Vec<PartitionId> {
        self.shared.marks.partitions()
    }

    /// Changes which partitions are mounted. Pending calls for removed partitions end in doubt if they were sent, and
    /// fail otherwise. Once this returns, calls for added partitions are accepted and wait for their mount.
    ///
    /// # Errors
    /// When a partition does not exist, the cluster has no partitions in time, or the client is closed. The mounted
    /// partitions are then unchanged.
    pub async fn set_partitions(&self, partitions: Partitions) -> Result<(), ClientError> {
        self.choose(partitions.clone()).await?;
        match self.shared.entity_client.follow(&partitions) {
            Some(companion) => companion.choose(partitions).await,
            None => Ok(()),
        }
    }

    async fn choose(&self, partitions: Partitions) -> Result<(), ClientError> {
        // A client that mounted nothing may have connected before the cluster had partitions.
        if self.partitions() == 0 && partitions != Partitions::none() {
            self.formed_cluster().await?;
        }
        ask(&self.calls, Question::Choose(partitions)).await?;
        Ok(())
    }

    /// Returns the mark up to which the application has applied a partition, or `None` if that is not known.
    ///
    /// This is the client's own position, which may lag behind the log. Java calls it `WaltzClient.getApplied`, and
    /// Python `Client.applied`. Java's `WaltzClient.getHighWaterMark` is something else: the end of the log, which
    /// [`Self::end_of`] returns here.
    pub fn high_water_mark(&self, partition: PartitionId) -> Option<Mark> {
        self.shared.marks.of(partition)
    }

    /// Returns the stalled partitions with the reason for each, for health checks. A partition is listed while its next
    /// transaction fails to apply or is left to a newer version of the application
    /// ([`NotYetKnown`](crate::NotYetKnown)). Prefer [`Self::health`], which reports these stalls and all other problems.
    pub fn standstills(&self) -> BTreeMap<PartitionId, String> {
        self.shared.standstills.all()
    }

    /// Returns the number of pending submissions and appends, which [`ClientConfig::max_pending`] limits.
    pub fn pending(&self) -> usize {
        self.shared.permits.pending()
    }

    /// Returns the id that identifies this client in ReqIds. It is chosen at random whenever a client is created.
    pub fn id(&self) -> ClientId {
        self.id
    }

    /// Returns the hash of the cluster's name, or `None` until a node has answered. `waltz status` shows it, and
    /// [`ClusterKey::named`] computes it. Clusters with the same name have the same hash.
    pub fn cluster_key(&self) -> Option<ClusterKey> {
        self.shared.cluster.get().copied()
    }

    /// Returns the id of the named log that this client uses; such ids are never reused. Returns `None` until a node
    /// has reported it, or if the configuration names no log.
    pub fn log_number(&self) -> Option<LogId> {
        self.shared.log.get().copied()
    }

    /// Returns whether this client's log was deleted or renamed, or a node has denied it access. Once true, it stays
    /// true even if access is restored. Connect a new client to learn the current state.
    pub fn is_spent(&self) -> bool {
        self.shared.spent.load(Ordering::Acquire)
    }

    /// Returns whether the client's database tries each decision before it is appended.
    pub fn has_trials(&self) -> bool {
        self.shared.has_trials.load(Ordering::Acquire)
    }

    /// Returns the clock of the client's runtime, for tools that also run in the simulator.
    #[doc(hidden)]
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns the bug that a simulation has planted in this client.
    #[doc(hidden)]
    pub fn planted(&self) -> Planted {
        self.planted
    }

    /// Waits, by the clock of the client's runtime.
    pub(crate) async fn pause(&self, time: Duration) -> Result<(), Unanswered> {
        let (done, ended) = oneshot::channel();
        self.calls.send(Call::Pause { time, done }).map_err(|_| Unanswered::Closed)?;
        ended.await.map_err(|_| Unanswered::Closed)
    }

    /// Awaits `work`, or returns `None` after `time`. The caller need not run on the client's runtime, so the driver keeps
    /// the time.
    pub(crate) async fn within<T>(
        &self,
        time: Duration,
        work: impl Future<Output = T>,
    ) -> Result<Option<T>, Unanswered> {
        let mut work = pin!(work);
        let mut timeout = pin!(self.pause(time));
        poll_fn(|cx| match work.as_mut().poll(cx) {
            Poll::Ready(result) => Poll::Ready(Ok(Some(result))),
            Poll::Pending => timeout.as_mut().poll(cx).map(|ended| ended.map(|()| None)),
        })
        .await
    }
}
