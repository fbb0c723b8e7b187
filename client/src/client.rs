//! `Client`, the main handle of the public API: connecting, submitting, appending, reading and admin requests.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;
use waltz_core_client::{
    Answer, ClientConfig, ClientMachine, InDoubt, NodeQuestion, Partitions, Resolution, Start,
    Unanswered,
};
use waltz_protocol::cluster::{Log, MetadataCopy, RetentionHolds};
use waltz_protocol::id::{ClientId, ClusterKey, LogId, Mark, NodeId, PartitionId, TransactionId};
use waltz_protocol::locks::HotLock;
use waltz_protocol::planted::Planted;
use waltz_protocol::wire::{
    ClusterView, ConsumerStatus, Lineages, NodeInfo, NodeInspection, NodeStatus, NodeTrend,
    OperatorRequest, Version,
};
use waltz_runtime::{Clock, Runtime};

use crate::callbacks::ClientCallbacks;
use crate::channel::call;
use crate::channel::call::{Appended, Begun, Call, Question, Submitted, ask};
use crate::channel::permits::Admitted;
use crate::channel::queue::{CallSender, TooLate, call_queue};
use crate::context::{AppendRequest, SubmitOptions, TransactionContext};
use crate::deletion::ARCHIVE_TIMEOUT;
use crate::driver::{self};
use crate::erased::AnyCallbacks;
use crate::error::{
    AppendError, ClientEnd, ClientError, ConnectError, FeedError, FetchError, OperateError,
    Outcome, RefusedAppend, SubmitError,
};
use crate::feed::{Feed, FeedAll, FeedOptions};
use crate::marks::Marks;
use crate::shared::Shared;
use crate::submission::{Append, Submission};
use crate::telemetry::{Count, Telemetry, append_span, submission_span};
use crate::transaction::{Loader, Transaction};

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
///     fn partition(&self, partitions: u32) -> PartitionId {
///         PartitionId((self.user % u64::from(partitions)) as u32)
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
        Self::connect_on_tokio(config, Arc::new(callbacks)).await
    }

    /// Neither generic nor `async`, so this crate compiles the driver and its callers don't.
    #[cfg(feature = "plain")]
    fn connect_on_tokio(
        config: ClientConfig,
        callbacks: Arc<dyn AnyCallbacks>,
    ) -> crate::erased::Boxed<'static, Result<Self, ConnectError>> {
        let runtime = waltz_runtime_tokio::TokioRuntime::current();
        Box::pin(Self::connect_with(runtime, config, callbacks, Telemetry::register(true)))
    }

    pub(crate) async fn connect_with<R: Runtime>(
        runtime: R,
        config: ClientConfig,
        callbacks: Arc<dyn AnyCallbacks>,
        telemetry: Telemetry,
    ) -> Result<Self, ConnectError> {
        if config.bootstrap.is_empty() {
            return Err(ConnectError::NoAddress);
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
        runtime: &impl Runtime,
        config: &ClientConfig,
        has_callbacks: bool,
    ) -> Self {
        let (clock, ClientConfig { planted, connect_timeout, .. }) =
            (Clock::of(runtime.clone()), config);
        Self {
            id,
            calls,
            shared,
            clock,
            has_callbacks,
            planted: *planted,
            connect_timeout: *connect_timeout,
        }
    }

    /// Closes the client and all its clones. Pending calls end in doubt if they were sent, and fail otherwise. Call
    /// [`Self::flush`] first to wait for their outcomes.
    ///
    /// It waits up to 10 s for running contexts and callbacks, and then drops their futures.
    pub fn close(self) -> impl Future<Output = ()> + Send + 'static {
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
        let mut end = self.shared.end.subscribe();
        async move {
            let end = end.wait_for(Option::is_some).await.ok().and_then(|end| *end);
            end.unwrap_or(ClientEnd::Abandoned)
        }
    }
}

