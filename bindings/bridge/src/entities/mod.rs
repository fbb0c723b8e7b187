//! The entities of a client, for Python and Java. The Rust client's engine makes all decisions about the log.
//!
//! The binding keeps types, states and decisions in tables, by number. One of its threads fetches the tasks of `remote.rs`
//! with `next`, and replies to each with `answer` or `fail`. A reply returns the next task if one is ready, and only
//! otherwise does the thread call `next` again.

pub(crate) mod decoding;
mod remote;
mod rounds;

use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::pin;
use std::sync::{Arc, Mutex, Once};
use std::time::Duration;

use remote::{Attached, Failure, Remote, RemoteDecision, RemoteType, Reply, Task};
use rounds::continue_here;
use tokio::sync::{mpsc, oneshot};
use tracing::dispatcher::{self, WeakDispatch};
use waltz_client::errors::EntityError;
use waltz_client::gate::Unhandled;
use waltz_client::untyped_entities::{
    CallOptions, Earlier, Engine, Rejected, Target as Entity, keyed_changes,
};
use waltz_client::{
    AppendRequest, Client, Home, LockId, LockKind, Request, Transaction, TransactionId,
};

use crate::draft::{Draft, take_request_name};
use crate::engine::{self, Listener, locked};
use crate::running_jobs::RunningJobs;
use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list, lock_kind_name};
use crate::workers::take_handler;

pub(crate) struct Entities {
    client: Client,
    remote: Arc<Remote>,
    /// The engine of each handle, by the binding's number.
    types: Mutex<BTreeMap<u64, Engine>>,
    tasks: tokio::sync::Mutex<mpsc::UnboundedReceiver<Task>>,
    /// Takes the reply to the task that was fetched last.
    asked: Mutex<Option<oneshot::Sender<Reply>>>,
    /// What that task has attached so far.
    attached: Mutex<Attached>,
    jobs: RunningJobs,
    /// How long a wait for the read model takes, unless the call has a timeout.
    request_timeout: Duration,
    log: WeakDispatch,
    decrypt_warning: Once,
}

/// An entity, as the binding has named it.
struct Named {
    engine: Engine,
    key: String,
    home: String,
}

impl Named {
    fn entity(&self) -> Entity<'_> {
        Entity { engine: &self.engine, key: &self.key, home: &self.home }
    }
}

impl Entities {
    pub(crate) fn start(
        client: &Client,
        runtime: &engine::Engine,
        closing: Listener,
        jobs: RunningJobs,
        request_timeout: Duration,
    ) -> Call {
        let (sender, tasks) = mpsc::unbounded_channel();
        Call::answer(Arc::new(Self {
            client: client.clone(),
            remote: Arc::new(Remote::new(sender, closing, runtime)),
            types: Mutex::default(),
            tasks: tasks.into(),
            asked: Mutex::default(),
            attached: Mutex::default(),
            jobs,
            request_timeout,
            log: runtime.log().clone(),
            decrypt_warning: Once::new(),
        }))
    }

    /// Takes the type's number, its kind, its number of partitions, and optionally the cache's capacity, either the
    /// snapshot version or the identity of the code, and the form and text of a declared home.
    fn open(&self, mut arguments: Arguments) -> Result<(), Fault> {
        let number = arguments.number("a type")?;
        let kind = arguments.text("the kind")?;
        let partitions = arguments.number("partitions")?;
        if kind.is_empty() || partitions == 0 {
            return Err(Fault::invalid("entities need a kind and at least one partition"));
        }
        let capacity = arguments.optional(|it| it.number("the capacity"))?;
        let version = arguments.optional(|it| it.number("the snapshot version"))?;
        let code = arguments.optional(|it| it.bytes("the identity of the code"))?;
        let form = arguments.optional(|it| it.text("the form of the home"))?;
        let text = arguments.optional(|it| it.text("the text of the home"))?;
        let home = match (form.as_deref(), text) {
            (None, _) => None,
            (Some("key"), _) => Some(Home::Key),
            (Some("before"), Some(separator)) => Some(Home::Before(separator)),
            (Some("constant"), Some(home)) => Some(Home::Constant(home)),
            (Some(form), _) => {
                return Err(Fault::invalid(format!("{form:?} is no form of a home")));
            }
        };
        let model = Arc::new(RemoteType { remote: self.remote.clone(), number, home });
        let engine = Engine::new(self.client.clone(), &kind, model, partitions);
        let engine = version
            .into_iter()
            .fold(capacity.into_iter().fold(engine, Engine::capacity), Engine::snapshots);
        let engine = code.as_deref().into_iter().fold(engine, Engine::snapshots_of_code);
        locked(&self.types).insert(number, engine);
        Ok(())
    }

