//! A pool of cluster clients for the HTTP interface, one per token and log. Each client presents the caller's token, so
//! the nodes enforce access control. Requests with the same token and log share connections and batches.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::http::StatusCode;
use tokio::sync::{OnceCell, watch};
use tokio::time::{Instant, sleep, timeout};
use waltz_admin::values::log_mark::{AmbiguousMark, LogMark, had_others};
use waltz_client::errors::{FeedError, FetchError};
use waltz_client::tools::survey::describe;
use waltz_client::{
    CallbackError, Client, ClientCallbacks, ClientConfig, CreationId, FeedOptions, FeedStart, Mark,
    NoDatabase, PartitionId, Partitions, Start, Transaction,
};
use waltz_core::cluster::{ALL_LOGS, DEFAULT_LOG};
use waltz_core::text::secret::Secret;
use waltz_runtime_tokio::TokioRuntime;

use super::cursors::Cursors;
use super::ends::SharedEnds;
use super::overview::Newest;
use super::refusal::Refusal;
use super::writer_check::WriterCheck;

/// How long a client stays whose token nobody uses.
const IDLE: Duration = Duration::from_secs(600);
/// How often requests look for clients that are lost or idle.
const SWEEP_EVERY: Duration = Duration::from_secs(1);
/// How long to wait for a partition that nobody serves at the moment.
const TIMEOUT: Duration = Duration::from_secs(10);
/// How often to look whether somebody does.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// All clients.
#[derive(Debug)]
pub(super) struct Callers {
    config: ClientConfig,
    slots: Mutex<Slots>,
}

#[derive(Debug)]
struct Slots {
    all: HashMap<Who, CallerSlot>,
    swept: Instant,
}

/// A token, if one was presented, and the log that its bearer asks about.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
struct Who {
    token: Option<Secret>,
    log: String,
}

#[derive(Debug)]
struct CallerSlot {
    used: Instant,
    /// Empty while the client connects.
    caller: Arc<OnceCell<Arc<Caller>>>,
}

impl Callers {
    pub(super) fn new(config: ClientConfig) -> Self {
        Self { config, slots: Mutex::new(Slots { all: HashMap::new(), swept: Instant::now() }) }
    }

    /// The client of a log that presents this token, or none.
    ///
    /// # Errors
    /// When the cluster gives it no role, has no such log, or is not reached.
    pub(super) async fn of(
        &self,
        token: Option<Secret>,
        log: &str,
    ) -> Result<Arc<Caller>, Refusal> {
        let who = Who { token, log: log.to_owned() };
        match self.connected(&who) {
            Some(caller) => Ok(caller),
            // Without the box, the future of every request would have room for a connection attempt.
            None => Box::pin(self.connect(who)).await,
        }
    }

    /// Returns a usable client without looking at the others, unless a sweep is due.
    fn connected(&self, who: &Who) -> Option<Arc<Caller>> {
        let now = Instant::now();
        let Slots { all, swept } = &mut *lock(&self.slots);
        let slot = all.get_mut(who).filter(|_| now - *swept < SWEEP_EVERY)?;
        slot.used = now;
        slot.caller.get().filter(|caller| !caller.is_lost()).cloned()
    }

    async fn connect(&self, who: Who) -> Result<Arc<Caller>, Refusal> {
        let caller = self.slot(&who);
        match caller.get_or_try_init(|| Caller::connect(self.config(&who), &who.log)).await {
            Ok(caller) => Ok(caller.clone()),
            Err(refusal) => {
                // Guesses take no memory.
                lock(&self.slots).all.retain(|_, slot| !Arc::ptr_eq(&slot.caller, &caller));
                Err(self.real_cause(&who, refusal).await)
            }
        }
    }

    fn config(&self, who: &Who) -> ClientConfig {
        let config = match &who.token {
            Some(token) => self.config.clone().token(token.expose()),
            None => self.config.clone(),
        };
        match who.log.as_str() {
            DEFAULT_LOG => config,
            ALL_LOGS => config.log(ALL_LOGS),
            log => config.log_while_named(log),
        }
    }

