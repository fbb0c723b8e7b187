//! A blocking client for programs that use threads instead of async code. Its methods have the same names as the async
//! ones.
//!
//! Each [`Client`] owns one thread, on which a tokio runtime runs the [async client](crate::Client) and the
//! application's callbacks. Do not call it from async code: tokio panics if a task blocks on a runtime.
//!
//! ```no_run
//! use waltz_client::blocking::Client;
//! use waltz_client::{AppendRequest, ClientConfig, Mark, NoDatabase, PartitionId};
//!
//! # fn main() -> Result<(), Box<dyn std::error::Error>> {
//! let client = Client::connect(ClientConfig::new(["127.0.0.1:7400"]), NoDatabase::newest())?;
//! let id = client.append(PartitionId(0), AppendRequest::new("data")).wait()?;
//! for transaction in client.feed(PartitionId(0), Mark::NONE) {
//!     if transaction?.id() == id {
//!         break;
//!     }
//! }
//! client.close();
//! # Ok(())
//! # }
//! ```

use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use thiserror::Error;
use tokio::runtime::{Builder, Runtime};
use waltz_core_client::{ClientConfig, InDoubt, Partitions, Resolution, Start};
use waltz_protocol::id::{ClientId, Mark, PartitionId, TransactionId};
use waltz_protocol::wire::ClusterView;

use crate::connection::applied::WaitError;
use crate::connection::health::Health;
use crate::reading::feed::FeedOptions;
use crate::values::callbacks::ClientCallbacks;
use crate::values::context::{
    AppendRequest, SubmitOptions, TransactionBuilder, TransactionContext,
};
use crate::values::error::{self, CallbackError, ClientError, FeedError, FetchError};
use crate::values::marks::Marks;
use crate::values::transaction::Transaction;
use crate::writing::closure::{self, Decision};
use crate::writing::submission;

/// A blocking client of a Waltz cluster. Clones share one client. Its thread stops once all clones, and all feeds and
/// pending calls created from them, are dropped.
#[derive(Debug, Clone)]
pub struct Client {
    client: crate::Client,
    runtime: Arc<Runtime>,
}