    fn take_type(&self, arguments: &mut Arguments) -> Result<Engine, Fault> {
        locked(&self.types).get(&arguments.number("a type")?).cloned().ok_or_else(Fault::closed)
    }

    /// Takes a type, a key and its home.
    fn take_entity(&self, arguments: &mut Arguments) -> Result<Named, Fault> {
        Ok(Named {
            engine: self.take_type(arguments)?,
            key: arguments.text("a key")?,
            home: arguments.text("a home")?,
        })
    }

    /// Takes the decision's number, its entities, and optionally its job, its timeout, its request name and its
    /// fingerprint, then the job whose handler calls, and the labels of the caller's trace.
    /// A decision that was discarded because of a request name returns the earlier transaction and its answer.
    fn decide(&self, mut arguments: Arguments) -> Result<Call, Fault> {
        let decision =
            RemoteDecision { remote: self.remote.clone(), number: arguments.number("a decision")? };
        let entities =
            arguments.each("entities", |it| self.take_entity(&mut it.list("an entity")?))?;
        if entities.is_empty() {
            return Err(Fault::invalid("a decision needs at least one key"));
        }
        let staging = arguments.optional(|it| self.jobs.find(it.number("a job")?))?;
        let timeout = arguments.optional(|it| it.duration("a timeout"))?;
        let request = arguments.optional(|it| it.text("a request name"))?.map(Request::new);
        let fingerprint = arguments.optional(|it| it.bytes("a fingerprint"))?;
        let request =
            request.map(|request| fingerprint.into_iter().fold(request, Request::fingerprint));
        let handler = take_handler(&mut arguments)?;
        let trace = arguments.optional(|it| it.pairs("a label"))?.unwrap_or_default();
        Ok(Call::polled(async move {
            let targets = Vec::from_iter(entities.iter().map(Named::entity));
            let mut deciding = pin!(Engine::decide(
                &targets,
                Arc::new(decision),
                CallOptions { request, staging, timeout, trace }
            ));
            let deciding = poll_fn(|cx| continue_here(|| deciding.as_mut().poll(cx)));
            let earlier = match handler {
                Some(handler) => handler.run(deciding).await?,
                None => deciding.await?,
            };
            Ok(earlier.map(|Earlier { id, answer, .. }| list![id, answer]).into())
        }))
    }

    /// Returns the next task, or nothing once the client is closed.
    async fn next(&self) -> Option<Value> {
        let task = self.remote.closing.clone().unless(self.tasks.lock().await.recv()).await??;
        Some(self.hand_out(task))
    }

    /// Returns the next task if that needs no waiting.
    fn try_next(&self) -> Option<Value> {
        if self.remote.closing.has_happened() {
            return None;
        }
        let task = self.tasks.try_lock().ok()?.try_recv().ok()?;
        Some(self.hand_out(task))
    }

    fn hand_out(&self, (task, asked): Task) -> Value {
        *locked(&self.asked) = asked;
        task
    }

    fn reply(&self, reply: Result<Arguments, Failure>) -> Call {
        let attached = std::mem::take(&mut *locked(&self.attached));
        let asked = locked(&self.asked).take();
        if let Some(asked) = asked {
            // The client may have been closed meanwhile.
            continue_here(|| _ = asked.send(reply.map(|answer| (answer, attached))));
        }
        Call::answer(self.try_next())
    }
}

