//! Implements the engine's `Model` and `Decision` by sending each operation as a task to Python or Java.
//!
//! | task | answer |
//! |---|---|
//! | `home`, type, key | the key's home |
//! | `initial`, type, new state | |
//! | `copy`, type, new state, state | |
//! | `try_copy`, type, state | |
//! | `restore`, type, new state, snapshot | |
//! | `apply`, type, state or nothing, changes, the decision that has made them or nothing, whether decoding is strict | on failure, how many changes succeeded, and whether the next one was decoded |
//! | `decide`, decision, pairs of type and state | nothing, or a list of changes for each state, the answer to store, and whether a condition still waits; `once` and `attach` may precede it |
//! | `save`, type, state | a snapshot |
//! | `compare`, type, state, other state | nothing, or a list of the path, the detail and whether the difference is certain |
//! | `fields`, type, state | a list of texts |
//! | `contents`, type, state | a list of pairs of a field and a text |
//! | `all`, tasks without an answer | on failure, also the index of the task that has failed |
//! | `drop`, states | |
//! | `forget`, type | |

use std::any::Any;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use waltz_client::Home;
use waltz_client::errors::EntityError;
use waltz_client::untyped_entities::{
    Called, Decision, Difference, Model, Proposal, Rejected, RoundTask, State, Subject, uncopyable,
};
use waltz_client::{Mark, RequestName, TransactionBuilder};

use super::rounds::Rounds;
use crate::draft::Draft;
use crate::engine::{Engine, Listener};
use crate::value::fault::Fault;
use crate::value::{Arguments, Value, list};

/// How long dropped states are collected. A task for each would wake the binding's thread after every commit.
const DROP_DELAY: Duration = Duration::from_millis(10);

pub(super) type Reply = Result<(Arguments, Attached), Failure>;
pub(super) type Task = (Value, Option<oneshot::Sender<Reply>>);

/// An exception of the application.
pub(super) struct Failure {
    pub(super) rejected: Rejected,
    /// Which one of the tasks in `all` has failed.
    pub(super) step: usize,
}

/// What a decision carries besides its changes. It comes in calls of its own, so that an invalid argument fails only
/// that decision and not its whole round.
#[derive(Default)]
pub(super) struct Attached {
    pub(super) names: Vec<RequestName>,
    /// Its first member has the labels and locks for the entities' transaction. The mark is that of its condition.
    pub(super) draft: Option<(Draft, Option<Mark>)>,
}

impl Attached {
    fn into_builder(self, subject: &Subject) -> Option<TransactionBuilder> {
        if self.names.is_empty() && self.draft.is_none() {
            return None;
        }
        let mut builder = subject.builder();
        self.names.into_iter().for_each(|name| _ = builder.once(name));
        if let Some((draft, at)) = self.draft {
            draft.attach(&mut builder);
            at.into_iter().for_each(|at| _ = builder.computed_at(at));
        }
        Some(builder)
    }
}

/// The way to the binding's thread, which all entity types of a client share.
pub(super) struct Remote {
    tasks: mpsc::UnboundedSender<Task>,
    pub(super) closing: Listener,
    numbered: AtomicU64,
    rounds: Arc<Rounds>,
    dropped: mpsc::UnboundedSender<u64>,
}

/// One handle of the binding, which forgets its type after this is dropped.
pub(super) struct RemoteType {
    pub(super) remote: Arc<Remote>,
    pub(super) number: u64,
    /// `None` if the home is a function.
    pub(super) home: Option<Home<String>>,
}

/// An entry in the binding's table of calls.
pub(super) struct RemoteDecision {
    pub(super) remote: Arc<Remote>,
    pub(super) number: u64,
}

/// An entry in the binding's table of states, which is removed after this is dropped.
struct RemoteState {
    number: u64,
    type_number: u64,
    dropped: mpsc::UnboundedSender<u64>,
}

impl Drop for RemoteType {
    fn drop(&mut self) {
        // Without a receiver, the whole table is gone.
        let _ = self.remote.tasks.send((list!["forget", self.number], None));
    }
}