/// # Deciding with a database
///
/// [`Self::submit_fn`] takes a closure instead of a context. A service without a database uses [`Self::entities`].
impl Client {
    /// Executes a context, repeatedly if necessary, until it commits, declines or fails. Dropping the [`Submission`]
    /// cancels the context; [`Submission::detach`] lets it continue.
    ///
    /// A committed transaction is passed to the callbacks before the submission completes. The outcome is "committed"
    /// even if they fail to apply it; use [`Self::is_applied`] to check.
    pub fn submit<C: TransactionContext>(&self, context: C) -> Submission {
        self.submit_with(context, SubmitOptions::default())
    }

    fn submit_within<C: TransactionContext>(
        &self,
        admitted: Admitted,
        mut context: C,
        options: SubmitOptions,
    ) -> Submission {
        let (waiter, end) = match admitted {
            Ok(ends) => ends,
            Err(pending) => {
                self.shared.telemetry.turned_away(Count::Submissions);
                let error = SubmitError::TooManyPending(pending);
                context.on_exception(&error);
                return Submission::ended(Outcome::Failed(error));
            }
        };
        let partition = context.partition(self.partitions());
        let span = submission_span(partition, end.call());
        let submission = Submitted { context: Box::new(context), waiter, span };
        let sent = self.calls.send(Call::Submit { partition, options, submission });
        if let Err(TooLate(call)) = sent
            && let Call::Submit { mut submission, .. } = *call
        {
            submission.context.on_exception(&SubmitError::Closed);
            return Submission::ended(Outcome::Failed(SubmitError::Closed));
        }
        Submission::waiting(end)
    }

    /// Waits until all earlier submissions and appends are decided, and all transactions committed by then are applied,
    /// in every mounted partition. It then reads the [stored marks](ClientCallbacks::stored_mark). If the database has
    /// lost transactions, it waits until they are applied again.
    ///
    /// # Errors
    /// When a partition's feed has ended, or when a partition stays unreachable, keeps failing to apply or can't read its
    /// mark for [`ClientConfig::mount_timeout`].
    pub async fn flush(&self) -> Result<(), ClientError> {
        self.flush_and_check().await
    }

    /// Determines whether an attempt that ended in doubt was committed. The attempt may come from this client, another
    /// client, or an earlier process that saved its [`InDoubt`]. The call waits until the attempt is decided, so the
    /// answer is final.
    ///
    /// Asking about another client's attempt fences that client's mount of the partition. If it is still running, it
    /// mounts again, and its appends in flight are either committed or lost, as after a broken connection.
    ///
    /// # Errors
    /// [`ClientError::TimedOut`] if there is no answer in time; you can call again. [`ClientError::Trimmed`] if that
    /// part of the log was trimmed. [`ClientError::OtherCluster`] if the attempt was sent to another cluster.
    ///
    /// ```
    /// # use waltz_client::{AppendError, AppendRequest, Client, ClientError, PartitionId, Resolution};
    /// # async fn example(client: Client, other: Client) -> Result<(), ClientError> {
    /// let append = client.append(PartitionId(0), AppendRequest::new("data"));
    /// client.close().await;
    /// if let Err(AppendError::InDoubt(in_doubt)) = append.await {
    ///     match other.outcome_of(&in_doubt).await? {
    ///         Resolution::Committed(id) => println!("committed as {id}"),
    ///         Resolution::NotCommitted => println!("to be appended again"),
    ///     }
    /// }
    /// # Ok(())
    /// # }
    /// ```
    pub async fn outcome_of(&self, in_doubt: &InDoubt) -> Result<Resolution, ClientError> {
        let answer = match ask(&self.calls, Question::Resolve(*in_doubt)).await {
            Err(Unanswered::Forgotten) => ask(&self.calls, Question::Seek(*in_doubt)).await,
            known => known,
        };
        match answer? {
            Answer::Resolved(resolution) => Ok(resolution),
            other => unreachable!("what became of an attempt is not {other:?}"),
        }
    }
}