impl Target for Entities {
    fn call(self: Arc<Self>, name: &str, mut arguments: Arguments) -> Result<Call, Fault> {
        Ok(match name {
            "next" => Call::polled(async move { Ok(self.next().await.into()) }),
            "answer" => self.reply(Ok(arguments)),
            "fail" => {
                let reason = arguments.text("a message")?;
                let index = arguments.number("a count")?;
                let was_decoded = arguments.flag("whether the change was decoded")?;
                let step = arguments.number("a step")?;
                self.reply(Err(Failure { rejected: Rejected { index, reason, was_decoded }, step }))
            }
            "once" => {
                let name = take_request_name(&mut arguments)?;
                locked(&self.attached).names.push(name);
                Call::answer(())
            }
            "attach" => {
                let at = arguments.optional(Arguments::mark)?;
                let draft = Draft::take(&mut arguments)?;
                locked(&self.attached).draft = Some((draft, at));
                Call::answer(())
            }
            // It precedes each `decrypt` in an entity's `apply`, and takes whether the change is new. A stored change must
            // not block its entity.
            "before_decrypt" => {
                if arguments.flag("whether the change is new")? {
                    return Err(Fault::invalid(Unhandled::DecryptInEntity));
                }
                self.decrypt_warning.call_once(|| {
                    let _log = self.log.upgrade().map(|log| dispatcher::set_default(&log));
                    tracing::warn!(
                        "{}; new changes that do so are refused",
                        Unhandled::DecryptInEntity
                    );
                });
                Call::answer(())
            }
            "close" => {
                let forgotten = locked(&self.types).remove(&arguments.number("a type")?);
                drop(forgotten);
                Call::answer(())
            }
            _ if self.remote.closing.has_happened() => return Err(Fault::closed()),
            // These calls are not spawned, because a task that ends with the client could not report a doubt.
            "decide" => self.decide(arguments)?,
            "open" => Call::answer(self.open(arguments)?),
            "repair" => {
                let named = self.take_entity(&mut arguments)?;
                let id = TransactionId(arguments.number("an id")?);
                let changes = arguments.each("changes", |it| it.bytes("a change"))?;
                let reason = arguments.text("the reason")?;
                let timeout = arguments.optional(|it| it.duration("a timeout"))?;
                Call::polled(async move {
                    Ok(named.entity().repair(id, &changes, &reason, timeout).await?.into())
                })
            }
            // Takes an entity, the number of the decision that is the condition, the timeout, and optionally a job.
            "wait_until" => {
                let named = self.take_entity(&mut arguments)?;
                let number = arguments.number("a decision")?;
                let condition = Arc::new(RemoteDecision { remote: self.remote.clone(), number });
                let timeout = arguments.duration("a timeout")?;
                let staging = arguments.optional(|it| self.jobs.find(it.number("a job")?))?;
                Call::polled(async move {
                    Ok(named.entity().wait_until(condition, timeout, staging).await?.into())
                })
            }
            "wait_until_applied" => {
                let named = self.take_entity(&mut arguments)?;
                let timeout = arguments.optional(|it| it.duration("a timeout"))?;
                let timeout = timeout.unwrap_or(self.request_timeout);
                Call::polled(
                    async move { Ok(named.entity().wait_until_applied(timeout).await?.into()) },
                )
            }
            "is_strict" => {
                let engine = self.take_type(&mut arguments)?;
                let (partition, id) = (arguments.partition()?, arguments.number("an id")?);
                Call::polled(async move {
                    Ok(engine.is_strict(partition, TransactionId(id)).await?.into())
                })
            }
            // Takes a type, and whether the check runs only by default. Returns why it has failed, or nothing.
            "check" => Call::polled(async move {
                let engine = self.take_type(&mut arguments)?;
                let by_default = arguments.flag("whether the check runs by default")?;
                Ok(match engine.check().await {
                    Ok(_) => Value::Nothing,
                    Err(mistake @ EntityError::Mistake { .. }) => mistake.to_string().into(),
                    Err(error) if by_default => {
                        let _log = self.log.upgrade().map(|log| dispatcher::set_default(&log));
                        tracing::warn!(%error, "Waltz's check of entities could not run");
                        Value::Nothing
                    }
                    Err(error) => {
                        format!("Waltz's check of entities could not run: {error}").into()
                    }
                })
            }),
            _ => return Err(Fault::unknown(name)),
        })
    }
}

/// Lists the keys and changes of a transaction. Takes the kind, and the transaction's partition, id, data, event,
/// labels and locks.
pub(crate) fn changes(mut arguments: Arguments) -> Result<Call, Fault> {
    let kind = arguments.text("the kind")?;
    let partition = arguments.partition()?;
    let id = TransactionId(arguments.number("an id")?);
    let mut request = AppendRequest::new(arguments.bytes("data")?);
    request = request.event(arguments.optional(|it| it.text("an event"))?.unwrap_or_default());
    for (name, text) in arguments.pairs("a label")? {
        request = request.label(name, text);
    }
    for mut lock in arguments.each("locks", |it| it.pair("a lock"))? {
        if lock.text("the kind of a lock")? != lock_kind_name(LockKind::Read) {
            request = request.append_lock(LockId(lock.number::<i64>("a lock")?.cast_unsigned()));
        }
    }
    let transaction = Transaction::new(partition, id, request).map_err(Fault::invalid)?;
    Ok(Call::polled(async move {
        let changes = keyed_changes(&kind, &transaction).await?;
        Ok(changes.into_iter().map(|(key, data)| list![key, data]).collect())
    }))
}