    /// Checks a node's word that there is no such log against the list of logs: a log that some node has not heard of
    /// yet is 503. The list may be out of date, so it never turns a temporary failure into 404.
    async fn real_cause(&self, who: &Who, refusal: Refusal) -> Refusal {
        let is_missing = refusal.status == StatusCode::NOT_FOUND;
        if [DEFAULT_LOG, ALL_LOGS].contains(&who.log.as_str()) || !is_missing {
            return refusal;
        }
        match self.is_listed(who).await {
            Some(true) => Refusal::later(format_args!(
                "the log {:?} is new, and a node does not know it yet; send the request again",
                who.log
            )),
            Some(false) | None => Refusal::new(
                StatusCode::NOT_FOUND,
                format_args!("the cluster has no log {:?}; /v1/logs lists all logs", who.log),
            ),
        }
    }

    /// Whether the cluster has the log. `None` if the token may not list logs, or no node answers.
    async fn is_listed(&self, who: &Who) -> Option<bool> {
        let asking = self.config(&Who { log: DEFAULT_LOG.to_owned(), ..who.clone() });
        let client = Client::connect(asking, NoDatabase::newest()).await.ok()?;
        let logs = client.logs().await;
        client.close().await;
        Some(logs.ok()?.iter().any(|(_, log)| log.name == who.log))
    }

    /// Has the next request with this token about this log connect anew: the cluster may not talk to its client
    /// any more, as when the token was taken back. Returns whether that client has lost its role or its log.
    pub(super) fn forget(&self, token: Option<Secret>, log: String) -> bool {
        let slot = lock(&self.slots).all.remove(&Who { token, log });
        slot.is_some_and(|slot| slot.caller.get().is_some_and(|caller| caller.client.is_spent()))
    }

    /// Drops the clients that are lost or idle, and returns the slot of this one.
    fn slot(&self, who: &Who) -> Arc<OnceCell<Arc<Caller>>> {
        let now = Instant::now();
        let Slots { all, swept } = &mut *lock(&self.slots);
        *swept = now;
        all.retain(|_, slot| {
            let is_lost = slot.caller.get().is_some_and(|caller| caller.is_lost());
            // A slot stays empty when its request was cancelled while the client connected.
            let is_stale = now - slot.used > IDLE || !slot.caller.initialized();
            let is_unused = is_stale && Arc::strong_count(&slot.caller) == 1;
            !is_lost && !is_unused
        });
        let slot = all
            .entry(who.clone())
            .or_insert_with(|| CallerSlot { used: now, caller: Arc::default() });
        slot.used = now;
        slot.caller.clone()
    }
}

/// The client of one token and log, and the partitions that it follows.
#[derive(Debug)]
pub(super) struct Caller {
    pub(super) client: Client,
    /// What was told of the whole cluster last.
    pub(super) overview: Newest,
    /// A timeline scans the log, so each caller builds one at a time.
    pub(super) timeline_turn: tokio::sync::Mutex<()>,
    /// The configuration of `client`, with the caller's token.
    pub(super) config: ClientConfig,
    writer_check: WriterCheck,
    /// The log's name.
    pub(super) name: String,
    /// Whether other logs had it before. It stays so while this client has its log.
    pub(super) had_others: bool,
    /// The largest record that this node takes, in bytes.
    pub(super) record_limit: u32,
    pub(super) cursors: Arc<Cursors>,
    logs: Arc<Logs>,
    ends: SharedEnds,
    choosing: tokio::sync::Mutex<()>,
}

