//! `Client`, the handle that applications hold.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::oneshot;
use waltz_core::client::{
    Answer, ClientConfig, ClientMachine, InDoubt, NodeQuestion, Partitions, Resolution, Start,
    Unanswered,
};
use waltz_core::cluster::{Log, MetadataCopy, RetentionHolds};
use waltz_core::id::{ClientId, ClusterKey, LogId, Mark, NodeId, PartitionId, TransactionId};
use waltz_core::locks::HotLock;
use waltz_core::wire::{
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

/// A client of a Waltz cluster. Clones share it; it closes with the last of them.
///
/// ```no_run
/// use waltz_client::{
///     CallbackError, Client, ClientConfig, NoDatabase, Outcome, PartitionId, PartitionLocalLock,
///     TransactionBuilder, TransactionContext,
/// };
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
    id: ClientId,
    pub(crate) calls: CallSender,
    pub(crate) shared: Arc<Shared>,
    clock: Clock,
}

impl Client {
    /// Connects on the tokio runtime this is called in, and begins to mount.
    ///
    /// # Errors
    /// When no cluster is found in time, or it refuses this client.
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

    /// Connects on a runtime of the caller's choice, and begins to mount.
    ///
    /// # Errors
    /// When no cluster is found in time, or it refuses this client.
    pub async fn connect_on<R: Runtime>(
        runtime: R,
        config: ClientConfig,
        callbacks: impl ClientCallbacks,
    ) -> Result<Self, ConnectError> {
        Self::connect_with(runtime, config, Arc::new(callbacks), Telemetry::register(false)).await
    }

    async fn connect_with<R: Runtime>(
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
        let client = Self { id, calls, shared, clock: Clock::of(runtime.clone()) };
        let handles = driver::Handles {
            calls: receiver,
            weak: client.calls.downgrade(),
            shared: client.shared.clone(),
            hand_on_errors: false,
        };
        let machine = ClientMachine::new(id, config.clone(), runtime.random());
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

    /// Returns the clock of the client's runtime, for tools that also run in the simulator.
    #[doc(hidden)]
    pub fn clock(&self) -> &Clock {
        &self.clock
    }

    /// Returns this client's id in ReqIds. Every client gets a new one, also after a restart.
    pub fn id(&self) -> ClientId {
        self.id
    }

    /// Executes a context until its transaction is committed, it declines, or it fails. Dropping
    /// the submission withdraws the context; [`Submission::detach`] lets it run on.
    ///
    /// A committed transaction is given to the callbacks before the submission ends. If they fail, it ends as
    /// committed all the same: [`Self::is_applied`] tells the difference.
    pub fn submit<C: TransactionContext>(&self, context: C) -> Submission {
        self.submit_with(context, SubmitOptions::default())
    }

    /// As [`Self::submit`], with a deadline or a bound on executions.
    pub fn submit_with<C: TransactionContext>(
        &self,
        context: C,
        options: SubmitOptions,
    ) -> Submission {
        self.submit_within(self.shared.room.admit(0, &self.calls), context, options)
    }

    /// Submits as [`Self::submit_with`] does, but first waits until fewer than
    /// [`ClientConfig::max_pending`] calls are pending, where the others fail at once. Callers are
    /// served in turn.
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
            self.shared.room.admit_when_ready(0, &self.calls).await,
            context,
            options,
        )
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

    /// Appends one record, once; appends of one partition are sent in the order of the calls, so
    /// many can be called before the first is awaited. Dropping the append withdraws it;
    /// [`Append::detach`] lets it go on.
    pub fn append(&self, partition: PartitionId, request: AppendRequest) -> Append {
        if let Some(reserved) = request.reserved_label {
            return Append::ended(AppendError::invalid(reserved));
        }
        let admitted = self.shared.room.admit(request.draft.data.len(), &self.calls);
        self.append_within(admitted, partition, request)
    }

