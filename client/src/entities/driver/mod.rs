//! Drives the [`EntityMachine`] of one partition, for all entity types of a client. It decides nothing.
//!
//! Whichever thread has an input steps the machine, under a lock. The tasks that result run outside of that lock. The
//! future that has performed a task goes on with the next one, so a round needs no thread switch of its own.

mod call;
mod group;
mod loading;
mod workspace;

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

pub(super) use call::Call;
use futures_util::future::join_all;
use tokio::sync::oneshot;
use waltz_entities::{
    ANY_REMOTE_CALLER, Answer, CallId, Config, Effect, EntityMachine, Input, Outcome, RoundId,
    Searched, Task,
};
use waltz_protocol::codec::by_number::ByNumber;
use waltz_protocol::id::PartitionId;
use waltz_protocol::locks::PartitionLocalLock;
use waltz_protocol::query::Query;
use waltz_protocol::time::Time;
use waltz_runtime::Clock;
use workspace::{Order, Workspace};

use super::error::EntityError;
use super::kind::Kind;
use super::model::RoundTask;
use super::request;
use super::store::Store;
use crate::connection::channel::call::Call::Spawn;
use crate::connection::client::Client;
use crate::values::error::OnceError;

/// How many names one request to a server can search for.
const NAMES_PER_REQUEST: usize = 64;

/// The drivers of one client, by partition and by whether their entities have code.
#[derive(Default)]
struct Drivers(Mutex<BTreeMap<(PartitionId, bool), Arc<Driver>>>);

pub(super) struct Driver {
    partition: PartitionId,
    clock: Clock,
    state: Mutex<State>,
}

struct State {
    machine: EntityMachine<EntityError>,
    effects: Vec<Effect<EntityError>>,
    numbered_calls: u64,
    calls: ByNumber<CallId, Waiting>,
    /// The store of each handle, and how many entities of unanswered calls it has.
    stores: ByNumber<u64, (Arc<Store>, usize)>,
    /// The workspaces of the rounds that have no task at the moment.
    workspaces: ByNumber<RoundId, Box<Workspace>>,
    /// Provides the client and the executor. An idle driver has none, because the client owns the driver.
    host: Option<Arc<Store>>,
    /// When the timer task wakes the machine.
    alarm: Option<Time>,
}

struct Waiting {
    call: Arc<Call>,
    caller: oneshot::Sender<Answer<EntityError>>,
}

/// What has to be done after a step, once the lock is released.
#[derive(Default)]
struct Aftermath {
    host: Option<Arc<Store>>,
    ended: Vec<Workspace>,
    answers: Vec<(Waiting, Answer<EntityError>)>,
    work: Vec<Work>,
    alarm: Option<Time>,
}

enum Work {
    Task(RoundId, Box<Workspace>, Order),
    Search(Vec<PartitionLocalLock>),
}

