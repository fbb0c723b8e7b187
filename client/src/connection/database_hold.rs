//! The consumer by which a serving database holds back retention, so that a paused service can always continue.
//!
//! The database integration chooses the consumer's name, which differs for a clone of the database. The name changes
//! under a running client if the database moves to another server. That client then removes the former consumer.
//!
//! The same task asks where the log ends after the database's server has changed, which decides about after-commit hooks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::{Notify, OnceCell};
use waltz_protocol::id::{CreationId, Mark, PartitionId};
use waltz_protocol::wire::OperatorRequest;
use waltz_runtime::Clock;

use crate::connection::client::Client;
use crate::connection::dynamic::{AnyCallbacks, Done};
use crate::connection::shared::Shared;
use crate::values::error::OperateError;
use crate::values::planted::ClientBug;

/// Each move of a consumer is a write to the cluster metadata.
const PERIOD: Duration = Duration::from_secs(30);
/// The pause after a request that the cluster has not answered.
const RETRY_PAUSE: Duration = Duration::from_secs(1);

/// What the appliers tell the task that moves the consumer.
#[derive(Debug, Default)]
pub(crate) struct DatabaseHold {
    /// A rebuild has a consumer of its own, and runs no hooks.
    is_rebuild: AtomicBool,
    /// The consumer's name when the first feed started, if the database has one.
    first_name: OnceCell<Option<String>>,
    /// Where each feed has started, until the consumer has been set there.
    starts: Mutex<BTreeMap<PartitionId, (Mark, Option<CreationId>)>>,
    has_work: Notify,
}

impl DatabaseHold {
    pub(crate) fn declare_rebuild(&self) {
        self.is_rebuild.store(true, Ordering::Release);
    }

    fn is_rebuild(&self) -> bool {
        self.is_rebuild.load(Ordering::Acquire)
    }

    /// Has the consumer set to the database's mark, also backwards, because the database may have been restored.
    pub(crate) async fn on_feed_start(
        &self,
        callbacks: &dyn AnyCallbacks,
        partition: PartitionId,
        start: (Mark, Option<CreationId>),
    ) -> Done {
        if !self.is_rebuild()
            && self.first_name.get_or_try_init(|| callbacks.identify_database()).await?.is_some()
        {
            self.starts().insert(partition, start);
            self.has_work.notify_one();
        }
        Ok(())
    }

