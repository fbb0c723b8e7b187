//! The service of the disaster scenario: repeatedly submits a transaction computed from everything it has applied.
//!
//! It restarts with an empty database if its log forked before its high-water mark, or was re-created. The log
//! `default` is never re-created, so an unrelated log of that name belongs to another cluster, and the service retries.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use madsim::task::JoinHandle;
use madsim::time::{sleep, timeout};
use tokio::sync::watch;
use waltz_client::errors::FeedError;
use waltz_client::{
    CallbackError, Client, ClientCallbacks, ClientConfig, CreationId, FeedStart, HistoryOptions,
    LockId, LogFork, Mark, Outcome, PartitionId, PartitionLocalLock, Query, SubmitOptions,
    Transaction, TransactionBuilder, TransactionContext,
};
use waltz_core::cluster::DEFAULT_LOG;
use waltz_core::io::Address;
use waltz_core::time::Random;
use waltz_runtime_sim::{SimHost, SimWorld};

use super::database::{Database, Decision};
use super::register::Register;
use super::{P, Pace};
use crate::cluster::Cluster;

/// How long a decision may take before it is given up.
const TIMEOUT: Duration = Duration::from_secs(5);
/// So many decisions are made by one client, on average: the next one comes with what is stored.
const DECISIONS: u64 = 12;
/// How long a connection may take before another one is tried.
const CONNECTING: Duration = Duration::from_secs(20);