/// # Appending and reading records
impl Client {
    /// Appends one record, by default with a single attempt. Appends to one partition commit in call order, also
    /// through failovers and retries, so you can start many before awaiting the first. One that fails does not stop
    /// those after it.
    ///
    /// Dropping the [`Append`] cancels it, but a record that was already sent may still commit. [`Append::detach`] lets
    /// it continue.
    pub fn append(&self, partition: PartitionId, request: AppendRequest) -> Append {
        if let Some(reserved) = request.reserved_label {
            return Append::ended(AppendError::invalid(reserved));
        }
        let admitted = self.shared.permits.admit(request.draft.data_bytes(), &self.calls);
        self.append_within(admitted, partition, request)
    }

    #[inline]
    fn append_within(
        &self,
        admitted: Admitted,
        partition: PartitionId,
        request: AppendRequest,
    ) -> Append {
        let (waiter, end) = match admitted {
            Ok(ends) => ends,
            Err(pending) => {
                self.shared.telemetry.turned_away(Count::Appends);
                let refused = RefusedAppend::TooManyPending(pending);
                return Append::ended(AppendError::Refused(refused));
            }
        };
        // The mark is taken now: a later one could hide a change the caller has not seen.
        let at = request.at.or_else(|| self.high_water_mark(partition));
        let AppendRequest { draft, limits, .. } = request;
        let span = append_span(partition, end.call());
        let span = (!span.is_disabled()).then(|| Box::new(span));
        let append = Appended { waiter, span };
        match self.calls.send(Call::Append { partition, draft, at, limits, append }) {
            Ok(()) => Append::waiting(end),
            Err(_) => Append::ended(AppendError::Closed),
        }
    }

    /// Streams a partition's transactions, starting after a mark or at the current end ([`Start::Newest`]). The feed
    /// has its own connection, so a slow reader does not delay this client or other feeds.
    pub fn feed(&self, partition: PartitionId, after: impl Into<Start>) -> Feed {
        self.feed_with(partition, after, FeedOptions::new())
    }

    /// Like [`Self::feed`], with options to filter transactions, omit their data, or stop at the current end.
    pub fn feed_with(
        &self,
        partition: PartitionId,
        after: impl Into<Start>,
        options: FeedOptions,
    ) -> Feed {
        let (feed, begun) = Feed::begin(partition, after.into(), options);
        self.begin(begun);
        feed
    }

    /// Streams the transactions of all partitions, including partitions that are added later. Partitions are
    /// interleaved round-robin, each in its own order. A partition starts after its entry in `marks` (see
    /// [`FeedAll::marks`]), or at its first transaction if it has no entry.
    ///
    /// The options apply to each partition. The feed uses one connection per server, regardless of the number of
    /// partitions.
    ///
    /// ```
    /// # use waltz_client::{Client, FeedOptions, Marks};
    /// async fn export(client: &Client, place: &str) -> Result<String, Box<dyn std::error::Error>> {
    ///     let marks: Marks = serde_json::from_str(place)?;
    ///     let mut feed = client.feed_all(marks, FeedOptions::new().until_now());
    ///     while let Some(transaction) = feed.next().await {
    ///         let transaction = transaction?;
    ///         println!("{} {}", transaction.partition(), transaction.id());
    ///     }
    ///     Ok(serde_json::to_string(&feed.marks())?)
    /// }
    /// ```
    pub fn feed_all(&self, marks: Marks, options: FeedOptions) -> FeedAll {
        let (feed, begun) = FeedAll::begin(marks, options);
        self.begin(begun);
        feed
    }

    /// Starts a feed for each partition, after a mark of a given log. The feeds are returned in the order of the map.
    #[doc(hidden)]
    pub fn shared_feeds(
        &self,
        starts: &BTreeMap<PartitionId, (Mark, crate::CreationId)>,
        options: &FeedOptions,
    ) -> Vec<crate::SharedFeed> {
        let (feeds, begun) = crate::SharedFeed::begin(starts, options);
        self.begin(begun);
        feeds
    }