    fn starts(&self) -> MutexGuard<'_, BTreeMap<PartitionId, (Mark, Option<CreationId>)>> {
        self.starts.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Tells a database integration which transactions of a partition may have been applied before.
pub(crate) fn report_backlog(
    shared: &Shared,
    callbacks: &dyn AnyCallbacks,
    partition: PartitionId,
) {
    if shared.events.get().is_some()
        && let Ok(Some(progress)) = shared.inspect(|machine| machine.progress(partition))
    {
        let end = progress.backlog_end.filter(|_| !shared.database_hold.is_rebuild());
        callbacks.on_backlog(partition, end);
    }
}

/// Wakes the task if a batch or a trial has found the database on another server.
pub(crate) fn check_server(shared: &Shared, callbacks: &dyn AnyCallbacks, partition: PartitionId) {
    if callbacks.new_server(partition).is_some() {
        shared.database_hold.has_work.notify_one();
    }
}

/// Handles the partitions whose database has a new server, which may lack what another instance had applied.
async fn follow_new_server(client: &Client, callbacks: &dyn AnyCallbacks) {
    for partition in client.mounted() {
        let Some((server, mark)) =
            callbacks.new_server(partition).zip(client.high_water_mark(partition))
        else {
            continue;
        };
        client.shared.database_hold.starts().entry(partition).or_insert((mark, None));
        // After a failure, the next batch or period asks again.
        if let Ok(end) = client.end_of(partition).await {
            callbacks.on_log_end(partition, server, end);
        }
    }
}

/// The task that registers and advances the consumer.
#[derive(Default)]
struct Mover {
    /// `None` if the client may not register consumers.
    name: Option<String>,
    /// Where this client has last set the consumer.
    held: BTreeMap<PartitionId, Mark>,
    /// The consumers that this database had before it moved.
    former: BTreeSet<(PartitionId, String)>,
    has_warned: bool,
}

/// Returns when all handles of the client are gone.
pub(crate) async fn run(
    shared: Arc<Shared>,
    callbacks: Weak<dyn AnyCallbacks>,
    handle: impl Fn() -> Option<Client>,
    clock: Clock,
) -> Option<()> {
    let hold = &shared.database_hold;
    hold.has_work.notified().await;
    let mut mover = Mover { name: hold.first_name.get()?.clone(), ..Mover::default() };
    let mut due = clock.now() + PERIOD;
    loop {
        if clock.now() >= due {
            due = clock.now() + PERIOD;
            mover.identify(&*callbacks.upgrade()?).await;
        }
        follow_new_server(&handle()?, &*callbacks.upgrade()?).await;
        let mut pause = due.since(clock.now());
        match mover.move_all(&handle()?).await {
            Ok(()) => {}
            Err(OperateError::Closed) => return None,
            // A client that has been allowed before may only be waiting for a new token.
            Err(OperateError::Denied(_)) if mover.held.is_empty() => mover.name = None,
            Err(OperateError::TimedOut(_)) => pause = pause.min(RETRY_PAUSE),
            Err(error) if !std::mem::replace(&mut mover.has_warned, true) => {
                let consumer = mover.name.as_deref();
                tracing::warn!(consumer, %error, "the database's consumer can't be moved; this is tried again");
            }
            Err(_) => {}
        }
        clock.timeout(pause, hold.has_work.notified()).await;
    }
}

impl Mover {
    /// Asks the database for its consumer's name again. While it does not answer, it applies nothing either.
    async fn identify(&mut self, callbacks: &dyn AnyCallbacks) {
        let Ok(Some(name)) = callbacks.identify_database().await else { return };
        if let Some(former) = self.name.take_if(|former| *former != name) {
            self.name = Some(name.clone());
            let held = std::mem::take(&mut self.held).into_keys();
            self.former.extend(held.map(|partition| (partition, former.clone())));
            self.former.retain(|(_, former)| *former != name);
        }
    }

    /// One partition's error does not hold up the others.
    async fn move_all(&mut self, client: &Client) -> Result<(), OperateError> {
        let mut partitions = BTreeSet::from_iter(client.mounted());
        partitions.extend(client.shared.database_hold.starts().keys());
        let mut result = Ok(());
        for partition in partitions {
            result = result.and(self.move_in(client, partition).await);
        }
        result
    }

    async fn move_in(
        &mut self,
        client: &Client,
        partition: PartitionId,
    ) -> Result<(), OperateError> {
        let Some(name) = self.name.clone() else { return Ok(()) };
        let hold = &client.shared.database_hold;
        let start = hold.starts().get(&partition).copied();
        let (mark, log) = match (start, client.high_water_mark(partition)) {
            (Some(start), _) => start,
            (None, Some(mark)) if self.held.get(&partition) != Some(&mark) => (mark, None),
            _ => return Ok(()),
        };
        if start.is_some() && !client.planted.has(ClientBug::DatabaseHoldNeverGoesBack) {
            client.set_consumer(partition, &name, mark, log).await?;
        } else {
            client.advance(partition, name, mark, log).await?;
        }
        hold.starts().retain(|other, newest| *other != partition || Some(*newest) != start);
        self.held.insert(partition, mark);
        for (_, consumer) in Vec::from_iter(self.former.extract_if(.., |it| it.0 == partition)) {
            // Another instance may have removed it. Otherwise it is reported like any abandoned consumer.
            let _ =
                client.send_request(OperatorRequest::RemoveConsumer { partition, consumer }).await;
        }
        Ok(())
    }
}
