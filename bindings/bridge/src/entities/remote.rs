//! Implements the engine's `Model` by sending each operation as a task to Python or Java.
//!
//! | task | answer |
//! |---|---|
//! | `home`, key | the key's home |
//! | `initial`, new state | |
//! | `copy`, new state, state | |
//! | `restore`, new state, snapshot | |
//! | `apply`, state or nothing, changes | on failure, how many changes succeeded |
//! | `decide`, decision, states | a list of changes for each state, or nothing; `once` and `attach` may precede it |
//! | `save`, state | a snapshot |
//! | `compare`, state, other state | nothing, or a list of the path, the detail and whether the difference is certain |
//! | `fields`, state | a list of texts |
//! | `contents`, state | a list of pairs of a field and a text |
//! | `drop`, states | |

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use waltz_client::errors::EntityError;
use waltz_client::untyped_entities::{Difference, Model, Proposal, Rejected, RoundTask, Subject};
use waltz_client::{Mark, RequestName, TransactionBuilder};

use super::rounds::Rounds;
use crate::draft::Draft;
use crate::engine::{Engine, Listener};
use crate::value::fault::Fault;
use crate::value::{Arguments, Value, list};

/// How long dropped states are collected. A task for each would wake the binding's thread after every commit.
const DROP_DELAY: Duration = Duration::from_millis(10);

pub(super) type Reply = Result<(Arguments, Attached), Rejected>;
pub(super) type Task = (Value, Option<oneshot::Sender<Reply>>);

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

#[derive(Clone)]
pub(super) struct Remote {
    kind: Arc<str>,
    tasks: mpsc::UnboundedSender<Task>,
    entities_closing: Listener,
    client_closing: Listener,
    numbered: Arc<AtomicU64>,
    rounds: Arc<Rounds>,
    dropped: mpsc::UnboundedSender<u64>,
}

/// An entry in the binding's table of states, which is removed after this is dropped.
pub(super) struct RemoteState {
    number: u64,
    dropped: mpsc::UnboundedSender<u64>,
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
        kind: String,
        tasks: mpsc::UnboundedSender<Task>,
        entities_closing: Listener,
        client_closing: Listener,
        runtime: &Engine,
    ) -> Self {
        let (dropped, numbers) = mpsc::unbounded_channel();
        runtime.handle().spawn(report_dropped(numbers, tasks.clone()));
        Self {
            kind: kind.into(),
            tasks,
            entities_closing,
            client_closing,
            numbered: Arc::default(),
            rounds: Rounds::new(runtime),
            dropped,
        }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.entities_closing.has_happened() || self.client_closing.has_happened()
    }

    pub(super) async fn unless_closed<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let entities = self.entities_closing.clone();
        let client = self.client_closing.clone();
        entities.unless(client.unless(work)).await?
    }

    async fn reply_to(&self, task: Value) -> Result<Reply, EntityError> {
        let (asked, reply) = oneshot::channel();
        self.tasks.send((task, Some(asked))).map_err(|_| EntityError::Closed)?;
        self.unless_closed(reply).await.and_then(Result::ok).ok_or(EntityError::Closed)
    }

    async fn ask<T>(
        &self,
        task: Value,
        take: fn(&mut Arguments) -> Result<T, Fault>,
    ) -> Result<T, EntityError> {
        Ok(self.ask_with_attached(task, take).await?.0)
    }

    async fn ask_with_attached<T>(
        &self,
        task: Value,
        take: fn(&mut Arguments) -> Result<T, Fault>,
    ) -> Result<(T, Attached), EntityError> {
        let reply = self.reply_to(task).await?;
        let (mut answer, attached) = reply.map_err(|it| EntityError::Application(it.reason))?;
        Ok((take(&mut answer).map_err(|it| EntityError::Application(it.to_string()))?, attached))
    }

    async fn create(&self, task: impl FnOnce(u64) -> Value) -> Result<RemoteState, EntityError> {
        let number = self.numbered.fetch_add(1, Ordering::Relaxed);
        self.ask(task(number), |_| Ok(())).await?;
        Ok(RemoteState { number, dropped: self.dropped.clone() })
    }
}

impl Model for Remote {
    type State = RemoteState;
    type Decision = u64;

    fn kind(&self) -> &str {
        &self.kind
    }

    fn try_spawn(&self, task: RoundTask) -> Option<RoundTask> {
        self.rounds.start(task)
    }

    async fn home(&self, key: &str) -> Result<String, EntityError> {
        self.ask(list!["home", key], |it| it.text("a home")).await
    }

    async fn initial(&self) -> Result<RemoteState, EntityError> {
        self.create(|new| list!["initial", new]).await
    }

    async fn copy(&self, state: &RemoteState) -> Result<RemoteState, EntityError> {
        self.create(|new| list!["copy", new, state.number]).await
    }

    async fn apply(
        &self,
        state: Option<&mut RemoteState>,
        changes: &[Bytes],
    ) -> Result<Option<Rejected>, EntityError> {
        let task = list![
            "apply",
            state.map(|state| state.number),
            Value::from_iter(changes.iter().cloned())
        ];
        Ok(self.reply_to(task).await?.err())
    }

    async fn decide(
        &self,
        decision: &u64,
        states: &[&RemoteState],
        subject: &Subject,
    ) -> Result<Proposal, EntityError> {
        let task =
            list!["decide", *decision, Value::from_iter(states.iter().map(|state| state.number))];
        let lists = self.ask_with_attached(task, |it| {
            it.each("changes", |it| it.each("changes", |it| it.bytes("a change")))
        });
        let (lists, attached) = lists.await?;
        let entities = lists.into_iter().enumerate();
        let changes =
            entities.flat_map(|(index, its)| its.into_iter().map(move |data| (index, data)));
        Ok(Proposal { changes: changes.collect(), builder: attached.into_builder(subject) })
    }

    async fn save(&self, state: &RemoteState) -> Result<Bytes, EntityError> {
        self.ask(list!["save", state.number], |it| it.bytes("a snapshot")).await
    }

    async fn restore(&self, snapshot: Bytes) -> Result<RemoteState, EntityError> {
        self.create(|new| list!["restore", new, snapshot]).await
    }

    async fn compare(
        &self,
        state: &RemoteState,
        other: &RemoteState,
    ) -> Result<Option<Difference>, EntityError> {
        self.ask(list!["compare", state.number, other.number], |it| it.optional(take_difference))
            .await
    }

    async fn fields(&self, state: &RemoteState) -> Result<Vec<String>, EntityError> {
        self.ask(list!["fields", state.number], |it| it.each("fields", |it| it.text("fields")))
            .await
    }

    async fn contents(&self, state: &RemoteState) -> Result<Vec<(String, String)>, EntityError> {
        self.ask(list!["contents", state.number], |it| it.pairs("a field and its content")).await
    }
}

fn take_difference(arguments: &mut Arguments) -> Result<Difference, Fault> {
    let mut fields = arguments.list("a difference")?;
    Ok(Difference {
        path: fields.text("a path")?,
        detail: fields.text("a detail")?,
        is_certain: fields.flag("whether it is certain")?,
    })
}