impl Drop for RemoteState {
    fn drop(&mut self) {
        // Without a receiver, the whole table is gone.
        let _ = self.dropped.send(self.number);
    }
}

async fn report_dropped(
    mut dropped: mpsc::UnboundedReceiver<u64>,
    tasks: mpsc::UnboundedSender<Task>,
) {
    while let Some(first) = dropped.recv().await {
        tokio::time::sleep(DROP_DELAY).await;
        let others = std::iter::from_fn(|| dropped.try_recv().ok());
        let numbers: Value = [first].into_iter().chain(others).collect();
        if tasks.send((list!["drop", numbers], None)).is_err() {
            return;
        }
    }
}

impl Remote {
    pub(super) fn new(
        tasks: mpsc::UnboundedSender<Task>,
        closing: Listener,
        runtime: &Engine,
    ) -> Self {
        let (dropped, numbers) = mpsc::unbounded_channel();
        runtime.handle().spawn(report_dropped(numbers, tasks.clone()));
        Self { tasks, closing, numbered: AtomicU64::new(0), rounds: Rounds::new(runtime), dropped }
    }

    async fn reply_to(&self, task: Value) -> Result<Reply, EntityError> {
        let (asked, reply) = oneshot::channel();
        self.tasks.send((task, Some(asked))).map_err(|_| EntityError::Closed)?;
        self.closing.clone().unless(reply).await.and_then(Result::ok).ok_or(EntityError::Closed)
    }

    fn ask<T: 'static>(
        &self,
        task: Value,
        take: fn(&mut Arguments) -> Result<T, Fault>,
    ) -> Called<'_, T> {
        Box::pin(async move { Ok(self.ask_with_attached(task, take).await?.0) })
    }

    async fn ask_with_attached<T>(
        &self,
        task: Value,
        take: fn(&mut Arguments) -> Result<T, Fault>,
    ) -> Result<(T, Attached), EntityError> {
        let reply = self.reply_to(task).await?;
        let (mut answer, attached) =
            reply.map_err(|it| EntityError::Application(it.rejected.reason))?;
        Ok((take(&mut answer).map_err(|it| EntityError::Application(it.to_string()))?, attached))
    }
}

impl RemoteType {
    /// Performs a task that creates a state, whose number it gets.
    fn create(&self, task: impl FnOnce(u64) -> Value) -> Called<'_, State> {
        let number = self.next_state();
        let task = task(number);
        Box::pin(async move {
            self.remote.ask_with_attached(task, |_| Ok(())).await?;
            Ok(self.state(number))
        })
    }

    fn next_state(&self) -> u64 {
        self.remote.numbered.fetch_add(1, Ordering::Relaxed)
    }

    /// Takes over a state that the binding has created.
    fn state(&self, number: u64) -> State {
        Box::new(RemoteState {
            number,
            type_number: self.number,
            dropped: self.remote.dropped.clone(),
        })
    }

    fn applying(
        &self,
        state: Option<u64>,
        changes: &[Bytes],
        origin: Option<&dyn Decision>,
        is_strict: bool,
    ) -> Value {
        let origin = origin
            .and_then(|it| (it as &dyn Any).downcast_ref::<RemoteDecision>())
            .map(|it| it.number);
        list![
            "apply",
            self.number,
            state,
            Value::from_iter(changes.iter().cloned()),
            origin,
            is_strict
        ]
    }
}

fn remote(state: &State) -> &RemoteState {
    state.downcast_ref().expect("a binding's client has only the binding's types")
}

impl Model for RemoteType {
    fn try_spawn(&self, task: RoundTask) -> Option<RoundTask> {
        self.remote.rounds.start(task)
    }

    fn home<'a>(&'a self, key: &'a str) -> Called<'a, String> {
        self.remote.ask(list!["home", self.number, key], |it| it.text("a home"))
    }

    fn declared_home(&self, _: &str) -> Option<Home<String>> {
        self.home.clone()
    }