/// Starts a service on a host of its own that decides in this log until all is over. It fails with what keeps
/// it from its last decision.
pub(super) fn start(
    world: &SimWorld,
    cluster: &Cluster,
    (host, log, database, pace): (String, &'static str, Database, Pace),
    (register, is_over): (Register, watch::Receiver<bool>),
) -> JoinHandle<Result<(), String>> {
    let addresses = cluster.addresses().into_iter().map(|at| at.0);
    let config = ClientConfig::new(addresses).log(log).token(log).connect_timeout(CONNECTING);
    let random = world.random();
    let origin = database.mark;
    let stored = Mutex::new(Stored { database, ..Stored::default() });
    let app = Arc::new(App { name: host.clone(), register, origin, stored });
    let host = Address(host);
    world.clocks().drift(&host, pace.drift());
    world.start(&host, move |host| async move {
        let longest_pause = pace.decisions();
        Service { host, config, random, app, longest_pause, decisions: 0 }.work(is_over).await
    })
}

#[derive(Debug, Default)]
struct Stored {
    database: Database,
    /// Why the log can't be followed any more.
    end: Option<FeedError>,
    /// What the log goes on as, if it forked.
    fork: Option<CreationId>,
}

impl Stored {
    /// What a service of this log goes on with after its end.
    fn after_end(self, log: Option<&str>, origin: Mark) -> Self {
        let database = match (self.fork, log) {
            (None, Some(DEFAULT_LOG)) => self.database,
            (log, _) => Database::empty(log, origin),
        };
        Self { database, ..Self::default() }
    }
}

/// What outlives clients.
struct App {
    name: String,
    register: Register,
    /// Where an empty database begins.
    origin: Mark,
    stored: Mutex<Stored>,
}

impl App {
    fn lock(&self) -> MutexGuard<'_, Stored> {
        self.stored.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct Callbacks(Arc<App>);

impl ClientCallbacks for Callbacks {
    async fn high_water_mark(&self, _: PartitionId) -> Result<Mark, CallbackError> {
        Ok(self.0.lock().database.mark)
    }

    async fn feed_start(&self, _: PartitionId) -> Result<FeedStart, CallbackError> {
        let stored = self.0.lock();
        Ok(FeedStart { start: stored.database.mark.into(), log: stored.database.log })
    }

    async fn follow(&self, _: PartitionId, log: CreationId) -> Result<(), CallbackError> {
        self.0.lock().database.log = Some(log);
        Ok(())
    }

    async fn apply_transaction(&self, transaction: &Transaction) -> Result<(), CallbackError> {
        let data = transaction.bytes().await?;
        let mut stored = self.0.lock();
        let log = stored.database.log;
        let before = stored.database.mark;
        let text = String::from_utf8_lossy(&data);
        let applied = match stored.database.apply(&text) {
            _ if transaction.id() != before.next() => {
                Err(format!("{before} is followed by {transaction:?}"))
            }
            applied => applied,
        };
        match (applied, log) {
            (Ok(decision), Some(log)) => self.0.register.apply(log, decision.log),
            (Ok(_), None) => {
                self.0.register.accuse(format!("{}: applies records of no log", self.0.name))
            }
            (Err(text), _) => {
                self.0.register.accuse(format!("{}: {text}", self.0.name));
                return Err(text.into());
            }
        }
        Ok(())
    }

    fn on_fork(&self, _: PartitionId, fork: &LogFork) {
        self.0.lock().fork = Some(fork.log);
    }

    fn on_feed_end(&self, _: PartitionId, error: &FeedError) {
        self.0.lock().end = Some(error.clone());
    }

    fn uncaught_exception(&self, _: &Transaction, _: &CallbackError) {}
}

/// One of a few locks, which says nothing of a record's id.
fn topic(number: u64) -> LockId {
    LockId::new("topic", number % 3)
}

/// Decides on all that is stored.
struct Context {
    app: Arc<App>,
    author: String,
    /// The newest execution's.
    decision: Arc<Mutex<Option<Decision>>>,
}

impl TransactionContext for Context {
    fn partition(&self, _: u32) -> PartitionId {
        P
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        let database = self.app.lock().database.clone();
        let decision = database.decide(self.author.clone());
        builder.computed_at(database.mark).write_lock(PartitionLocalLock::new("all", 0));
        builder.append_lock(topic(decision.past)).data_bytes(decision.to_string());
        *self.decision.lock().unwrap_or_else(PoisonError::into_inner) = Some(decision);
        Ok(true)
    }
}

struct Service {
    host: SimHost,
    config: ClientConfig,
    random: Random,
    app: Arc<App>,
    /// The longest pause between two decisions.
    longest_pause: Duration,
    decisions: u64,
}

impl Service {
    async fn work(mut self, is_over: watch::Receiver<bool>) -> Result<(), String> {
        loop {
            let callbacks = Callbacks(self.app.clone());
            let connecting =
                Client::connect_on(self.host.runtime(), self.config.clone(), callbacks);
            let client = match connecting.await {
                Ok(client) => client,
                // The log may not have been made yet, or be without a name for a moment.
                Err(_) => {
                    self.pause().await;
                    continue;
                }
            };
            loop {
                let was_over = *is_over.borrow();
                let is_committed = self.decide(&client).await;
                if was_over && is_committed {
                    client.close().await;
                    return Ok(());
                }
                if self.app.lock().end.is_some() {
                    let mut stored = self.app.lock();
                    *stored = std::mem::take(&mut *stored)
                        .after_end(self.config.log.as_deref(), self.app.origin);
                    break;
                }
                if self.random.bits().is_multiple_of(DECISIONS) {
                    drop(timeout(TIMEOUT, self.compare_histories(&client)).await);
                    break;
                }
                self.pause().await;
            }
            client.close().await;
        }
    }

    async fn pause(&mut self) {
        let pause = self.random.between(Duration::ZERO, self.longest_pause);
        sleep(pause).await;
    }

    /// Reads the newest records of a topic, and all records between them. Whatever became of the log, its replicas
    /// and their indexes, the two agree. Trims and outages leave nothing to compare.
    async fn compare_histories(&mut self, client: &Client) -> Result<(), FeedError> {
        let of_topic = Query::new().lock(topic(self.random.bits()));
        let newest = HistoryOptions::new().newest_first().limit(1 + self.random.bits() % 16);
        let some = client.history_with(P, &of_topic, newest).await?;
        let between = HistoryOptions::new().after(some.after).upto(some.mark).log(some.log);
        let all = client.history_with(P, &Query::new(), between).await?.transactions;
        let expected =
            all.iter().rev().filter(|one| one.matches(&of_topic)).map(Transaction::req_id);
        let is_dense = all.iter().map(|one| one.id().0).eq(some.after.count()..some.mark.count());
        if !is_dense || !expected.eq(some.transactions.iter().map(Transaction::req_id)) {
            let name = &self.app.name;
            self.app
                .register
                .accuse(format!("{name}: the history {some:?} is not that of {all:?}"));
        }
        Ok(())
    }

    /// Makes a decision. Whether it is committed, as far as is known.
    async fn decide(&mut self, client: &Client) -> bool {
        self.decisions += 1;
        let decision = Arc::default();
        let context = Context {
            app: self.app.clone(),
            author: format!("{}.{}", self.app.name, self.decisions),
            decision: Arc::clone(&decision),
        };
        let options = SubmitOptions::default().timeout(TIMEOUT);
        // A client may keep what is in doubt for longer.
        let Ok(outcome) = timeout(2 * TIMEOUT, client.submit_with(context, options)).await else {
            return false;
        };
        let Outcome::Committed(id) = outcome else { return false };
        let decision = decision.lock().unwrap_or_else(PoisonError::into_inner).take();
        self.app.register.acknowledge(id, decision.expect("it was executed"));
        true
    }
}
