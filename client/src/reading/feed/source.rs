//! `Source`, the bounded channel from a feed's driver to its reader for one partition, with the feed's position, log id
//! and final error.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::mpsc;
use waltz_core_client::{Failure, FeedStart, LogFork, Start};
use waltz_protocol::id::{CreationId, Mark};
use waltz_protocol::record::Run;

use crate::values::error::FeedError;
use crate::values::transaction::{Loader, Transaction};

/// How many batches wait to be read. The machine holds more, as its credit allows.
const BATCHES: usize = 2;

/// Transactions that the driver sends to a feed's reader.
#[derive(Debug)]
pub(super) enum Batch {
    /// Records streamed by the server. If there is a loader, they lack their data.
    Fed(Vec<Run>, Option<Loader>),
    /// The results of a backlog search.
    Found(Vec<Transaction>),
}

impl Batch {
    fn last(&self) -> Option<Mark> {
        match self {
            Self::Fed(runs, _) => runs.last().map(Run::last),
            Self::Found(found) => found.last().map(|last| last.id().mark()),
        }
    }

    pub(super) fn into_transactions(self) -> Vec<Transaction> {
        match self {
            Self::Fed(runs, loader) => {
                let mut all = Vec::with_capacity(runs.iter().map(|run| run.count as usize).sum());
                runs.iter().for_each(|run| Transaction::of_run(run, loader.as_ref(), &mut all));
                all
            }
            Self::Found(found) => found,
        }
    }
}

/// What a feed and the callbacks that fill it share.
#[derive(Debug)]
pub(crate) struct Source {
    /// Where the feed starts. It advances with each batch that is sent to the reader.
    start: Mutex<Start>,
    log: Mutex<Option<CreationId>>,
    fork: Mutex<Option<LogFork>>,
    /// The backlog search has sent all its matches up to this mark.
    searched: Mutex<Option<Mark>>,
    /// `None` once nothing more will come.
    batches: Mutex<Option<mpsc::Sender<Batch>>>,
    error: Mutex<Option<FeedError>>,
}

impl Source {
    pub(super) fn new(start: FeedStart) -> (Arc<Self>, mpsc::Receiver<Batch>) {
        let FeedStart { start, log } = start;
        let (batches, receiver) = mpsc::channel(BATCHES);
        let source = Self {
            start: Mutex::new(start),
            log: Mutex::new(log),
            fork: Mutex::default(),
            searched: Mutex::default(),
            batches: Mutex::new(Some(batches)),
            error: Mutex::default(),
        };
        (Arc::new(source), receiver)
    }

    /// Where the feed starts or goes on, and in which log.
    pub(super) fn start(&self) -> FeedStart {
        FeedStart { start: *lock(&self.start), log: self.log() }
    }

    /// The log that is fed, once that is known.
    pub(super) fn log(&self) -> Option<CreationId> {
        *lock(&self.log)
    }

    /// Records the log id that the server has reported.
    pub(super) fn follow(&self, log: CreationId) {
        *lock(&self.log) = Some(log);
    }

    /// Records that an unsafe recovery has forked the log before the feed's position.
    pub(super) fn forked(&self, fork: LogFork) {
        *lock(&self.fork) = Some(fork);
    }

    /// Returns the fork that ended the feed, if any.
    pub(super) fn fork(&self) -> Option<LogFork> {
        *lock(&self.fork)
    }

    /// Sends transactions to the reader, waiting while the channel is full.
    pub(super) async fn take(&self, batch: Batch) {
        if let Some(last) = batch.last() {
            *lock(&self.start) = Start::After(last);
        }
        let batches = lock(&self.batches).clone();
        if let Some(batches) = batches {
            // A feed that was dropped wants nothing more.
            let _ = batches.send(batch).await;
        }
    }

    /// Advances to `mark`, up to which a search has sent all its matches. Returns whether the feed is still open.
    pub(super) fn pass(&self, mark: Mark) -> bool {
        let batches = lock(&self.batches);
        let is_open = batches.as_ref().is_some_and(|batches| !batches.is_closed());
        if is_open {
            *lock(&self.start) = Start::After(mark);
            *lock(&self.searched) = Some(mark);
        }
        is_open
    }

    /// Returns the mark up to which a search has sent all its matches, unless the feed was stopped.
    pub(super) fn searched(&self) -> Option<Mark> {
        *lock(&self.searched)
    }

    /// Closes the channel, because the reader has stopped.
    pub(super) fn stop(&self) {
        lock(&self.batches).take();
        lock(&self.searched).take();
    }

    /// Ends the feed, after what was handed over.
    pub(super) fn end(&self, error: Option<FeedError>) {
        if let Some(error) = error {
            lock(&self.error).get_or_insert(error);
        }
        lock(&self.batches).take();
    }

    /// Takes the error that ended the feed. The error does not say where a log forked, so that is logged.
    pub(super) fn error(&self) -> Option<FeedError> {
        let error = lock(&self.error).take()?;
        if let (FeedError::OtherLog { partition, .. }, Some(fork)) = (&error, self.fork()) {
            tracing::error!(%partition, "{}", Failure::Forked(fork));
        }
        Some(error)
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