    /// As [`Self::append`], once there is room within [`ClientConfig::max_pending`] and
    /// [`ClientConfig::max_pending_bytes`], where the other fails at once. The record's mark is what
    /// the client has applied when this is called, unless the record names one.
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
        let admitted = self.shared.room.admit_when_ready(request.draft.data.len(), &self.calls);
        self.append_within(admitted.await, partition, request)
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
        let AppendRequest { draft, patience, .. } = request;
        let span = append_span(partition, end.call());
        let span = (!span.is_disabled()).then(|| Box::new(span));
        let append = Appended { waiter, span };
        match self.calls.send(Call::Append { partition, draft, at, patience, append }) {
            Ok(()) => Append::waiting(end),
            Err(_) => Append::ended(AppendError::Closed),
        }
    }

    /// Tells what became of an attempt that ended in doubt. The attempt may be of this client, of
    /// another one, or of an earlier process that kept its [`InDoubt`]. This waits until the
    /// attempt is decided, so the answer is certain.
    ///
    /// Asking for another client ends its mount of the partition. If it still runs, it mounts again,
    /// and what it had outstanding is lost, or committed, as after any lost connection.
    ///
    /// # Errors
    /// When nobody can tell in time, so that it has to be asked again; or ever, where the log was
    /// trimmed since. [`ClientError::OtherCluster`] when the attempt was sent to another cluster.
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

    /// Reads a partition's log as a stream: everything after a mark, or from the newest transaction
    /// on ([`Start::Newest`]). The feed has a connection of its own: one that is read slowly holds
    /// nobody back.
    pub fn feed(&self, partition: PartitionId, after: impl Into<Start>) -> Feed {
        self.feed_with(partition, after, FeedOptions::new())
    }

    /// As [`Self::feed`]; filtered by header before any data is loaded, without data, or up to what
    /// is committed now.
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

    /// Reads the whole log: the transactions of all partitions, those included that are added while
    /// it runs. The partitions take turns, and each is read in its order. It goes on where marks say,
    /// which another feed has told, and begins with the first transaction of every other partition.
    ///
    /// The options hold for each partition. It has one connection to each server, however many
    /// partitions there are.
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

    /// Has a feed's machine started.
    fn begin(&self, begun: Begun) {
        if let Err(TooLate(call)) = self.calls.send(Call::Feed(Box::new(begun)))
            && let Call::Feed(begun) = *call
        {
            begun.sources.end(Some(FeedError::Closed));
        }
    }

    /// A client of another log, over a machine of its own. It mounts nothing, and is there to ask and to
    /// read.
    pub(crate) fn beside(&self, log: &str) -> Self {
        let (calls, receiver) = call_queue();
        self.begin(Begun::idle(log.to_owned(), receiver, calls.downgrade()));
        let shared = Shared::new(0, 0, Telemetry::silent());
        Self { id: self.id, calls, shared, clock: self.clock.clone() }
    }

    /// Has transactions load their data by this client.
    pub(crate) fn loader(&self) -> Loader {
        Loader(Arc::new(self.calls.downgrade()))
    }

    /// Waits, by the clock of the client's runtime.
    pub(crate) async fn pause(&self, time: Duration) -> Result<(), Unanswered> {
        let (done, ended) = oneshot::channel();
        self.calls.send(Call::Pause { time, done }).map_err(|_| Unanswered::Closed)?;
        ended.await.map_err(|_| Unanswered::Closed)
    }

    /// The cluster's named logs, with their numbers. The log `default` is not among them.
    ///
    /// # Errors
    /// When no node answers in time, or it is of a release without named logs.
    pub async fn logs(&self) -> Result<Vec<(LogId, Log)>, ClientError> {
        match self.ask_node(None, NodeQuestion::Logs).await? {
            Answer::Logs(logs) => Ok(logs),
            other => unreachable!("logs are told, not {other:?}"),
        }
    }

    /// The terms on which the cluster's logs are kept.
    ///
    /// # Errors
    /// When no node answers in time, or it is of a release without them.
    pub async fn terms(&self) -> Result<RetentionHolds, ClientError> {
        match self.ask_node(None, NodeQuestion::Terms).await? {
            Answer::Terms(terms) => Ok(terms),
            other => unreachable!("terms are told, not {other:?}"),
        }
    }

    /// The names that the log of a partition has had, or those of all partitions, and whether the cluster is being
    /// copied from an archive.
    ///
    /// # Errors
    /// When no node answers in time, or it is of a release that does not tell.
    pub async fn lineages(&self, only: Option<PartitionId>) -> Result<Lineages, ClientError> {
        match self.ask_node(None, NodeQuestion::Lineages(only)).await? {
            Answer::Lineages(lineages) => Ok(lineages),
            other => unreachable!("lineages are told, not {other:?}"),
        }
    }

    /// What the disk of a node remembers of the cluster's logs, for operators' tools.
    ///
    /// # Errors
    /// When it does not answer in time, or is of a release that remembers none.
    pub async fn recollection(&self, node: NodeId) -> Result<MetadataCopy, ClientError> {
        match self.ask_node(Some(node), NodeQuestion::Recollection).await? {
            Answer::Recollection(recollection) => Ok(*recollection),
            other => unreachable!("a recollection is told, not {other:?}"),
        }
    }

    /// Which release a node runs, and which nodes keep the cluster's record as far as it knows.
    ///
    /// # Errors
    /// When it does not answer in time, or is of a release that does not tell.
    pub async fn standing(&self, node: NodeId) -> Result<NodeInfo, ClientError> {
        match self.ask_node(Some(node), NodeQuestion::Standing).await? {
            Answer::Standing(standing) => Ok(*standing),
            other => unreachable!("a standing is told, not {other:?}"),
        }
    }

    /// Waits until everything called before is decided, and everything committed by then is
    /// applied, in all mounted partitions.
    ///
    /// # Errors
    /// When a partition can't be fed, or can't be reached in time, or a transaction keeps failing to
    /// apply, for [`ClientConfig::mount_timeout`].
    pub async fn flush(&self) -> Result<(), ClientError> {
        ask(&self.calls, Question::Flush).await?;
        Ok(())
    }

    /// Returns what the application has applied of a partition; `None` while that is not known.
    pub fn high_water_mark(&self, partition: PartitionId) -> Option<Mark> {
        self.shared.marks.of(partition)
    }

    /// The partitions whose next transaction this client can't apply, and why: it fails, or is left to a
    /// newer version of the application ([`NotYetKnown`](crate::NotYetKnown)). For health checks.
    pub fn standstills(&self) -> BTreeMap<PartitionId, String> {
        self.shared.standstills.all()
    }

    /// How many partitions its log has, as far as this client has heard.
    pub fn partitions(&self) -> u32 {
        self.shared.partitions.load(Ordering::Acquire)
    }

    /// The partitions that are mounted now: what is committed there is applied, and calls are sent.
    pub fn mounted(&self) -> Vec<PartitionId> {
        self.shared.marks.partitions()
    }

    /// How many submissions and appends have not ended. [`ClientConfig::max_pending`] bounds it.
    pub fn pending(&self) -> usize {
        self.shared.room.pending()
    }

    /// Which cluster it talks to. `waltz status` shows the same, and [`ClusterKey::named`] makes it from
    /// the cluster's name. `None` while no node has answered.
    pub fn cluster_key(&self) -> Option<ClusterKey> {
        self.shared.cluster.get().copied()
    }

    /// The number of the named log that this client uses, which no other log ever has. `None` while no node
    /// has told it, and for a client that named none.
    pub fn log_number(&self) -> Option<LogId> {
        self.shared.log.get().copied()
    }

    /// Whether this client has lost its log, which was deleted or got another name, or a node has turned it
    /// away. It stays true, though nodes may give the client a role again. A new client is told how that is
    /// now.
    pub fn is_spent(&self) -> bool {
        self.shared.spent.load(Ordering::Acquire)
    }

    /// Loads one committed transaction with its data.
    ///
    /// # Errors
    /// When it is not committed, or can't be had in time.
    pub async fn fetch(
        &self,
        partition: PartitionId,
        id: TransactionId,
    ) -> Result<Transaction, FetchError> {
        Transaction::of_record(call::fetch(&self.calls, partition, id).await?)
    }

    /// Returns the nodes and partitions of the cluster as this client knows them.
    ///
    /// # Errors
    /// When no node answers in time.
    pub async fn cluster(&self) -> Result<ClusterView, ClientError> {
        match ask(&self.calls, Question::Describe { formed: false }).await? {
            Answer::Cluster(view) => Ok(view),
            other => unreachable!("a description is a cluster, not {other:?}"),
        }
    }

    /// Asks a node for its status; without a name, whichever node answers.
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

    /// Asks a node what it knows of the cluster's record and which replicas it keeps; without a
    /// name, whichever node answers. For operators' tools: the answer is as large as the cluster.
    ///
    /// # Errors
    /// When there is no such node, it does not answer in time, or it is of a release that can't
    /// tell.
    pub async fn inspect(&self, node: Option<NodeId>) -> Result<NodeInspection, ClientError> {
        match self.ask_node(node, NodeQuestion::Inspection).await? {
            Answer::Inspection(inspection) => Ok(*inspection),
            other => unreachable!("an inspection is one, not {other:?}"),
        }
    }

    /// Asks a node how far the registered consumers of its partitions are; without a name,
    /// whichever node answers.
    ///
    /// # Errors
    /// When there is no such node, it does not answer in time, or it is of a release that can't
    /// tell.
    pub async fn consumers(
        &self,
        node: Option<NodeId>,
    ) -> Result<Vec<ConsumerStatus>, ClientError> {
        match self.ask_node(node, NodeQuestion::Consumers).await? {
            Answer::Consumers(consumers) => Ok(consumers),
            other => unreachable!("consumers are told, not {other:?}"),
        }
    }

    /// Which locks refused most transactions, in the partitions that a node serves, the hottest ones first;
    /// without a name, whichever answers. They are counted since a partition has its server.
    ///
    /// # Errors
    /// When there is no such node, it does not answer in time, or it is of a release that can't
    /// tell.
    pub async fn hot_locks(
        &self,
        node: Option<NodeId>,
    ) -> Result<Vec<(PartitionId, HotLock)>, ClientError> {
        match self.ask_node(node, NodeQuestion::HotLocks).await? {
            Answer::HotLocks(locks) => Ok(locks),
            other => unreachable!("hot locks are told, not {other:?}"),
        }
    }

    /// What the partitions of a node did in the last hour. Only a client of all logs is told its steps.
    ///
    /// # Errors
    /// When there is no such node, it does not answer in time, or it is of a release that can't
    /// tell.
    pub async fn trend(&self, node: NodeId) -> Result<NodeTrend, ClientError> {
        match self.ask_node(Some(node), NodeQuestion::Trend).await? {
            Answer::Trend(trend) => Ok(trend),
            other => unreachable!("a trend is told, not {other:?}"),
        }
    }

    async fn ask_node(
        &self,
        node: Option<NodeId>,
        question: NodeQuestion,
    ) -> Result<Answer, Unanswered> {
        ask(&self.calls, Question::AskNode { node, question }).await
    }

    /// Makes an operator's request: for other replicas, trimming, a recovery, a node to be drained,
    /// more partitions. The answer says that the request is recorded; [`Self::status`] and
    /// [`Self::inspect`] show how far it is.
    ///
    /// # Errors
    /// When the cluster refuses, or does not answer in time, or the node that is asked is of a
    /// release that can't do it.
    pub async fn operate(&self, request: OperatorRequest) -> Result<(), OperateError> {
        ask(&self.calls, Question::Operate(request)).await?;
        Ok(())
    }

    /// Mounts these partitions from now on. What is under way in others ends: in doubt where it
    /// was sent, failed where not. Once this returns, calls for the new partitions are accepted; they wait for
    /// their mount.
    ///
    /// # Errors
    /// When the cluster has no such partition or is not formed in time, and nothing changes; when the client was
    /// closed.
    pub async fn set_partitions(&self, partitions: Partitions) -> Result<(), ClientError> {
        // A client that mounted nothing may have connected before the cluster had partitions.
        if self.partitions() == 0 && partitions != Partitions::none() {
            ask(&self.calls, Question::Describe { formed: true }).await?;
        }
        ask(&self.calls, Question::Choose(partitions)).await?;
        Ok(())
    }

    /// Waits until the client has ended, and says why. The future does not keep the client open.
    pub fn closed(&self) -> impl Future<Output = ClientEnd> + Send + 'static {
        let mut end = self.shared.end.subscribe();
        async move {
            let end = end.wait_for(Option::is_some).await.ok().and_then(|end| *end);
            end.unwrap_or(ClientEnd::Abandoned)
        }
    }

    /// Closes the client, for all of its clones. Every pending call ends: in doubt where it was
    /// sent and not decided, failed where it was not sent. [`Self::flush`] first to have all
    /// decided.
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
}