    /// Has a feed's machine started.
    fn begin(&self, begun: Begun) {
        if let Err(TooLate(call)) = self.calls.send(Call::Feed(Box::new(begun)))
            && let Call::Feed(begun) = *call
        {
            begun.sources.end(Some(FeedError::Closed));
        }
    }

    /// Fetches one committed transaction with its data.
    ///
    /// # Errors
    /// When the transaction is not committed, was trimmed, or can't be fetched in time.
    pub async fn fetch(
        &self,
        partition: PartitionId,
        id: TransactionId,
    ) -> Result<Transaction, FetchError> {
        Transaction::of_record(call::fetch(&self.calls, partition, id).await?)
    }

    /// A client of another log, over a machine of its own. It mounts nothing, and is there to ask and to
    /// read.
    pub(crate) fn beside(&self, log: &str) -> Self {
        let (calls, receiver) = call_queue();
        self.begin(Begun::idle(log.to_owned(), receiver, calls.downgrade()));
        let shared = Shared::new(0, 0, Telemetry::silent());
        Self { calls, shared, has_callbacks: false, ..self.clone() }
    }

    /// Has transactions load their data by this client.
    pub(crate) fn loader(&self) -> Loader {
        Loader(Arc::new(self.calls.downgrade()))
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
        // A client that mounted nothing may have connected before the cluster had partitions.
        if self.partitions() == 0 && partitions != Partitions::none() {
            self.formed_cluster().await?;
        }
        ask(&self.calls, Question::Choose(partitions)).await?;
        Ok(())
    }

    /// Returns the mark up to which the application has applied a partition, or `None` if that is not known.
    pub fn high_water_mark(&self, partition: PartitionId) -> Option<Mark> {
        self.shared.marks.of(partition)
    }

    /// Returns the stalled partitions with the reason for each, for health checks. A partition is listed while its next
    /// transaction fails to apply or is left to a newer version of the application
    /// ([`NotYetKnown`](crate::NotYetKnown)).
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
}

/// # Variants for deadlines, backpressure and other runtimes
impl Client {
    /// Like [`Self::submit`], with options such as a timeout or a retry limit.
    pub fn submit_with<C: TransactionContext>(
        &self,
        context: C,
        options: SubmitOptions,
    ) -> Submission {
        self.submit_within(self.shared.permits.admit(0, &self.calls), context, options)
    }

    /// Like [`Self::submit_with`], but waits instead of failing while [`ClientConfig::max_pending`] calls are pending.
    /// Waiting callers are woken in order.
    ///
    /// ```
    /// # use waltz_client::{Client, SubmitOptions, TransactionContext};
    /// # async fn example<C: TransactionContext>(client: Client, contexts: Vec<C>) {
    /// for context in contexts {
    ///     client.submit_when_ready(context, SubmitOptions::default()).await.detach();
    /// }
    /// # }
    /// ```
    pub async fn submit_when_ready<C: TransactionContext>(
        &self,
        context: C,
        options: SubmitOptions,
    ) -> Submission {
        self.submit_within(
            self.shared.permits.admit_when_ready(0, &self.calls).await,
            context,
            options,
        )
    }

    /// Like [`Self::append`], but waits instead of failing while [`ClientConfig::max_pending`] or
    /// [`ClientConfig::max_pending_bytes`] is reached. Unless the request sets a mark, its locks are checked against
    /// the client's high-water mark from before the wait.
    pub async fn append_when_ready(
        &self,
        partition: PartitionId,
        mut request: AppendRequest,
    ) -> Append {
        if let Some(reserved) = request.reserved_label {
            return Append::ended(AppendError::invalid(reserved));
        }
        // What the caller has seen counts, not what is applied while it waits.
        request.at = request.at.or_else(|| self.high_water_mark(partition));
        let admitted =
            self.shared.permits.admit_when_ready(request.draft.data_bytes(), &self.calls);
        self.append_within(admitted.await, partition, request)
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
        Self::connect_with(runtime, config, Arc::new(callbacks), Telemetry::register(false)).await
    }
}

