//! The applier task of one partition, which runs the application's callbacks: it reads the database's mark and applies
//! committed transactions. Between batches it runs the partition's trials.
//!
//! For each committed context the order is: `on_completion(true)`, the transaction is applied,
//! the high-water mark moves, `on_application`.

mod batch;
mod committed;
mod history;
mod position;
mod read_model;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

pub(crate) use committed::{Committed, Owned};
pub(crate) use history::HistoryCheck;
use history::verify;
use read_model::ReadModel;
pub(crate) use read_model::Searcher;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use waltz_core_client::{Attachment, LogFork};
use waltz_protocol::id::{CreationId, Mark, PartitionId};
use waltz_protocol::record::Run;
use waltz_runtime::Timer;

use super::trials::Queue;
use super::{Event, in_words};
use crate::connection::database_hold::{check_server, report_backlog};
use crate::connection::dynamic::AnyCallbacks;
use crate::connection::interrupt::Interrupt;
use crate::connection::mark_checks::{CheckRequest, Checked, Stamp};
use crate::connection::shared::Shared;
use crate::connection::telemetry::PartitionTelemetry;
use crate::values::error::FeedError;
use crate::values::transaction::{Loader, Transaction};

pub(crate) enum Work {
    Begin {
        attachment: Attachment,
        handle: Searcher,
    },
    Follow {
        attachment: Attachment,
        log: CreationId,
    },
    Apply {
        attachment: Attachment,
        runs: Vec<Run>,
        owned: Vec<Committed>,
    },
    Skip {
        attachment: Attachment,
        upto: Mark,
        owned: Vec<Committed>,
    },
    FollowFork {
        attachment: Attachment,
        fork: LogFork,
    },
    /// Compares the database's stored mark with what was applied.
    Check(CheckRequest),
    /// The log has forked, and the application has applied transactions beyond the fork.
    Forked(LogFork),
    /// The feed has ended for good.
    End(FeedError),
    Detach,
}

/// The state of the partition's feed, as far as mark checks depend on it.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Feed {
    Stopped,
    Running(Attachment),
    /// The feed did not start at the database's mark, so a restart would skip transactions.
    FromNewest,
    /// The database went back. A batch that is already queued would leave a gap.
    Rewinding,
}

pub(crate) struct Applier {
    partition: PartitionId,
    callbacks: Arc<dyn AnyCallbacks>,
    shared: Arc<Shared>,
    loader: Option<Loader>,
    events: UnboundedSender<Event>,
    /// Ascending by id.
    committed: VecDeque<Committed>,
    batch: Vec<Transaction>,
    telemetry: PartitionTelemetry,
    /// Whether the partition is stalled: the callbacks got the next transaction, and did not apply it.
    stands_still: bool,
    feed: Feed,
    /// Whether the callbacks know where this feed's backlog ends.
    is_backlog_reported: bool,
    /// When the last check of this feed began, and its outcome.
    last_check: Option<(Stamp, Checked)>,
    /// False for a stream, whose batches wait for its reader.
    logs_slow_batches: bool,
    trials: Option<Arc<Queue>>,
    /// Set if the callbacks are a read model.
    read_model: Option<ReadModel>,
    /// Set if the callbacks are a database integration.
    history: Option<HistoryCheck>,
    timer: Box<dyn Timer>,
}

impl Applier {
    pub(crate) fn new(
        partition: PartitionId,
        callbacks: Arc<dyn AnyCallbacks>,
        shared: Arc<Shared>,
        loader: Option<Loader>,
        events: UnboundedSender<Event>,
        timer: Box<dyn Timer>,
        logs_slow_batches: bool,
    ) -> Self {
        let committed = VecDeque::new();
        let batch = Vec::new();
        let telemetry = shared.telemetry.partition(partition);
        Self {
            partition,
            callbacks,
            shared,
            loader,
            events,
            committed,
            batch,
            telemetry,
            stands_still: false,
            feed: Feed::Stopped,
            is_backlog_reported: false,
            last_check: None,
            logs_slow_batches,
            trials: None,
            read_model: None,
            history: None,
            timer,
        }
    }

    pub(super) fn with_trials(mut self, trials: Option<Arc<Queue>>) -> Self {
        self.trials = trials;
        self
    }

    pub(super) fn with_searcher(mut self, searcher: Option<Searcher>) -> Self {
        self.read_model = searcher.map(ReadModel::new);
        self
    }

    pub(super) fn with_history(mut self, history: Option<HistoryCheck>) -> Self {
        self.history = history;
        self
    }

    pub(crate) async fn run(mut self, mut works: UnboundedReceiver<Work>, interrupt: Interrupt) {
        let _guard = PanicGuard { partition: self.partition, events: self.events.clone() };
        interrupt.run(pin!(self.serve(&mut works))).await;
        // After an interrupt, the callers of queued batches still have to learn of their commits.
        while let Ok(work) = works.try_recv() {
            if let Work::Apply { owned, .. } | Work::Skip { owned, .. } = work {
                self.committed.extend(owned);
            }
        }
        self.detach();
    }