/// Why [`Client::connect`] failed.
#[derive(Debug, Error)]
pub enum ConnectError {
    /// The client's thread could not be started.
    #[error("no thread could be started for the client: {0}")]
    Thread(#[from] io::Error),
    /// No cluster was reached.
    #[error(transparent)]
    Connect(#[from] error::ConnectError),
}

/// A call in flight. Dropping it cancels the call, but a transaction that was already sent may still commit.
#[derive(Debug)]
#[must_use = "dropping it cancels the call; wait for it, or detach it"]
pub struct Pending<F> {
    handle: F,
    runtime: Arc<Runtime>,
}

/// A submitted context.
pub type Submission = Pending<submission::Submission>;
/// A submitted closure.
pub type Deciding<T> = Pending<closure::Deciding<T>>;
/// An append.
pub type Append = Pending<submission::Append>;

impl<F: Future> Pending<F> {
    /// Blocks until the call completes, and returns its outcome.
    pub fn wait(self) -> F::Output {
        self.runtime.block_on(self.handle)
    }
}

impl Submission {
    /// Lets the context continue in the background. Its callbacks report the outcome.
    pub fn detach(self) {
        self.handle.detach();
    }
}

impl<T> Deciding<T> {
    /// Lets the closure continue in the background. Its value is discarded.
    pub fn detach(self) {
        self.handle.detach();
    }
}

impl Append {
    /// Lets the append continue in the background. If it commits, it appears in the feed.
    pub fn detach(self) {
        self.handle.detach();
    }
}

impl Client {
    /// Connects to a cluster and starts mounting the configured partitions.
    ///
    /// # Errors
    /// When the thread can't be started, no cluster is reached in time, or the cluster refuses this client.
    pub fn connect(
        config: ClientConfig,
        callbacks: impl ClientCallbacks,
    ) -> Result<Self, ConnectError> {
        let runtime = Builder::new_multi_thread()
            .worker_threads(1)
            .thread_name("waltz-client")
            .enable_all()
            .build()?;
        let client = runtime.block_on(crate::Client::connect(config, callbacks))?;
        Ok(Self::on(runtime, client))
    }

    /// Wraps an async client, and takes ownership of the runtime on which it was connected.
    pub fn on(runtime: Runtime, client: crate::Client) -> Self {
        Self { client, runtime: Arc::new(runtime) }
    }

    /// Returns the id that identifies this client in ReqIds. It is chosen at random whenever a client is created.
    pub fn id(&self) -> ClientId {
        self.client.id()
    }

    /// Like [`crate::Client::submit`].
    pub fn submit<C: TransactionContext>(&self, context: C) -> Submission {
        self.pending(self.client.submit(context))
    }

    /// Like [`crate::Client::submit_with`].
    pub fn submit_with<C: TransactionContext>(
        &self,
        context: C,
        options: SubmitOptions,
    ) -> Submission {
        self.pending(self.client.submit_with(context, options))
    }

    /// Like [`crate::Client::submit_when_ready`]. Blocks until the call is admitted, not until it completes.
    pub fn submit_when_ready<C: TransactionContext>(
        &self,
        context: C,
        options: SubmitOptions,
    ) -> Submission {
        self.pending(self.wait(self.client.submit_when_ready(context, options)))
    }

    /// Like [`crate::Client::submit_fn`]. The closure is still async, as it runs on the client's thread: blocking
    /// in it stalls the whole client.
    pub fn submit_fn<T, F, Fut>(&self, partition: PartitionId, decide: F) -> Deciding<T>
    where
        F: FnMut(TransactionBuilder) -> Fut + Send + 'static,
        Fut: Future<Output = Result<Decision<T>, CallbackError>> + Send,
        T: Send + 'static,
    {
        self.submit_fn_with(partition, SubmitOptions::default(), decide)
    }

    /// Like [`crate::Client::submit_fn_with`].
    pub fn submit_fn_with<T, F, Fut>(
        &self,
        partition: PartitionId,
        options: SubmitOptions,
        decide: F,
    ) -> Deciding<T>
    where
        F: FnMut(TransactionBuilder) -> Fut + Send + 'static,
        Fut: Future<Output = Result<Decision<T>, CallbackError>> + Send,
        T: Send + 'static,
    {
        self.pending(self.client.submit_fn_with(partition, options, decide))
    }

    /// Like [`crate::Client::append`].
    pub fn append(&self, partition: PartitionId, request: AppendRequest) -> Append {
        self.pending(self.client.append(partition, request))
    }

    /// Like [`crate::Client::append_when_ready`]. Blocks until the call is admitted, not until it completes.
    pub fn append_when_ready(&self, partition: PartitionId, request: AppendRequest) -> Append {
        self.pending(self.wait(self.client.append_when_ready(partition, request)))
    }

    /// Like [`crate::Client::feed`].
    pub fn feed(&self, partition: PartitionId, after: impl Into<Start>) -> Feed {
        self.feed_with(partition, after, FeedOptions::new())
    }

    /// Like [`crate::Client::feed_with`].
    pub fn feed_with(
        &self,
        partition: PartitionId,
        after: impl Into<Start>,
        options: FeedOptions,
    ) -> Feed {
        let feed = self.client.feed_with(partition, after, options);
        Feed { feed, runtime: self.runtime.clone() }
    }

    /// Like [`crate::Client::feed_all`].
    pub fn feed_all(&self, marks: Marks, options: FeedOptions) -> FeedAll {
        let feed = self.client.feed_all(marks, options);
        FeedAll { feed, runtime: self.runtime.clone() }
    }

    /// Finds out whether an attempt in doubt was committed, like [`crate::Client::outcome_of`].
    ///
    /// # Errors
    /// When the outcome can't be determined in time, or the log was trimmed.
    pub fn outcome_of(&self, in_doubt: &InDoubt) -> Result<Resolution, ClientError> {
        self.wait(self.client.outcome_of(in_doubt))
    }

    /// Like [`crate::Client::flush`].
    ///
    /// # Errors
    /// When a partition can't be reached in time.
    pub fn flush(&self) -> Result<(), ClientError> {
        self.wait(self.client.flush())
    }

    /// Like [`Client::high_water_mark`](crate::Client::high_water_mark): the mark up to which the application has applied a
    /// partition, and not the end of the log.
    pub fn high_water_mark(&self, partition: PartitionId) -> Option<Mark> {
        self.client.high_water_mark(partition)
    }

    /// Like [`crate::Client::is_applied`].
    pub fn is_applied(&self, partition: PartitionId, id: TransactionId) -> bool {
        self.client.is_applied(partition, id)
    }

    /// Like [`crate::Client::wait_until_applied`].
    ///
    /// # Errors
    /// When the timeout passes, the partition is not mounted, its feed has ended or the client closes.
    pub fn wait_until_applied(
        &self,
        partition: PartitionId,
        id: TransactionId,
        timeout: Duration,
    ) -> Result<(), WaitError> {
        self.wait(self.client.wait_until_applied(partition, id, timeout))
    }

    /// Like [`crate::Client::health`].
    pub fn health(&self) -> Health {
        self.client.health()
    }

    /// Like [`Client::set_service_name`](crate::Client::set_service_name).
    pub fn set_service_name(&self, name: impl Into<String>) {
        self.client.set_service_name(name);
    }

    /// Like [`Client::standstills`](crate::Client::standstills).
    pub fn standstills(&self) -> BTreeMap<PartitionId, String> {
        self.client.standstills()
    }

    /// Fetches one committed transaction with its data.
    ///
    /// # Errors
    /// When the transaction is not committed, was trimmed, or can't be fetched in time.
    pub fn fetch(
        &self,
        partition: PartitionId,
        id: TransactionId,
    ) -> Result<Transaction, FetchError> {
        self.wait(self.client.fetch(partition, id))
    }

    /// Returns a transaction's data, and fetches it first if the feed did not include it.
    ///
    /// # Errors
    /// When the data can't be fetched.
    pub fn bytes(&self, transaction: &Transaction) -> Result<Bytes, FetchError> {
        self.wait(transaction.bytes())
    }

    /// The cluster as this client knows it.
    ///
    /// # Errors
    /// When no node answers in time.
    pub fn cluster(&self) -> Result<ClusterView, ClientError> {
        self.wait(self.client.cluster())
    }

    /// Like [`crate::Client::set_partitions`].
    ///
    /// # Errors
    /// When the client was closed.
    pub fn set_partitions(&self, partitions: Partitions) -> Result<(), ClientError> {
        self.wait(self.client.set_partitions(partitions))
    }

    /// Like [`crate::Client::close`].
    pub fn close(self) {
        let Self { client, runtime } = self;
        runtime.block_on(client.close());
    }

    fn wait<T>(&self, future: impl Future<Output = T>) -> T {
        self.runtime.block_on(future)
    }

    fn pending<F>(&self, handle: F) -> Pending<F> {
        Pending { handle, runtime: self.runtime.clone() }
    }
}

/// A blocking iterator over a partition's committed transactions; see [`crate::Feed`].
#[derive(Debug)]
pub struct Feed {
    feed: crate::Feed,
    runtime: Arc<Runtime>,
}

impl Feed {
    /// Like [`crate::Feed::mark`].
    pub fn mark(&self) -> Option<Mark> {
        self.feed.mark()
    }
}

impl Iterator for Feed {
    type Item = Result<Transaction, FeedError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.runtime.block_on(self.feed.next())
    }
}

/// A blocking iterator over the committed transactions of all partitions; see [`crate::FeedAll`].
#[derive(Debug)]
pub struct FeedAll {
    feed: crate::FeedAll,
    runtime: Arc<Runtime>,
}

impl FeedAll {
    /// Like [`crate::FeedAll::marks`].
    pub fn marks(&self) -> Marks {
        self.feed.marks()
    }
}

impl Iterator for FeedAll {
    type Item = Result<Transaction, FeedError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.runtime.block_on(self.feed.next())
    }
}