impl Caller {
    async fn connect(config: ClientConfig, name: &str) -> Result<Arc<Self>, Refusal> {
        let logs = Arc::<Logs>::default();
        let record_limit = config.limits.record;
        // What this very node sends then needs no socket.
        let runtime = TokioRuntime::current().in_process();
        let client = Client::connect_on(runtime, config.clone(), Following(logs.clone())).await?;
        // A node that has just started does not know yet which partitions there are.
        let known = describe(&client).await?;
        if known.partitions.is_empty() {
            return Err(Refusal::later(
                "the cluster has no partitions yet; it is waiting for its storage nodes",
            ));
        }
        let had_others = had_others(&client, name).await?;
        Ok(Arc::new(Self {
            client,
            overview: Newest::default(),
            timeline_turn: tokio::sync::Mutex::default(),
            config,
            writer_check: WriterCheck::default(),
            name: name.to_owned(),
            had_others,
            record_limit,
            cursors: Arc::default(),
            logs,
            ends: SharedEnds::default(),
            choosing: Default::default(),
        }))
    }

    /// Whether a new client is to take its place: it has lost its log or its role, or a partition's log is
    /// not the one any more that it followed.
    fn is_lost(&self) -> bool {
        self.client.is_spent() || self.logs.is_lost()
    }

    /// Checks that the caller's token has the role `writer` in its log right now.
    ///
    /// # Errors
    /// When it has not, or no node answers.
    pub(super) async fn require_writer(&self) -> Result<(), Refusal> {
        self.writer_check.run(&self.client).await
    }

    /// Like [`Self::require_writer`], but trusts an earlier success. It is for requests whose appends this client sends.
    ///
    /// # Errors
    /// When the token lacks the role, or no node answers.
    pub(super) async fn require_writer_once(&self) -> Result<(), Refusal> {
        if self.writer_check.has_passed() { Ok(()) } else { self.require_writer().await }
    }

    /// Makes sure that a mark can't be one of a log that had the name before.
    ///
    /// # Errors
    /// When it can.
    pub(super) fn certain(&self, given: LogMark) -> Result<LogMark, AmbiguousMark> {
        given.certain(&self.name, self.had_others)
    }

    /// The id of a partition's log.
    ///
    /// # Errors
    /// When there is no such partition, or nobody serves it for too long.
    pub(super) async fn log_of(&self, partition: PartitionId) -> Result<CreationId, FeedError> {
        if let Some((log, _)) = self.logs.chosen(partition) {
            return Ok(log);
        }
        let options = FeedOptions::new().headers_only().until_now();
        let mut feed = self.client.feed_with(partition, Start::Newest, options);
        while let Some(batch) = feed.next_batch().await {
            batch?;
        }
        feed.log().ok_or_else(|| {
            FeedError::Failed(format!(
                "partition {partition} has not reported its log's id; try again"
            ))
        })
    }

    /// Follows a partition from now on, which appending takes: its log, and how far that is known to go.
    ///
    /// # Errors
    /// When there is no such partition, or nobody serves it for too long.
    pub(super) async fn follow(&self, partition: PartitionId) -> Result<Followed, Refusal> {
        match self.logs.chosen(partition) {
            Some(followed) => Ok(followed),
            None => Box::pin(self.begin_to_follow(partition)).await,
        }
    }

    async fn begin_to_follow(&self, partition: PartitionId) -> Result<Followed, Refusal> {
        let log = self.log_of(partition).await?;
        let end = self.end_of(partition).await?;
        // Each choice has all earlier ones in it. The client only takes note of it meanwhile.
        let _turn = self.choosing.lock().await;
        let (followed, all) = self.logs.add(partition, log, end);
        if let Err(error) = self.client.set_partitions(all).await {
            self.logs.remove(partition);
            return Err(error.into());
        }
        self.logs.choose(partition);
        Ok(followed)
    }

    /// The last committed transaction of a partition; waits while nobody serves it.
    ///
    /// # Errors
    /// When there is no such partition, or that takes too long.
    pub(super) async fn end_of(&self, partition: PartitionId) -> Result<Mark, FetchError> {
        self.end_within(partition, TIMEOUT).await
    }