/// # Operating a cluster
///
/// These calls are for admin tools. Their types are in [`operator`](crate::operator).
impl Client {
    /// Sends an admin request, for example to change replicas, trim, recover, drain a node or add partitions. Success
    /// means that the request is recorded; [`Self::status`] and [`Self::inspect`] show its progress.
    /// [`OperatorRequest::DeleteLog`] is [`Self::delete_log`] with a timeout of two minutes.
    ///
    /// # Errors
    /// When the cluster refuses the request or does not answer in time, or the node's version does not support it.
    pub async fn operate(&self, request: OperatorRequest) -> Result<(), OperateError> {
        match request {
            OperatorRequest::DeleteLog { name, id } => {
                self.delete_log(&name, id, Some(ARCHIVE_TIMEOUT)).await
            }
            request => self.send_request(request).await,
        }
    }

    /// Returns the cluster's named logs with their ids, excluding the log `default`.
    ///
    /// # Errors
    /// When no node answers in time, or the node's version does not support the request.
    pub async fn logs(&self) -> Result<Vec<(LogId, Log)>, ClientError> {
        match self.ask_node(None, NodeQuestion::Logs).await? {
            Answer::Logs(logs) => Ok(logs),
            other => unreachable!("logs are told, not {other:?}"),
        }
    }

    /// Returns the nodes and partitions of the cluster as this client knows them.
    ///
    /// # Errors
    /// When no node answers in time.
    pub async fn cluster(&self) -> Result<ClusterView, ClientError> {
        self.describe(false).await
    }

    /// Waits until the log's partitions are known. A node without the cluster metadata reports none, so a result
    /// about all partitions must not be computed from [`Self::cluster`].
    pub(crate) async fn formed_cluster(&self) -> Result<ClusterView, ClientError> {
        self.describe(true).await
    }

    /// Lists the log's partitions, once they are known.
    pub(crate) async fn all_partitions(&self) -> Result<Vec<PartitionId>, ClientError> {
        Ok(self.formed_cluster().await?.partitions.iter().map(|view| view.partition).collect())
    }

    async fn describe(&self, formed: bool) -> Result<ClusterView, ClientError> {
        match ask(&self.calls, Question::Describe { formed }).await? {
            Answer::Cluster(view) => Ok(view),
            other => unreachable!("a description is a cluster, not {other:?}"),
        }
    }

    /// Asks a node for its status. With `None`, any node may answer.
    ///
    /// # Errors
    /// When there is no such node, or it does not answer in time.
    pub async fn status(&self, node: Option<NodeId>) -> Result<NodeStatus, ClientError> {
        Ok(self.status_with_version(node).await?.0)
    }

    /// Like [`Self::status`], with the newest version of the protocol that both the node and this client
    /// speak.
    ///
    /// # Errors
    /// When there is no such node, or it does not answer in time.
    pub async fn status_with_version(
        &self,
        node: Option<NodeId>,
    ) -> Result<(NodeStatus, Version), ClientError> {
        match self.ask_node(node, NodeQuestion::Status).await? {
            Answer::Status(status, version) => Ok((status, version)),
            other => unreachable!("a status is one, not {other:?}"),
        }
    }

    /// Returns a node's view of the cluster metadata and the replicas that it stores. With `None`, any node may answer.
    /// It is meant for admin tools: the reply grows with the cluster.
    ///
    /// # Errors
    /// When the node does not exist or does not answer in time, or its version does not support the request.
    pub async fn inspect(&self, node: Option<NodeId>) -> Result<NodeInspection, ClientError> {
        match self.ask_node(node, NodeQuestion::Inspection).await? {
            Answer::Inspection(inspection) => Ok(*inspection),
            other => unreachable!("an inspection is one, not {other:?}"),
        }
    }