    fn initial(&self) -> Called<'_, State> {
        self.create(|new| list!["initial", self.number, new])
    }

    fn copy<'a>(&'a self, state: &'a State) -> Called<'a, State> {
        self.create(|new| list!["copy", self.number, new, remote(state).number])
    }

    fn try_copy<'a>(&'a self, state: &'a State) -> Called<'a, ()> {
        self.remote.ask(list!["try_copy", self.number, remote(state).number], |_| Ok(()))
    }

    fn apply<'a>(
        &'a self,
        state: Option<&'a mut State>,
        changes: &'a [Bytes],
        origin: Option<&'a dyn Decision>,
        is_strict: bool,
    ) -> Called<'a, Option<Rejected>> {
        let task =
            self.applying(state.map(|state| remote(state).number), changes, origin, is_strict);
        Box::pin(async move { Ok(self.remote.reply_to(task).await?.err().map(|it| it.rejected)) })
    }

    fn derive<'a>(
        &'a self,
        state: &'a State,
        changes: &'a [Bytes],
        origin: Option<&'a dyn Decision>,
    ) -> Called<'a, State> {
        let new = self.next_state();
        let steps = list![
            list!["copy", self.number, new, remote(state).number],
            self.applying(Some(new), changes, origin, true),
            list!["try_copy", self.number, new]
        ];
        Box::pin(async move {
            let Err(Failure { rejected, step }) = self.remote.reply_to(list!["all", steps]).await?
            else {
                return Ok(self.state(new));
            };
            if step == 0 {
                return Err(EntityError::Application(rejected.reason));
            }
            drop(self.state(new));
            Err(if step == 1 {
                rejected.into_refusal()
            } else {
                uncopyable(EntityError::Application(rejected.reason))
            })
        })
    }

    fn save<'a>(&'a self, state: &'a State) -> Called<'a, Bytes> {
        self.remote
            .ask(list!["save", self.number, remote(state).number], |it| it.bytes("a snapshot"))
    }

    fn restore(&self, snapshot: Bytes) -> Called<'_, State> {
        self.create(|new| list!["restore", self.number, new, snapshot])
    }

    fn compare<'a>(&'a self, state: &'a State, other: &'a State) -> Called<'a, Option<Difference>> {
        let task = list!["compare", self.number, remote(state).number, remote(other).number];
        self.remote.ask(task, |it| it.optional(take_difference))
    }

    fn fields<'a>(&'a self, state: &'a State) -> Called<'a, Vec<String>> {
        self.remote.ask(list!["fields", self.number, remote(state).number], |it| {
            it.each("fields", |it| it.text("fields"))
        })
    }

    fn contents<'a>(&'a self, state: &'a State) -> Called<'a, Vec<(String, String)>> {
        self.remote.ask(list!["contents", self.number, remote(state).number], |it| {
            it.pairs("a field and its content")
        })
    }
}

impl Decision for RemoteDecision {
    fn run<'a>(&'a self, states: &'a [&'a State], subject: &'a Subject) -> Called<'a, Proposal> {
        let states =
            states.iter().map(|state| remote(state)).map(|it| list![it.type_number, it.number]);
        let task = list!["decide", self.number, Value::from_iter(states)];
        Box::pin(async move {
            let (proposal, attached) =
                self.remote.ask_with_attached(task, |it| it.optional(take_proposal)).await?;
            Ok(Proposal { builder: attached.into_builder(subject), ..proposal.unwrap_or_default() })
        })
    }
}

fn take_proposal(arguments: &mut Arguments) -> Result<Proposal, Fault> {
    let mut fields = arguments.list("the result of a decision")?;
    let lists = fields.each("changes", |it| it.each("changes", |it| it.bytes("a change")))?;
    let changes = lists
        .into_iter()
        .enumerate()
        .flat_map(|(index, its)| its.into_iter().map(move |data| (index, data)));
    Ok(Proposal {
        changes: changes.collect(),
        builder: None,
        lost_after: None,
        answer: fields.optional(|it| it.text("an answer"))?,
        waits: fields.flag("whether it waits")?,
    })
}

fn take_difference(arguments: &mut Arguments) -> Result<Difference, Fault> {
    let mut fields = arguments.list("a difference")?;
    Ok(Difference {
        path: fields.text("a path")?,
        detail: fields.text("a detail")?,
        is_certain: fields.flag("whether it is certain")?,
    })
}