impl Driver {
    pub(super) fn of(kind: &Kind, partition: PartitionId) -> Arc<Self> {
        let drivers = kind.client.shared.extensions.get::<Drivers>();
        let mut drivers = drivers.0.lock().unwrap_or_else(PoisonError::into_inner);
        let new = || {
            let max_calls = kind.owner.shared.permits.most_calls();
            let state = State {
                machine: EntityMachine::new(Config {
                    client: if kind.has_code { kind.client.id() } else { ANY_REMOTE_CALLER },
                    max_calls,
                    planted: kind.planted,
                }),
                effects: Vec::new(),
                numbered_calls: 0,
                calls: ByNumber::default(),
                stores: ByNumber::default(),
                workspaces: ByNumber::default(),
                host: None,
                alarm: None,
            };
            Arc::new(Self { partition, clock: kind.client.clock.clone(), state: Mutex::new(state) })
        };
        drivers.entry((partition, kind.has_code)).or_insert_with(new).clone()
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Queues a call at its first poll, and returns its answer. Dropping the future cancels the call.
    pub(super) async fn call(
        self: Arc<Self>,
        call: Call,
        deadline: Option<Time>,
    ) -> Answer<EntityError> {
        let job = call.staging.as_ref().map(|staging| {
            let driver = self.clone();
            staging.begin_call(move |job| driver.step(Input::JobEnded(job)))
        });
        let described = waltz_entities::Call { entities: call.entities.clone(), deadline, job };
        let (caller, answer) = oneshot::channel();
        let (id, aftermath) = {
            let mut state = self.state();
            let id = state.admit(call, caller);
            (id, self.step_locked(&mut state, Input::Call(id, described)))
        };
        let mut cancellation = Cancellation(&self, Some(id));
        self.finish_step(aftermath, false);
        let answer = answer.await.unwrap_or(Answer::Failed(EntityError::Abandoned));
        cancellation.1 = None;
        answer
    }

    fn step(self: &Arc<Self>, input: Input<EntityError>) {
        let aftermath = self.step_locked(&mut self.state(), input);
        self.finish_step(aftermath, false);
    }

    fn step_locked(&self, state: &mut State, input: Input<EntityError>) -> Aftermath {
        let mut effects = std::mem::take(&mut state.effects);
        let stepping =
            AssertUnwindSafe(|| state.machine.step(self.clock.now(), input, &mut effects));
        if let Err(panic) = catch_unwind(stepping) {
            // The callers must not wait for a machine whose assertion has failed.
            state.calls.clear();
            resume_unwind(panic);
        }
        let mut aftermath = Aftermath::default();
        for effect in effects.drain(..) {
            match effect {
                Effect::Perform(round, task) => {
                    aftermath.work.push(state.work_for(self.partition, round, task))
                }
                Effect::Search(names) => aftermath.work.push(Work::Search(names)),
                Effect::EndRound(round) => {
                    aftermath.ended.extend(state.workspaces.remove(&round).map(|it| *it))
                }
                Effect::Answer(id, answer) => aftermath.answers.push((state.dismiss(id), answer)),
            }
        }
        state.effects = effects;
        aftermath.alarm =
            state.machine.next_wake().filter(|wake| state.alarm.is_none_or(|alarm| *wake < alarm));
        state.alarm = aftermath.alarm.or(state.alarm);
        aftermath.host =
            if state.machine.is_idle() { state.host.take() } else { state.host.clone() };
        aftermath
    }

    /// Starts the work of a step. With `keeps_one`, it returns one piece for the caller to go on with.
    fn finish_step(self: &Arc<Self>, aftermath: Aftermath, keeps_one: bool) -> Option<Running> {
        let Aftermath { host, ended, answers, work, alarm } = aftermath;
        ended.into_iter().for_each(Workspace::end);
        for (Waiting { caller, .. }, answer) in answers {
            // The caller may have stopped waiting.
            let _ = caller.send(answer);
        }
        let host = host?;
        // Tasks that a closed client drops tell the machine so.
        let spawn = |task: RoundTask| drop(host.kind.client.calls.send(Spawn(task)));
        if let Some(time) = alarm {
            spawn(Box::pin(Alarm { driver: self.clone(), time, has_rung: false }.ring()));
        }
        let mut running = work.into_iter().map(|work| Running::new(self, &host.kind.client, work));
        let kept = if keeps_one { running.next() } else { None };
        running.filter_map(|it| host.kind.model.try_spawn(Box::pin(it.run()))).for_each(spawn);
        kept
    }
}

impl State {
    fn admit(&mut self, call: Call, caller: oneshot::Sender<Answer<EntityError>>) -> CallId {
        self.numbered_calls += 1;
        let id = CallId(self.numbered_calls);
        for store in &call.stores {
            self.stores.entry(store.cache.number).or_insert_with(|| (store.clone(), 0)).1 += 1;
        }
        self.host.get_or_insert_with(|| call.stores[0].clone());
        self.calls.insert(id, Waiting { call: Arc::new(call), caller });
        id
    }

    fn dismiss(&mut self, id: CallId) -> Waiting {
        let waiting = self.calls.remove(&id).expect("a call is answered once");
        for store in &waiting.call.stores {
            let (_, uses) = self.stores.get_mut(&store.cache.number).expect("it was counted");
            *uses -= 1;
            if *uses == 0 {
                self.stores.remove(&store.cache.number);
            }
        }
        waiting
    }