    /// Returns the progress of the registered consumers in the partitions that a node serves. With `None`, any node may
    /// answer.
    ///
    /// # Errors
    /// When the node does not exist or does not answer in time, or its version does not support the request.
    pub async fn consumers(
        &self,
        node: Option<NodeId>,
    ) -> Result<Vec<ConsumerStatus>, ClientError> {
        match self.ask_node(node, NodeQuestion::Consumers).await? {
            Answer::Consumers(consumers) => Ok(consumers),
            other => unreachable!("consumers are told, not {other:?}"),
        }
    }

    /// Returns the locks that caused the most conflicts in the partitions that a node serves, most contended first.
    /// With `None`, any node may answer. The counts restart when a partition gets a new server.
    ///
    /// # Errors
    /// When the node does not exist or does not answer in time, or its version does not support the request.
    pub async fn hot_locks(
        &self,
        node: Option<NodeId>,
    ) -> Result<Vec<(PartitionId, HotLock)>, ClientError> {
        match self.ask_node(node, NodeQuestion::HotLocks).await? {
            Answer::HotLocks(locks) => Ok(locks),
            other => unreachable!("hot locks are told, not {other:?}"),
        }
    }

    /// Returns the activity of a node's partitions over the last hour. The time series is included only for a client of
    /// all logs.
    ///
    /// # Errors
    /// When the node does not exist or does not answer in time, or its version does not support the request.
    pub async fn trend(&self, node: NodeId) -> Result<NodeTrend, ClientError> {
        match self.ask_node(Some(node), NodeQuestion::Trend).await? {
            Answer::Trend(trend) => Ok(trend),
            other => unreachable!("a trend is told, not {other:?}"),
        }
    }

    /// Returns the cluster's retention holds, which block trimming.
    ///
    /// # Errors
    /// When no node answers in time, or the node's version does not support the request.
    pub async fn terms(&self) -> Result<RetentionHolds, ClientError> {
        match self.ask_node(None, NodeQuestion::Terms).await? {
            Answer::Terms(holds) => Ok(holds),
            other => unreachable!("expected retention holds, got {other:?}"),
        }
    }

    /// Returns the lineage (the current and earlier log ids) of one partition or of all, and whether the cluster is
    /// being copied from an archive.
    ///
    /// # Errors
    /// When no node answers in time, or the node's version does not support the request.
    pub async fn lineages(&self, only: Option<PartitionId>) -> Result<Lineages, ClientError> {
        match self.ask_node(None, NodeQuestion::Lineages(only)).await? {
            Answer::Lineages(lineages) => Ok(lineages),
            other => unreachable!("lineages are told, not {other:?}"),
        }
    }

    /// Returns a node's on-disk copy of the metadata about the cluster's logs, for admin tools.
    ///
    /// # Errors
    /// When the node does not exist or does not answer in time, or its version does not support the request.
    pub async fn recollection(&self, node: NodeId) -> Result<MetadataCopy, ClientError> {
        match self.ask_node(Some(node), NodeQuestion::Recollection).await? {
            Answer::Recollection(copy) => Ok(*copy),
            other => unreachable!("expected a metadata copy, got {other:?}"),
        }
    }

    /// Returns a node's software version, and the voters of the metadata quorum as that node knows them.
    ///
    /// # Errors
    /// When the node does not exist or does not answer in time, or its version does not support the request.
    pub async fn standing(&self, node: NodeId) -> Result<NodeInfo, ClientError> {
        match self.ask_node(Some(node), NodeQuestion::Standing).await? {
            Answer::Standing(info) => Ok(*info),
            other => unreachable!("expected node info, got {other:?}"),
        }
    }

    async fn ask_node(
        &self,
        node: Option<NodeId>,
        question: NodeQuestion,
    ) -> Result<Answer, Unanswered> {
        ask(&self.calls, Question::AskNode { node, question }).await
    }
}