    /// Like [`Self::end_of`], but waits for `wait` if that is longer than usual.
    pub(super) async fn end_within(
        &self,
        partition: PartitionId,
        wait: Duration,
    ) -> Result<Mark, FetchError> {
        let until = Instant::now() + wait.max(TIMEOUT);
        loop {
            let left = until.saturating_duration_since(Instant::now());
            match timeout(left, self.ends.read(&self.client, partition)).await {
                Ok(Err(FetchError::Failed(_) | FetchError::TimedOut(_))) if !left.is_zero() => {
                    sleep(LOOK_EVERY.min(left)).await;
                }
                Ok(told) => return told,
                Err(_) => {
                    let reason = format!("no node serves partition {}", partition.0);
                    return Err(FetchError::TimedOut(reason));
                }
            }
        }
    }
}

/// A log's id, and how far it is known to go.
pub(super) type Followed = (CreationId, watch::Receiver<Mark>);

/// The logs that a client follows.
#[derive(Debug, Default)]
struct Logs {
    heads: Mutex<BTreeMap<PartitionId, Head>>,
    /// One of them is not the log any more that was followed. A new client is to begin anew.
    is_lost: AtomicBool,
}

#[derive(Debug)]
struct Head {
    /// The log's id. No other one is followed.
    log: CreationId,
    /// How far the log is known to go.
    mark: watch::Sender<Mark>,
    /// Whether the client knows that it is to follow.
    is_chosen: bool,
}

impl Head {
    fn followed(&self) -> Followed {
        (self.log, self.mark.subscribe())
    }
}

impl Logs {
    fn chosen(&self, partition: PartitionId) -> Option<Followed> {
        let heads = lock(&self.heads);
        heads.get(&partition).filter(|head| head.is_chosen).map(Head::followed)
    }

    /// Adds a log that goes at least so far; all of them are to be chosen now.
    fn add(&self, partition: PartitionId, log: CreationId, end: Mark) -> (Followed, Partitions) {
        let mut heads = lock(&self.heads);
        let new = || Head { log, mark: watch::Sender::new(end), is_chosen: false };
        let followed = heads.entry(partition).or_insert_with(new).followed();
        (followed, heads.keys().copied().collect())
    }

    fn choose(&self, partition: PartitionId) {
        if let Some(head) = lock(&self.heads).get_mut(&partition) {
            head.is_chosen = true;
        }
    }

    fn remove(&self, partition: PartitionId) {
        lock(&self.heads).remove(&partition);
    }

    fn is_lost(&self) -> bool {
        self.is_lost.load(Ordering::Relaxed)
    }
}

/// Has the client follow logs without applying anything.
struct Following(Arc<Logs>);

impl ClientCallbacks for Following {
    async fn high_water_mark(&self, partition: PartitionId) -> Result<Mark, CallbackError> {
        let heads = lock(&self.0.heads);
        let head = heads.get(&partition).ok_or("this partition was not chosen")?;
        Ok(*head.mark.borrow())
    }

    async fn feed_start(&self, partition: PartitionId) -> Result<FeedStart, CallbackError> {
        let heads = lock(&self.0.heads);
        let head = heads.get(&partition).ok_or("this partition was not chosen")?;
        Ok(FeedStart { start: Start::After(*head.mark.borrow()), log: Some(head.log) })
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        self.apply_batch(std::slice::from_ref(transaction)).await.1
    }

    async fn apply_batch(&self, batch: &[Transaction]) -> (usize, Result<(), CallbackError>) {
        if let Some(last) = batch.last()
            && let Some(head) = lock(&self.0.heads).get(&last.partition())
        {
            head.mark.send_replace(last.id().mark());
        }
        (batch.len(), Ok(()))
    }

    fn on_feed_end(&self, _: PartitionId, _: &FeedError) {
        self.0.is_lost.store(true, Ordering::Relaxed);
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
