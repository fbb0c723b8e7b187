//! The jobs that this node has handed out, by log and receipt. Each stays until it is ended or its timeout passes.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::task::AbortHandle;
use tokio::time::sleep;
use waltz_client::PartitionId;
use waltz_client::workers::Job;

use super::hosting::HostedWorker;
use crate::http::callers::lock;

/// No job is handed out while the running ones have this many bytes. Each request that is already waiting may add one.
const BYTES_PER_NODE: usize = 256 << 20;
const BYTES_PER_LOG: usize = 64 << 20;
/// What a job counts beside its data, which also bounds the number of receipts.
const OVERHEAD_BYTES: usize = 1 << 10;

#[derive(Debug, Default)]
pub(super) struct Receipts(Arc<Mutex<State>>);

#[derive(Debug, Default)]
struct State {
    logs: HashMap<String, LogReceipts>,
    bytes: usize,
    serial: u64,
}

#[derive(Debug, Default)]
struct LogReceipts {
    /// Each with the task that waits for its timeout.
    jobs: HashMap<String, (RunningJob, AbortHandle)>,
    bytes: usize,
}

/// A job that a caller is working on.
#[derive(Debug)]
pub(super) struct RunningJob {
    pub(super) job: Job,
    /// Keeps the worker open until the job's outcome is committed.
    pub(super) hosted: Arc<HostedWorker>,
}

impl RunningJob {
    fn bytes(&self) -> usize {
        OVERHEAD_BYTES + self.job.data().len()
    }
}

impl Receipts {
    /// Whether another job of this log may be handed out.
    pub(super) fn has_room(&self, log: &str) -> bool {
        let state = lock(&self.0);
        state.bytes < BYTES_PER_NODE
            && state.logs.get(log).is_none_or(|log| log.bytes < BYTES_PER_LOG)
    }

    /// Keeps a job and returns its receipt. The attempt fails after `timeout`.
    pub(super) fn insert(&self, log: &str, running: RunningJob, timeout: Duration) -> String {
        let mut state = lock(&self.0);
        state.serial += 1;
        // The client's id is random, so no other node and no later process gives out the same receipt.
        let receipt = format!("{:016x}{:x}", running.hosted.client.id().0, state.serial);
        let expiry = tokio::spawn({
            let receipts = Self(self.0.clone());
            let log = log.to_owned();
            let receipt = receipt.clone();
            async move {
                sleep(timeout).await;
                // A `Job` that outlived its timeout would count as a stuck handler.
                if let Some(RunningJob { job, .. }) = receipts.remove(&log, &receipt) {
                    drop(job.fail(format_args!("the caller did not finish within {timeout:?}")));
                }
            }
        });
        state.bytes += running.bytes();
        let receipts = state.logs.entry(log.to_owned()).or_default();
        receipts.bytes += running.bytes();
        receipts.jobs.insert(receipt.clone(), (running, expiry.abort_handle()));
        receipt
    }

    /// Returns the partition of a receipt's job.
    pub(super) fn partition(&self, log: &str, receipt: &str) -> Option<PartitionId> {
        let state = lock(&self.0);
        let (running, _) = state.logs.get(log)?.jobs.get(receipt)?;
        Some(running.job.transaction().partition())
    }

    /// Uses up a receipt.
    pub(super) fn remove(&self, log: &str, receipt: &str) -> Option<RunningJob> {
        let state = &mut *lock(&self.0);
        let receipts = state.logs.get_mut(log)?;
        let (running, expiry) = receipts.jobs.remove(receipt)?;
        expiry.abort();
        receipts.bytes -= running.bytes();
        state.bytes -= running.bytes();
        if receipts.jobs.is_empty() {
            state.logs.remove(log);
        }
        Some(running)
    }
}
