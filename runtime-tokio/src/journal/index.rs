//! The threads that write and merge the tables of the stored index. Lookups run on the journal's reading thread.

use std::collections::VecDeque;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::task::{Context, Poll};

use waltz_core::index::jobs::IndexJob;
use waltz_runtime::JournalEvent;
use waltz_runtime::disk::Disk;
use waltz_runtime::index::IndexRunner;

use super::Threads;
use crate::mailbox::{Disconnected, Receiver, Sender, mailbox};

/// The most jobs and answers in a thread's mailboxes.
const JOBS: usize = 64;

/// The event loop's handle to the thread of one lane. Dropping it interrupts the running job.
#[derive(Debug)]
pub(super) struct IndexLane {
    /// Not handed over yet.
    pub(super) jobs: VecDeque<IndexJob>,
    to_thread: Sender<IndexJob>,
    from_thread: Receiver<JournalEvent>,
    is_stopping: Arc<AtomicBool>,
}

impl IndexLane {
    pub(super) fn start(name: &str, disk: impl Disk, threads: &mut Threads) -> io::Result<Self> {
        let (to_thread, mut jobs) = mailbox(JOBS);
        let (mut answers, from_thread) = mailbox(JOBS);
        let lane =
            Self { jobs: VecDeque::new(), to_thread, from_thread, is_stopping: Arc::default() };
        let is_stopping = lane.is_stopping.clone();
        threads.start(name, move || {
            let mut runner = IndexRunner::new(disk, is_stopping);
            let mut taken = Vec::new();
            while jobs.take(&mut taken).is_ok() {
                for event in taken.drain(..).filter_map(|job| runner.run(job)) {
                    if answers.send(JournalEvent::Index(event)).is_err() {
                        return;
                    }
                }
            }
        })?;
        Ok(lane)
    }

    /// Hands over the waiting jobs, and takes the answers.
    pub(super) fn poll(
        &mut self,
        cx: &Context<'_>,
        events: &mut Vec<JournalEvent>,
    ) -> Poll<Result<(), Disconnected>> {
        if !self.jobs.is_empty() {
            let _ = self.to_thread.poll_offer(cx, &mut self.jobs);
        }
        self.from_thread.poll_take(cx, events)
    }
}

impl Drop for IndexLane {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }
}