    async fn serve(&mut self, works: &mut UnboundedReceiver<Work>) {
        let mut before_trial = 0;
        while let Some(work) = self.next_work(works, &mut before_trial).await {
            match work {
                Work::Begin { attachment, handle } => self.begin(attachment, handle).await,
                Work::Follow { attachment, log } => {
                    let result = self.callbacks.follow(self.partition, log).await;
                    self.shared.watches.follow(self.partition, result.is_ok().then_some(log));
                    let result = result.map_err(|error| in_words(&error));
                    self.tell(Event::Followed { attachment, result });
                }
                Work::FollowFork { attachment, fork } => {
                    let result = self.callbacks.follow_fork(self.partition, &fork).await;
                    self.shared.watches.follow(self.partition, result.is_ok().then_some(fork.log));
                    let result = result.map_err(|error| in_words(&error));
                    self.tell(Event::Followed { attachment, result });
                }
                Work::Check(request) => self.answer(request).await,
                Work::Forked(fork) => self.callbacks.on_fork(self.partition, &fork),
                Work::Apply { attachment, runs, owned } => {
                    self.committed.extend(owned);
                    if self.feed != Feed::Rewinding {
                        self.apply(attachment, &runs).await;
                    }
                }
                Work::Skip { attachment, upto, owned } => {
                    self.committed.extend(owned);
                    self.skip(attachment, upto);
                }
                Work::End(error) => {
                    self.feed = Feed::Stopped;
                    self.callbacks.on_feed_end(self.partition, &error);
                }
                Work::Detach => self.detach(),
            }
            if let (Feed::Running(_), Some(history)) = (self.feed, &mut self.history) {
                history.store(self.timer.now()).await;
            }
        }
    }

    /// Runs trials until there is other work. Each trial waits only for the work that was queued when the last one ended,
    /// which `before_trial` counts.
    async fn next_work(
        &mut self,
        works: &mut UnboundedReceiver<Work>,
        before_trial: &mut usize,
    ) -> Option<Work> {
        let Some(queue) = self.trials.clone() else { return works.recv().await };
        loop {
            let mut has_run = false;
            if let (0, Feed::Running(attachment)) = (*before_trial, self.feed)
                && let Some(applied) = self.shared.marks.of(self.partition)
                && !self.stands_still
                && queue.is_ready(applied)
            {
                self.report_backlog();
                let trial = async {
                    verify(&mut self.history).await?;
                    queue.run(&*self.callbacks, applied, &mut *self.timer).await
                };
                if let Err(error) = trial.await {
                    self.rewind(attachment, applied, in_words(&error));
                }
                check_server(&self.shared, &*self.callbacks, self.partition);
                *before_trial = works.len();
                has_run = true;
            }
            let mut arrived = pin!(queue.arrived.notified());
            let work = poll_fn(|cx| match works.poll_recv(cx) {
                Poll::Pending if has_run || arrived.as_mut().poll(cx).is_ready() => {
                    Poll::Ready(None)
                }
                polled => polled.map(Some),
            });
            if let Some(work) = work.await {
                *before_trial = before_trial.saturating_sub(1);
                return work;
            }
        }
    }

    /// The report takes the lock of the client's state machine, so it is repeated only while it can change.
    fn report_backlog(&mut self) {
        if !self.is_backlog_reported {
            self.is_backlog_reported =
                report_backlog(&self.shared, &*self.callbacks, self.partition);
        }
    }

    /// Handles an unmount: this client will not apply the remaining committed transactions.
    fn detach(&mut self) {
        let now = self.timer.now();
        for mut committed in self.committed.drain(..) {
            committed.complete();
            committed.report(&self.shared, now);
        }
        self.feed = Feed::Stopped;
        self.last_check = None;
        self.trials.iter().for_each(|queue| queue.detached());
        self.shared.marks.remove(self.partition);
        self.shared.watches.detached(self.partition);
        self.stand_still(Mark::NONE, None);
    }

    fn tell(&self, event: Event) {
        // Sending fails only if the driver has stopped.
        let _ = self.events.send(event);
    }
}

/// A panic in the callbacks ends the applier. The callers of committed transactions are still notified.
impl Drop for Applier {
    fn drop(&mut self) {
        // No latency is recorded, because the runtime and its clock may be shutting down.
        self.committed.iter_mut().for_each(Committed::tell);
    }
}

/// Tells the driver when the callbacks panic: what they had applied by then is not known, so
/// the client can't go on.
struct PanicGuard {
    partition: PartitionId,
    events: UnboundedSender<Event>,
}

impl Drop for PanicGuard {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let _ = self.events.send(Event::CallbacksPanicked { partition: self.partition });
        }
    }
}
