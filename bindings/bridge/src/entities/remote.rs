//! Implements the engine's `Model` by sending each operation as a task to Python or Java.
//!
//! | task | answer |
//! |---|---|
//! | `home`, key | the key's home |
//! | `initial`, new state | |
//! | `copy`, new state, state | |
//! | `restore`, new state, snapshot | |
//! | `apply`, state or nothing, changes | on failure, how many changes succeeded |
//! | `decide`, decision, states | a list of changes for each state, or nothing |
//! | `save`, state | a snapshot |
//! | `drop`, state | |

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use tokio::sync::{mpsc, oneshot};
use waltz_client::EntityError;
use waltz_client::untyped_entities::{Change, Model, Rejected};

use crate::engine::Listener;
use crate::fault::Fault;
use crate::value::{Arguments, Value, list};

pub(super) type Reply = Result<Arguments, Rejected>;
pub(super) type Task = (Value, Option<oneshot::Sender<Reply>>);

#[derive(Clone)]
pub(super) struct Remote {
    kind: Arc<str>,
    tasks: mpsc::UnboundedSender<Task>,
    /// The closing of the entities, and of their client.
    closing: [Listener; 2],
    numbered: Arc<AtomicU64>,
}

/// An entry in the binding's table of states, which is removed when this is dropped.
pub(super) struct RemoteState {
    number: u64,
    tasks: mpsc::UnboundedSender<Task>,
}

impl Drop for RemoteState {
    fn drop(&mut self) {
        // Without a receiver, the whole table is gone.
        let _ = self.tasks.send((list!["drop", self.number], None));
    }
}

impl Remote {
    pub(super) fn new(
        kind: String,
        tasks: mpsc::UnboundedSender<Task>,
        closing: [Listener; 2],
    ) -> Self {
        Self { kind: kind.into(), tasks, closing, numbered: Arc::default() }
    }

    pub(super) fn is_closed(&self) -> bool {
        self.closing.iter().any(Listener::has_happened)
    }

    pub(super) async fn unless_closed<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let [entities, client] = self.closing.clone();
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
        let answer = self.reply_to(task).await?.map_err(|rejected| rejected.reason);
        answer
            .and_then(|mut it| take(&mut it).map_err(|fault| fault.to_string()))
            .map_err(EntityError::Application)
    }

    async fn create(&self, task: impl FnOnce(u64) -> Value) -> Result<RemoteState, EntityError> {
        let number = self.numbered.fetch_add(1, Ordering::Relaxed);
        self.ask(task(number), |_| Ok(())).await?;
        Ok(RemoteState { number, tasks: self.tasks.clone() })
    }
}

impl Model for Remote {
    type State = RemoteState;
    type Decision = u64;

    fn kind(&self) -> &str {
        &self.kind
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
    ) -> Result<Vec<Change>, EntityError> {
        let task =
            list!["decide", *decision, Value::from_iter(states.iter().map(|state| state.number))];
        let lists = self
            .ask(task, |it| it.each("changes", |it| it.each("changes", |it| it.bytes("a change"))));
        let entities = lists.await?.into_iter().enumerate();
        Ok(entities
            .flat_map(|(index, its)| its.into_iter().map(move |data| (index, data)))
            .collect())
    }

    async fn save(&self, state: &RemoteState) -> Result<Bytes, EntityError> {
        self.ask(list!["save", state.number], |it| it.bytes("a snapshot")).await
    }

    async fn restore(&self, snapshot: Bytes) -> Result<RemoteState, EntityError> {
        self.create(|new| list!["restore", new, snapshot]).await
    }
}
