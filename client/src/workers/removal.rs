//! Removes a worker's retention holds, unless a roll call shows that one of its processes is alive.
//!
//! The roster can't show that: a killed process stays in it until another one evicts it, and a process that wants no
//! jobs leaves it. The roll call needs none of the worker's state, so a worker whose state is damaged can be removed.

use std::time::Duration;

use futures_util::future::try_join_all;
use waltz_core_client::Partitions;
use waltz_protocol::id::PartitionId;
use waltz_workers::queue::claims::Note;
use waltz_workers::queue::format::{self, BACKLOG_CONSUMER, PROGRESS, Progress, Step};

use super::admin::unknown;
use super::companion::Companion;
use super::convert::append_request;
use super::store::Store;
use super::{WorkerError, WorkerOptions};
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::envelope::STATE_CONSUMER;
use crate::values::transaction::Transaction;

/// How long processes have to answer. With the default lease, members are evicted after half of this time.
const ANSWER_TIME: Duration = Duration::from_secs(3);

impl Client {
    /// The part of [`Self::remove_worker`] that workers and schedules have in common.
    pub(crate) async fn remove_worker_holds(&self, worker: &str) -> Result<(), WorkerError> {
        let mut holds = Vec::new();
        for prefix in [STATE_CONSUMER, BACKLOG_CONSUMER] {
            let consumer = format!("{prefix}{worker}");
            let marks = self.consumer_marks(&consumer).await?;
            holds.extend(marks.partitions().map(|partition| (partition, consumer.clone())));
        }
        if holds.is_empty() {
            return Err(unknown(worker));
        }
        let companion = Companion::unmounted(self);
        let options = WorkerOptions::new(worker);
        companion.0.set_partitions(Partitions::All).await?;
        let mut calls = Vec::new();
        for number in 0..self.partitions() {
            calls.push(expect_stopped(Store::new(&companion.0, &options, PartitionId(number))));
        }
        try_join_all(calls).await?;
        for (partition, consumer) in holds {
            self.remove_consumer(partition, consumer).await?;
        }
        Ok(())
    }
}

/// Fails if a process answers a roll call in the store's partition.
pub(super) async fn expect_stopped(store: Store<'_>) -> Result<(), WorkerError> {
    let client = store.client;
    let partition = store.partition;
    let name = &store.name.text;
    let query = store.name.query().event(PROGRESS);
    let any = HistoryOptions::new().without_archive().limit(1);
    // No process has opened the worker here. After a roll call, it would look like one that has lost its checkpoint.
    if client.retained_history(partition, &query, any).await?.transactions.is_empty() {
        return Ok(());
    }
    let request = append_request(store.name.progress(None, vec![Step::RollCall]));
    let request = request.retries(u32::MAX).timeout(client.connect_timeout);
    let call = match client.append(partition, request).await {
        Ok(call) => call,
        // A full disk refuses the roll call, and the worker's hold may be what fills it.
        Err(error) => {
            return match store.load().await {
                Ok(Some(queue)) if queue.roster.members.is_empty() => Ok(()),
                _ => Err(WorkerError::Running(format!(
                    "worker {name:?} was not removed: its processes may be alive, and a roll call can't be appended to \
                     partition {}: {error}. Try again later; or, if you know that all have stopped, run `waltz consumer \
                     remove --partition all --name` for {STATE_CONSUMER}{name} and {BACKLOG_CONSUMER}{name}",
                    partition.0
                ))),
            };
        }
    };
    client.clock().sleep(ANSWER_TIME).await;
    let later = HistoryOptions::new().after(call.mark());
    match client
        .history_with(partition, &query, later)
        .await?
        .transactions
        .iter()
        .any(is_from_process)
    {
        false => Ok(()),
        true => Err(WorkerError::Running(format!(
            "worker {name:?} was not removed, because one of its processes is alive and would lose its jobs and timers; \
             stop all of them first. A node that runs the worker over HTTP stops it 30 s after the last request"
        ))),
    }
}

/// Whether a process, rather than an operator, has written a progress record. A newer version may use another format.
fn is_from_process(record: &Transaction) -> bool {
    match format::decode::<Progress, Vec<Note>>(&record.data_at_hand()) {
        Ok((progress, _)) => progress.member.is_some(),
        Err(_) => true,
    }
}