    fn work_for(&mut self, partition: PartitionId, round: RoundId, task: Task) -> Work {
        let workspace = self.workspaces.remove(&round).unwrap_or_else(|| {
            let host = self.host.as_ref().expect("a driver with a round has a host");
            Box::new(Workspace::new(host.kind.client.clone(), partition))
        });
        let (mut call, mut stores) = (None, Vec::new());
        match &task {
            Task::Decide { call: id, .. } | Task::Apply { call: id, .. } | Task::Stage(id) => {
                call = Some(self.calls[id].call.clone());
            }
            Task::Append(append) => {
                call = self.calls.get(&append.writers[0]).map(|it| it.call.clone())
            }
            Task::Load { entities, .. } => {
                stores.extend(
                    entities
                        .iter()
                        .map(|it| self.stores.get(&it.handle).map(|(store, _)| store.clone())),
                );
            }
            _ => {}
        }
        Work::Task(round, workspace, Order { task, call, stores })
    }
}

/// Cancels a call whose future is dropped.
struct Cancellation<'a>(&'a Arc<Driver>, Option<CallId>);

impl Drop for Cancellation<'_> {
    fn drop(&mut self) {
        self.1.into_iter().for_each(|call| self.0.step(Input::Cancel(call)));
    }
}

/// Work that the machine waits for. If it is dropped unfinished, the machine is told that it was abandoned.
struct Running {
    driver: Arc<Driver>,
    client: Client,
    work: Option<Work>,
    if_dropped: Option<Input<EntityError>>,
}

impl Running {
    fn new(driver: &Arc<Driver>, client: &Client, work: Work) -> Self {
        let if_dropped = match &work {
            Work::Task(round, ..) => Input::Done(*round, Outcome::Failed(EntityError::Abandoned)),
            Work::Search(names) => Input::Searched(Searched {
                end: None,
                names: vec![Err(EntityError::Closed); names.len()],
            }),
        };
        Self {
            driver: driver.clone(),
            client: client.clone(),
            work: Some(work),
            if_dropped: Some(if_dropped),
        }
    }

    async fn run(self) {
        let mut next = Some(self);
        while let Some(running) = next {
            next = running.perform().await;
        }
    }

    async fn perform(mut self) -> Option<Self> {
        let (input, workspace) = match self.work.take().expect("work is performed once") {
            Work::Task(round, mut workspace, order) => {
                (Input::Done(round, workspace.perform(order).await), Some((round, workspace)))
            }
            Work::Search(names) => (
                Input::Searched(
                    Box::pin(search(&self.client, self.driver.partition, &names)).await,
                ),
                None,
            ),
        };
        self.if_dropped = None;
        let mut state = self.driver.state();
        state.workspaces.extend(workspace);
        let aftermath = self.driver.step_locked(&mut state, input);
        drop(state);
        self.driver.finish_step(aftermath, true)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let Some(input) = self.if_dropped.take() else { return };
        // A round's next task waits for the entities that this one holds.
        self.work = None;
        if !std::thread::panicking() || self.client.calls.is_closed() {
            self.driver.step(Input::Close);
        }
        self.driver.step(input);
    }
}

/// Wakes the machine at a time. It does not keep the client open.
struct Alarm {
    driver: Arc<Driver>,
    time: Time,
    has_rung: bool,
}

impl Alarm {
    async fn ring(mut self) {
        let clock = &self.driver.clock;
        clock.sleep(self.time.since(clock.now())).await;
        self.has_rung = true;
        self.driver.state().alarm.take_if(|alarm| *alarm == self.time);
        self.driver.step(Input::Tick);
    }
}

impl Drop for Alarm {
    fn drop(&mut self) {
        if !self.has_rung {
            self.driver.step(Input::Close);
        }
    }
}

/// Performs [`Effect::Search`].
async fn search(
    client: &Client,
    partition: PartitionId,
    names: &[PartitionLocalLock],
) -> Searched<EntityError> {
    let requests = names.chunks(NAMES_PER_REQUEST);
    let results =
        join_all(requests.clone().map(|some| client.earlier_attempts(partition, some))).await;
    let mut searched = Searched { end: None, names: Vec::with_capacity(names.len()) };
    for (some, result) in requests.zip(results) {
        match result {
            Ok(found) => {
                searched.end = searched.end.into_iter().chain([found.newest]).min();
                let attempt = |name: &PartitionLocalLock| {
                    found.transactions.iter().find(|it| it.matches(&Query::new().lock(*name)))
                };
                searched
                    .names
                    .extend(some.iter().map(|name| Ok(attempt(name).map(request::earlier))));
            }
            Err(OnceError::Search(error)) => {
                searched.names.extend(some.iter().map(|_| Err(error.clone().into())))
            }
            Err(OnceError::Append(error)) => {
                searched.names.extend(some.iter().map(|_| Err(error.clone().into())))
            }
        }
    }
    searched
}
