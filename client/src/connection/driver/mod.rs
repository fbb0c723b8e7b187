//! The driver task, the event loop around the client's state machine. Each turn collects calls, network events and
//! timers, steps the state machine, and performs its effects. Application code runs in other tasks: one applier per
//! partition applies transactions, and short-lived tasks execute contexts.
//!
//! The driver contains no protocol logic.

mod companion;
mod context_slot;

mod applier;
mod execution;
mod holds;
mod order;
mod searches;
mod seeker;
mod slots;
mod stale;
mod stall_reports;
mod token_file;
mod trials;

use std::collections::{BTreeMap, BTreeSet};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::task::{Context, Poll};
use std::time::Duration;

use applier::{Applier, Committed, HistoryCheck, Owned, Searcher, Work};
use context_slot::ContextSlot;
use execution::{Due, Executed};
use holds::Registered;
use order::SubmitOrder;
use searches::{SearchResult, Searches};
use slots::Slots;
use stall_reports::StallReporter;
use tokio::sync::mpsc::{self, UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;
use trials::{Appending, Trials};
use waltz_core_client::{
    Answer, Attachment, CallId, ClientConfig, ClientEffect, ClientInput, ClientMachine, Ending,
    Failure, FeedStart, InDoubt, NotApplied, Partitions, ResolvedLog, Token, Unanswered,
};
use waltz_protocol::cluster::{ALL_LOGS, DEFAULT_LOG};
use waltz_protocol::id::{ClientId, Mark, PartitionId, TransactionId};
use waltz_protocol::report::{Level, Report};
use waltz_protocol::time::Time;
use waltz_protocol::wire::FeedMode;
use waltz_runtime::{Net, NetEvent, Timer};

pub(crate) use self::companion::CompanionScope;
use crate::connection::channel::call::{Appended, Begun, Call, Question};
use crate::connection::channel::queue::{CallReceiver, WeakCallSender};
use crate::connection::client::Client;
use crate::connection::dynamic::{AnyCallbacks, AnyContext, AnyRuntime};
use crate::connection::interrupt::Interrupt;
use crate::connection::shared::{Shared, SharedMachine};
use crate::connection::telemetry::{CallKind, Count, Tally, Telemetry};
use crate::connection::{database_hold, mark_checks};
use crate::values::error::{AppendError, CallbackError, ClientEnd, FeedError, RefusedAppend};
use crate::values::planted::ClientBug;
use crate::values::transaction::Loader;

/// How many calls and events are taken in at once.
const PER_TURN: usize = 1024;
/// How long a closing client waits for contexts and callbacks before it interrupts them.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a read model collects changes while nobody waits for them. A database transaction costs far more than a
/// decision in memory.
const READ_MODEL_INTERVAL: Duration = Duration::from_millis(25);

/// The call queue and the state that the driver shares with `Client` handles.
pub(crate) struct Handles {
    pub(crate) calls: CallReceiver,
    pub(crate) weak: WeakCallSender,
    pub(crate) shared: Arc<Shared>,
    /// Whether a partition's final error goes to a feed's reader. The driver then logs errors only at debug level.
    pub(crate) hand_on_errors: bool,
}

/// Starts a client's driver.
pub(crate) fn start(
    runtime: AnyRuntime,
    machine: ClientMachine,
    config: ClientConfig,
    callbacks: Arc<dyn AnyCallbacks>,
    handles: Handles,
) {
    let loader = match config.feed {
        FeedMode::Records => None,
        FeedMode::Headers => Some(Loader::new(handles.weak.clone())),
    };
    let (sender, events) = mpsc::unbounded_channel();
    let kinds = handles.shared.read_model_kinds.get_or_init(|| callbacks.read_model_kinds());
    handles.shared.changes_to_skip.get_or_init(|| callbacks.changes_to_skip());
    let interval = if kinds.is_empty() { Duration::ZERO } else { READ_MODEL_INTERVAL };
    let machine = machine.with_batch_interval(interval);
    callbacks.events().into_iter().for_each(|events| _ = handles.shared.events.set(events));
    let settings = callbacks.trials();
    handles.shared.has_trials.store(settings.is_some(), Ordering::Release);
    let machine = machine.with_trial_lock(settings.as_ref().map(|settings| settings.lock().id()));
    let trials = settings.map(|settings| Trials::new(machine.id(), settings));
    let machine = handles.shared.monitor.share(machine);
    let driver = Driver {
        config,
        resolved_log: None,
        is_reading_token: false,
        net: runtime.net(),
        timer: runtime.timer(),
        wake: None,
        calls: Some(handles.calls),
        events,
        sender: Some(sender),
        slots: Slots::default(),
        appliers: BTreeMap::new(),
        shared: handles.shared,
        hands_on_errors: handles.hand_on_errors,
        callbacks,
        loader,
        closers: Vec::new(),
        interrupt: Interrupt::new(),
        interrupt_at: None,
        panicked: None,
        due: Vec::new(),
        order: SubmitOrder::default(),
        searches: Searches::default(),
        trials,
        apply_deadlines: BTreeSet::new(),
        overdue: 0,
        stalls: StallReporter::default(),
        tally: Tally::default(),
        hold_errors: BTreeMap::new(),
        weak: handles.weak,
        runtime: runtime.clone(),
    };
    driver.start_mark_checks();
    driver.start_database_hold();
    let end = End { shared: driver.shared.clone(), why: ClientEnd::Abandoned };
    runtime.spawn(driver.run(machine, end));
}

/// What tasks with application code tell the driver.
pub(crate) enum Event {
    Began { attachment: Attachment, start: Result<FeedStart, String> },
    Followed { attachment: Attachment, result: Result<(), String> },
    Diverged { attachment: Attachment, id: TransactionId },
    Applied { attachment: Attachment, mark: Mark, failure: Option<NotApplied>, is_observing: bool },
    Hurry(PartitionId, Mark),
    AppendTrial(Box<Appending>),
    Executed(Vec<Executed>),
    ExecuteAgain { call: CallId, at: Mark },
    Back { call: CallId, context: Box<dyn AnyContext> },
    CallbacksPanicked { partition: PartitionId },
    TokenRead(Token),
    Searched(SearchResult),
    HoldsRegistered(Box<Registered>),
}

/// A call that has not ended.
enum Slot {
    Context(Box<ContextSlot>),
    Append { partition: PartitionId, since: Time, append: Appended },
    Ask(oneshot::Sender<Result<Answer, Unanswered>>),
}

struct Driver {
    runtime: AnyRuntime,
    callbacks: Arc<dyn AnyCallbacks>,
    config: ClientConfig,
    /// The log that the machines of feeds and companions inherit, because its name may have changed.
    resolved_log: Option<ResolvedLog>,
    is_reading_token: bool,
    net: Box<dyn Net>,
    timer: Box<dyn Timer>,
    wake: Option<Time>,
    /// `None` once closing.
    calls: Option<CallReceiver>,
    events: UnboundedReceiver<Event>,
    /// `None` once the client is closed and every call has ended. `events` then closes when the last task drops its
    /// clone, which shows that all outcomes were delivered.
    sender: Option<UnboundedSender<Event>>,
    slots: Slots<Slot>,
    appliers: BTreeMap<PartitionId, UnboundedSender<Work>>,
    shared: Arc<Shared>,
    hands_on_errors: bool,
    loader: Option<Loader>,
    closers: Vec<oneshot::Sender<()>>,
    interrupt: Interrupt,
    /// When a closing client raises `interrupt`.
    interrupt_at: Option<Time>,
    /// The first partition whose callbacks panicked.
    panicked: Option<PartitionId>,
    /// Contexts to be executed at the end of the turn.
    due: Vec<Due>,
    order: SubmitOrder,
    searches: Searches,
    trials: Option<Trials>,
    /// The deadlines of contexts in `slots` whose timeout covers applying.
    apply_deadlines: BTreeSet<(Time, CallId)>,
    /// How many contexts still execute although their callers were told that the deadline has passed.
    overdue: usize,
    stalls: StallReporter,
    /// What the turn adds to the counters.
    tally: Tally,
    /// Why the driver has cancelled these appends: a hold that they need could not be registered.
    hold_errors: BTreeMap<CallId, AppendError>,
    weak: WeakCallSender,
}

/// Publishes why the client has stopped, even if the driver task is dropped.
struct End {
    shared: Arc<Shared>,
    why: ClientEnd,
}

impl Drop for End {
    fn drop(&mut self) {
        _ = self.shared.end.set(self.why);
    }
}

/// The inputs of one iteration of the event loop.
#[derive(Default)]
struct Turn {
    net: Vec<NetEvent>,
    events: Vec<Event>,
    timer: bool,
    /// Every handle was dropped.
    abandoned: bool,
    /// Closing, and every task has ended.
    ended: bool,
}

impl Driver {
    /// Returns a handle for the driver's own requests to the cluster, unless all handles were dropped.
    fn handle(&self) -> Option<Client> {
        let calls = self.weak.upgrade()?;
        let shared = self.shared.clone();
        Some(Client::of_parts(ClientId(0), calls, shared, &self.runtime, &self.config, false))
    }

    /// Returns a function that does the same as [`Self::handle`] for another task.
    fn handles(&self) -> impl Fn() -> Option<Client> + Send + Sync + use<> {
        let weak = self.weak.clone();
        let shared = self.shared.clone();
        let runtime = self.runtime.clone();
        let config = self.config.clone();
        move || {
            let calls = weak.upgrade()?;
            Some(Client::of_parts(ClientId(0), calls, shared.clone(), &runtime, &config, false))
        }
    }

    /// Returns what gives an applier such a handle for each batch, if the callbacks are a read model.
    fn searcher(&self) -> Option<Searcher> {
        (!self.shared.read_model_kinds().is_empty()).then(|| Arc::new(self.handles()) as Searcher)
    }

    /// Whether the callbacks are an application's, and not those of a feed or of a client that only appends.
    fn has_application(&self) -> bool {
        !self.hands_on_errors && !self.callbacks.is_append_only()
    }

    fn start_mark_checks(&self) {
        if !self.has_application() || self.config.planted.has(ClientBug::TrustQuietPartition) {
            return;
        }
        let clock = self.runtime.clock();
        let interrupt = self.interrupt.clone();
        self.shared.mark_checks.enable(clock.clone(), self.config.mount_timeout);
        let checks = mark_checks::background::run(self.shared.clone(), self.weak.clone(), clock);
        self.runtime.spawn(async move { _ = interrupt.run(pin!(checks)).await });
    }

    fn start_database_hold(&self) {
        if self.shared.events.get().is_none() {
            return;
        }
        let callbacks = Arc::downgrade(&self.callbacks);
        let clock = self.runtime.clock();
        let moving = database_hold::run(self.shared.clone(), callbacks, self.handles(), clock);
        let interrupt = self.interrupt.clone();
        self.runtime.spawn(async move { _ = interrupt.run(pin!(moving)).await });
    }

    async fn run(mut self, machine: SharedMachine, mut end: End) {
        let mut turn = Turn::default();
        let mut effects = Vec::new();
        loop {
            poll_fn(|cx| self.poll_turn(cx, &mut turn)).await;
            let now = self.timer.now();
            self.step(&mut machine.lock(), now, &mut turn, &mut effects);
            if self.has_application()
                && let Some(report) = self.stalls.check(now, &self.shared)
            {
                machine.lock().report_stalls(report, &mut effects);
            }
            self.perform(&mut effects);
            self.net.flush();
            self.shared.telemetry.tell(&mut self.tally);
            if turn.ended {
                break;
            }
        }
        debug_assert!(self.slots.is_empty(), "every call ends before its client does");
        end.why = self.panicked.map_or(ClientEnd::Closed, ClientEnd::Panicked);
        // Only the background checks are still running.
        self.interrupt.raise();
        drop(end);
        for closer in self.closers {
            // The caller may have stopped waiting.
            let _ = closer.send(());
        }
    }

    fn poll_turn(&mut self, cx: &mut Context<'_>, turn: &mut Turn) -> Poll<()> {
        let mut ready = self.net.poll(cx, &mut turn.net).is_ready() || self.order.has_next();
        if let Some(calls) = &mut self.calls
            && let Poll::Ready(has_calls) = calls.poll(cx)
        {
            turn.abandoned = !has_calls;
            ready = true;
        }
        if let Poll::Ready(count) = self.events.poll_recv_many(cx, &mut turn.events, PER_TURN) {
            turn.ended = count == 0;
            ready = true;
        }
        let apply_deadline = self.apply_deadlines.first().map(|(deadline, _)| *deadline);
        let wake = [self.wake, apply_deadline, self.interrupt_at].into_iter().flatten().min();
        if self.timer.poll_until(cx, wake).is_ready() {
            self.wake = None;
            turn.timer = true;
            ready = true;
        }
        if ready { Poll::Ready(()) } else { Poll::Pending }
    }

    fn step(
        &mut self,
        machine: &mut ClientMachine,
        now: Time,
        turn: &mut Turn,
        effects: &mut Vec<ClientEffect>,
    ) {
        for event in turn.net.drain(..) {
            let input = match event {
                NetEvent::Opened { conn, .. } => {
                    self.tally.add(Count::ConnectionsOpened, 1);
                    ClientInput::Opened { conn }
                }
                NetEvent::Received { conn, frame } => ClientInput::Received { conn, frame },
                NetEvent::Closed { conn, reason } | NetEvent::Refused { conn, reason } => {
                    self.tally.add(Count::ConnectionsFailed, 1);
                    ClientInput::Closed { conn, reason }
                }
            };
            machine.step(now, input, effects);
        }
        self.step_results(machine, now, effects);
        for event in turn.events.drain(..) {
            match event {
                Event::Began { attachment, start } => {
                    self.stalls.on_feed_start(attachment.partition, start.as_ref().err());
                    machine.step(now, ClientInput::Began { attachment, start }, effects);
                }
                Event::Followed { attachment, result } => {
                    machine.step(now, ClientInput::Followed { attachment, result }, effects);
                }
                Event::Diverged { attachment, id } => {
                    machine.step(now, ClientInput::Diverged { attachment, id }, effects);
                }
                Event::Hurry(partition, mark) => machine.hurry(partition, mark),
                Event::AppendTrial(appending) => {
                    self.append_trial(machine, now, *appending, effects)
                }
                Event::Applied { attachment, mark, failure, is_observing } => {
                    let input = ClientInput::Applied { attachment, mark, failure };
                    machine.step(now, input, effects);
                    machine.set_observing(attachment, is_observing);
                    self.shared.progress.notify(attachment.partition);
                }
                Event::Executed(executed) => {
                    for one in executed {
                        self.executed(one);
                        self.step_results(machine, now, effects);
                    }
                }
                Event::ExecuteAgain { call, at } => self.execute(call, at),
                Event::Back { call, context } => self.back(call, context),
                Event::Searched(result) => machine.step(now, self.searches.finish(result), effects),
                Event::HoldsRegistered(registered) => {
                    self.release_append(machine, now, *registered, effects)
                }
                Event::TokenRead(token) => self.on_token_read(machine, now, token, effects),
                Event::CallbacksPanicked { partition } => {
                    tracing::error!(%partition, "the callbacks panicked; closing the client");
                    self.panicked.get_or_insert(partition);
                    turn.abandoned = true;
                }
            }
        }
        for _ in 0..PER_TURN {
            let Some(call) = self.calls.as_mut().and_then(CallReceiver::next) else { break };
            turn.abandoned |= matches!(call, Call::Close { .. });
            self.take_call(machine, now, call, effects);
        }
        if std::mem::take(&mut turn.timer) {
            machine.step(now, ClientInput::Timer, effects);
            self.expire_queued_commits(machine, now);
            if self.interrupt_at.take_if(|due| *due <= now).is_some() {
                tracing::warn!(
                    "interrupting the contexts and callbacks that still run {CLOSE_TIMEOUT:?} after the client began to close"
                );
                self.interrupt.raise();
            }
        }
        if std::mem::take(&mut turn.abandoned) {
            self.close(machine, now, effects);
        }
        machine.step(now, ClientInput::EndOfTurn, effects);
        self.pass_on_verdicts(machine);
        self.read_token_if_denied(machine);
        if let Some(cluster) = machine.cluster_key() {
            // The cluster key never changes, so only the first `set` matters.
            let _ = self.shared.cluster.set(cluster);
        }
        if let Some(log) = machine.log_number() {
            let _ = self.shared.log.set(log);
        }
        self.resolved_log = machine.resolved_log();
        if machine.is_spent() {
            self.shared.spent.store(true, Ordering::Release);
        }
    }

    /// Gives the machine the results of executions whose turn has come.
    fn step_results(
        &mut self,
        machine: &mut ClientMachine,
        now: Time,
        effects: &mut Vec<ClientEffect>,
    ) {
        while let Some(input) = self.order.next() {
            machine.step(now, input, effects);
        }
    }

    /// Passes a call to the state machine. Appends are the most frequent calls, and take a fast path.
    #[inline(always)]
    fn take_call(
        &mut self,
        machine: &mut ClientMachine,
        now: Time,
        call: Call,
        effects: &mut Vec<ClientEffect>,
    ) {
        if let Call::Append { partition, draft, at, limits, append } = call {
            let call = append.waiter.call();
            self.tally.add(Count::Appends, append.is_counted.into());
            self.withhold_for_holds(machine, now, call, partition, &draft);
            self.slots.insert(call, Slot::Append { partition, since: now, append });
            let input = ClientInput::Append { call, partition, draft, at, patience: limits };
            machine.step(now, input, effects);
        } else if let Call::Hurry(partition, mark) = call {
            machine.hurry(partition, mark);
        } else if let Call::ReportJobError(report) = call {
            machine.report_job_error(report, effects);
        } else if let Some(input) = self.input_of_call(now, call) {
            machine.step(now, input, effects);
        }
    }

    fn input_of_call(&mut self, now: Time, call: Call) -> Option<ClientInput> {
        let (id, slot, input) = match call {
            Call::Append { .. } | Call::Hurry(..) | Call::ReportJobError(_) => {
                unreachable!("`take_call` handles these")
            }
            Call::Submit { partition, options, submission } => {
                let call = submission.waiter.call();
                let limits = options.limits;
                // Trials keep the order of all calls.
                if let Some(key) = options.order_key.filter(|_| self.trials.is_none()) {
                    self.order.submitted(call, (partition, key));
                }
                self.tally.add(Count::Submissions, 1);
                let timeout = limits.timeout.filter(|_| options.timeout_covers_apply);
                let deadline = timeout.map(|timeout| now + timeout);
                self.apply_deadlines.extend(deadline.map(|deadline| (deadline, call)));
                let slot = ContextSlot::new(partition, now, limits, deadline, submission);
                let slot = Slot::Context(Box::new(slot));
                (call, slot, ClientInput::Submit { call, partition, patience: limits })
            }
            Call::Ask { question: Question::Seek(in_doubt), done } => {
                self.seek(in_doubt, done);
                return None;
            }
            Call::Ask { question, done } => {
                let call = self.shared.permits.next_call();
                (call, Slot::Ask(done), input_of_question(call, question))
            }
            Call::Cancel { call } => {
                let partition = match self.slots.get_mut(call)? {
                    Slot::Append { partition, .. } => *partition,
                    Slot::Context(context_slot) => context_slot.partition(),
                    Slot::Ask(_) => unreachable!("a question has no handle to drop"),
                };
                return Some(ClientInput::Cancel { call, partition });
            }
            Call::NeedRecords => return Some(ClientInput::NeedRecords),
            Call::Companion(id, scope, handles) => {
                self.start_companion(id, scope, *handles);
                return None;
            }
            Call::CheckDatabase(partition, request) => {
                self.work(partition, Work::Check(request));
                return None;
            }
            Call::Feed(begun) => {
                self.feed(*begun);
                return None;
            }
            Call::Spawn(task) => {
                self.runtime.spawn(task);
                return None;
            }
            Call::Pause { time, done } => {
                self.pause(time, done);
                return None;
            }
            Call::Close { done } => {
                self.closers.push(done);
                return None;
            }
        };
        self.slots.insert(id, slot);
        Some(input)
    }

    /// Closes the call queue, so that new calls fail, and has the state machine end all pending calls.
    fn close(&mut self, machine: &mut ClientMachine, now: Time, effects: &mut Vec<ClientEffect>) {
        let Some(mut calls) = self.calls.take() else { return };
        self.interrupt_at = Some(now + CLOSE_TIMEOUT);
        for call in calls.close() {
            self.take_call(machine, now, call, effects);
        }
        self.shared.entity_client.close();
        machine.step(now, ClientInput::Close, effects);
    }

    fn perform(&mut self, effects: &mut Vec<ClientEffect>) {
        for effect in effects.drain(..) {
            match effect {
                ClientEffect::Connect { conn, address } => self.net.connect(conn, &address),
                ClientEffect::Send { conn, frame } => self.net.send(conn, frame),
                ClientEffect::Close { conn, reason } => {
                    tracing::debug!(?conn, reason, "closing a connection");
                    self.net.close(conn);
                }
                ClientEffect::WakeAt(time) => self.wake = Some(time),
                ClientEffect::Report(report) => self.log(&report),
                ClientEffect::Begin { attachment } => {
                    let handle = Arc::new(self.handles());
                    self.work(attachment.partition, Work::Begin { attachment, handle });
                }
                ClientEffect::Follow { attachment, log } => {
                    self.work(attachment.partition, Work::Follow { attachment, log });
                }
                ClientEffect::FollowFork { attachment, fork } => {
                    self.work(attachment.partition, Work::FollowFork { attachment, fork });
                }
                ClientEffect::Attached { attachment, mark } => {
                    self.shared.watches.attached(attachment.partition, mark);
                    self.shared.marks.store(attachment.partition, mark);
                    self.shared.progress.notify(attachment.partition);
                }
                ClientEffect::Apply { attachment, runs, owned } => {
                    let owned = self.take_committed(owned);
                    self.work(attachment.partition, Work::Apply { attachment, runs, owned });
                }
                ClientEffect::Skip { attachment, upto, owned } => {
                    let owned = self.take_committed(owned);
                    self.work(attachment.partition, Work::Skip { attachment, upto, owned });
                }
                ClientEffect::Hurry { partition, mark } => self.callbacks.hurry(partition, mark),
                ClientEffect::Broken { attachment, failure } => {
                    let partition = attachment.partition;
                    if let Failure::Forked(fork) = &failure {
                        self.work(partition, Work::Forked(*fork));
                    }
                    let error = FeedError::from(Unanswered::Broken(partition, failure));
                    self.work(partition, Work::End(error));
                    self.shared.progress.notify(partition);
                }
                ClientEffect::Detach { attachment } => {
                    self.work(attachment.partition, Work::Detach);
                    self.shared.progress.notify(attachment.partition);
                }
                ClientEffect::Execute { call, at, .. } => self.execute(call, at),
                ClientEffect::SearchConflicts { call, partition, after, locks } => {
                    self.search_conflicts(call, partition, after, locks);
                }
                ClientEffect::LockFailed { call, conflict } => self.lock_failed(call, conflict),
                ClientEffect::Lost { .. } => self.tally.add(Count::LostAttempts, 1),
                ClientEffect::End { call, ending } => self.end(call, ending),
                ClientEffect::Answer { call, answer } => {
                    if let Some(Slot::Ask(done)) = self.slots.remove(call) {
                        // The caller may have stopped waiting.
                        let _ = done.send(answer);
                    }
                }
                ClientEffect::Formed { partitions } => {
                    self.shared.partitions.store(partitions, Ordering::Release);
                }
                ClientEffect::Stop => self.appliers.clear(),
            }
        }
        self.spawn_due();
        // Keep the sender while any slot is in use: a context that is still running needs another task to end it.
        if self.calls.is_none() && self.slots.is_empty() {
            self.sender = None;
        }
    }

    fn take_committed(&mut self, owned: Vec<(TransactionId, CallId)>) -> Vec<Committed> {
        let mut committed = Vec::with_capacity(owned.len());
        for (id, call) in owned {
            match self.slots.remove(call) {
                Some(Slot::Append { append, since, .. }) => {
                    self.tally.add(Count::AppendCommits, append.is_counted.into());
                    self.searches.end(call);
                    committed.push(Committed::new(id, since, Owned::Append(append)));
                }
                Some(Slot::Context(slot)) => {
                    self.tally.add(Count::SubmissionCommits, 1);
                    self.forget_apply_deadline(call, &slot);
                    committed.push(slot.into_committed(id));
                }
                Some(Slot::Ask(_)) | None => {
                    unreachable!("only appends and contexts commit, once")
                }
            }
        }
        committed
    }

    fn end(&mut self, call: CallId, ending: Ending) {
        let kind = match self.slots.get_mut(call) {
            Some(Slot::Append { append, .. }) => append.is_counted.then_some(CallKind::Append),
            _ => Some(CallKind::Submission),
        };
        self.tally.ended(kind, &ending);
        let unsearched = self.searches.end(call);
        let hold_error = self.hold_errors.remove(&call);
        match self.slots.remove(call) {
            Some(Slot::Append { partition, since, append }) => match ending {
                Ending::Committed(id) => {
                    let mut committed = Committed::new(id, since, Owned::Append(append));
                    committed.complete();
                    committed.report(&self.shared, self.timer.now());
                }
                Ending::Failed(Failure::Cancelled) if let Some(error) = hold_error => {
                    append.fail(error)
                }
                Ending::Failed(Failure::Search) if let Some(error) = unsearched => {
                    append.fail(AppendError::Refused(RefusedAppend::Unchecked(error)));
                }
                Ending::Failed(failure) => {
                    if let Failure::Conflict(_) = failure {
                        self.tally.add(Count::Conflicts, 1);
                    }
                    append.fail(match self.overdue_by(partition, &failure) {
                        Some(reason) => AppendError::TimedOut { partition, reason },
                        None => AppendError::new(partition, failure),
                    });
                }
                Ending::InDoubt(in_doubt) => append.fail(AppendError::InDoubt(in_doubt)),
                Ending::Ignored => unreachable!("only contexts are ignored"),
            },
            Some(Slot::Context(slot)) => self.end_context(call, slot, ending),
            Some(Slot::Ask(_)) | None => unreachable!("only appends and contexts end, once"),
        }
    }

    /// If a call has timed out while its partition is stalled or denies access, returns a message with that reason.
    fn overdue_by(&self, partition: PartitionId, failure: &Failure) -> Option<String> {
        if *failure != Failure::Deadline {
            return None;
        }
        let why =
            self.shared.denial(partition).or_else(|| self.shared.standstills.of(partition))?;
        Some(format!("its deadline passed: {why}"))
    }

    /// Resolves an attempt in doubt with a separate state machine.
    fn seek(&self, in_doubt: InDoubt, done: oneshot::Sender<Result<Answer, Unanswered>>) {
        let seek = seeker::seek(self.runtime.clone(), self.config.clone(), in_doubt);
        self.runtime.spawn(async move {
            // The caller may have stopped waiting.
            let _ = done.send(seek.await);
        });
    }

    /// Signals `done` after `time`. The timer stops early if the receiver is dropped.
    fn pause(&self, time: Duration, mut done: oneshot::Sender<()>) {
        let mut timer = self.runtime.timer();
        let deadline = timer.now() + time;
        self.runtime.spawn(async move {
            poll_fn(|cx| match done.poll_closed(cx) {
                Poll::Ready(()) => Poll::Ready(()),
                Poll::Pending => timer.poll_until(cx, Some(deadline)),
            })
            .await;
            // The caller may have stopped waiting.
            let _ = done.send(());
        });
    }

    /// Starts a separate state machine and driver for a feed.
    fn feed(&self, begun: Begun) {
        let Begun { sources, partitions, of, headers, until_now, search, calls, weak, .. } = begun;
        // A feed with a query searches its backlog first, and mounts its partitions afterwards.
        let (partitions, backlog) = match search {
            Some(search) => (Partitions::none(), Some((search, partitions))),
            None => (partitions, None),
        };
        let mode = if headers { FeedMode::Headers } else { FeedMode::Records };
        let config = self.config.clone().partitions(partitions).feed(mode);
        let resolved_log = self.resolved_log.filter(|_| of.is_none());
        let log = of.or(config.log.clone());
        let credit_bytes = begun.credit_bytes.unwrap_or(config.credit_bytes);
        let ends_when_turned_away = true;
        let config = ClientConfig { log, ends_when_turned_away, credit_bytes, ..config };
        let id = ClientId(self.runtime.random());
        let machine = ClientMachine::new(id, config.clone(), self.runtime.random())
            .with_resolved_log(resolved_log);
        let telemetry = Telemetry::silent();
        let shared = Shared::new(config.max_pending, config.max_pending_bytes, telemetry);
        let handles = Handles { calls, weak: weak.clone(), shared, hand_on_errors: true };
        start(self.runtime.clone(), machine, config, sources.clone(), handles);
        self.runtime.spawn(sources.task(weak, backlog, until_now));
    }

    /// Logs a report of the state machine. A partition of a named log is shown as in `orders/3`.
    fn log(&self, report: &Report) {
        let Report { level, partition, peer, text } = report;
        let log = self
            .config
            .log
            .as_deref()
            .filter(|log| *log != DEFAULT_LOG && !log.starts_with(ALL_LOGS));
        let named = partition.map(|partition| match log {
            Some(log) => format!("{log}/{}", partition.0),
            None => partition.to_string(),
        });
        let partition = named.as_ref().map(tracing::field::display);
        let peer = peer.map(tracing::field::display);
        match level {
            Level::Info => tracing::info!(partition, peer, "{text}"),
            Level::Warning => tracing::warn!(partition, peer, "{text}"),
            Level::Error if self.hands_on_errors => tracing::debug!(partition, peer, "{text}"),
            Level::Error => tracing::error!(partition, peer, "{text}"),
        }
        if *level != Level::Info {
            self.shared.telemetry.say(|| match &named {
                Some(partition) => format!("partition {partition}: {text}"),
                None => text.clone(),
            });
        }
    }

    fn work(&mut self, partition: PartitionId, work: Work) {
        let trials = self.trial_queue(partition);
        let Some(events) = &self.sender else { return };
        let has_application = self.has_application();
        let is_new = !self.appliers.contains_key(&partition);
        let searcher = if is_new { self.searcher() } else { None };
        let history = (is_new && self.shared.events.get().is_some()).then(|| {
            let callbacks = self.callbacks.clone();
            let searcher = Arc::new(self.handles());
            HistoryCheck::new(partition, callbacks, self.shared.clone(), searcher, events.clone())
        });
        let applier = self.appliers.entry(partition).or_insert_with(|| {
            let (sender, receiver) = mpsc::unbounded_channel();
            let applier = Applier::new(
                partition,
                self.callbacks.clone(),
                self.shared.clone(),
                self.loader.clone(),
                events.clone(),
                self.runtime.timer(),
                has_application,
            );
            let applier = applier.with_trials(trials).with_searcher(searcher).with_history(history);
            self.runtime.spawn(applier.run(receiver, self.interrupt.clone()));
            sender
        });
        // Sending fails only after the applier has reported a panic, so the client is about to close.
        let _ = applier.send(work);
    }
}

fn input_of_question(call: CallId, question: Question) -> ClientInput {
    match question {
        Question::Flush => ClientInput::Flush { call },
        Question::Resolve(in_doubt) => ClientInput::Resolve { call, in_doubt },
        Question::Seek(_) => unreachable!("`input_of_call` handles `Seek`"),
        Question::Fetch { partition, id } => ClientInput::Fetch { call, partition, id },
        Question::Search { partition, search, reads_archive: true } => {
            ClientInput::SearchArchive { call, partition, search }
        }
        Question::Search { partition, search, .. } => {
            ClientInput::Search { call, partition, search }
        }
        Question::Describe { formed } => ClientInput::Describe { call, formed },
        Question::AskNode { node, question } => ClientInput::AskNode { call, node, question },
        Question::Operate(request) => ClientInput::Operate { call, request },
        Question::Choose(partitions) => ClientInput::Choose { call, partitions },
    }
}

/// Converts an application's error to text, because the state machine carries only strings.
fn in_words(error: &CallbackError) -> String {
    error.to_string()
}
