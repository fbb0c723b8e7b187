//! Sends tasks (callbacks and executions of decisions) to the Python or Java application, and receives its answers.

use std::pin::pin;
use std::sync::{Arc, Mutex};

use futures_util::future::{Either, select};
use tokio::sync::{mpsc, oneshot};
use waltz_client::errors::{DatabaseWentBack, StaleSnapshot};
use waltz_client::workers::{FinalFailure, UnreadableChange};
use waltz_client::{
    CallbackError, FeedStart, Fingerprint, Mark, NotYetKnown, RequestName, Start, StoredFact,
    TransactionBuilder,
};
use waltz_marks::Guard;

use crate::draft::{Draft, take_request_name};
use crate::engine::{Listener, locked};
use crate::marks::Running;
use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value};

/// The application's answer to a task.
pub(crate) enum Answer {
    Done,
    Position(FeedStart),
    /// `None` from callbacks that are not a database integration.
    StoredMark(Option<Mark>),
    Fact(StoredFact),
    Fingerprint(Fingerprint),
    /// With the mark of the state that was read, if it is known.
    Append(Draft, Option<Mark>),
    /// After so many transactions of a batch were applied.
    Failed(usize, CallbackError),
    /// The answer of a decision that has named its request.
    Named(Vec<RequestName>, Box<Answer>),
    /// The answer of a decision that has executed a statement in a snapshot.
    AfterRead(Box<Answer>),
}

impl Answer {
    /// Waits for an answer, and fails without one. A client that closes waits no longer, because its application may
    /// close it from within a task.
    pub(crate) async fn unless_closing(
        closing: &Listener,
        asking: impl Future<Output = Option<Self>>,
    ) -> Self {
        let answer = closing.clone().unless(asking).await.flatten();
        answer.unwrap_or_else(|| Self::Failed(0, Fault::closed().into()))
    }

    /// The error, where another answer was due.
    pub(crate) fn into_error(self) -> CallbackError {
        match self {
            Self::Failed(_, error) => error,
            _ => Fault::failed("the binding's answer does not match the task").into(),
        }
    }

    /// Passes a decision's answer to its builder, and returns whether it appends.
    pub(crate) fn build(self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        match self {
            Self::Named(names, answer) => {
                names.into_iter().for_each(|name| _ = builder.once(name));
                answer.build(builder)
            }
            Self::AfterRead(answer) => {
                builder.note_database_read();
                answer.build(builder)
            }
            Self::Append(draft, at) => {
                draft.build(builder);
                if let Some(at) = at {
                    builder.computed_at(at);
                }
                Ok(true)
            }
            other => other.into_result().map(|()| false),
        }
    }

    pub(crate) fn into_result(self) -> Result<(), CallbackError> {
        match self {
            Self::Done => Ok(()),
            other => Err(other.into_error()),
        }
    }
}

/// Takes the kind and the message of an application's exception.
pub(crate) fn take_error(arguments: &mut Arguments) -> Result<CallbackError, Fault> {
    let kind = arguments.optional(|it| it.text("a kind"))?;
    let message = arguments.text("a message")?;
    Ok(match kind.as_deref() {
        Some("not_yet_known") => NotYetKnown::new(message).into(),
        Some("went_back") => DatabaseWentBack::new(message).into(),
        Some("final") => FinalFailure::new(Fault::of_application(message)).into(),
        Some("unreadable") => UnreadableChange(Fault::of_application(message).into()).into(),
        Some("stale") => StaleSnapshot::new(message).into(),
        _ => Fault::of_application(message).into(),
    })
}

/// Takes the answer to one task. Without one, the task fails when this is dropped.
pub(crate) struct Asker(Mutex<Option<Pending>>);

/// What a decision has declared before its answer.
struct Pending {
    asked: oneshot::Sender<Answer>,
    names: Vec<RequestName>,
    snapshots: Vec<Guard>,
}

impl Asker {
    pub(crate) fn new() -> (Arc<Self>, oneshot::Receiver<Answer>) {
        let (asked, answer) = oneshot::channel();
        let pending = Pending { asked, names: Vec::new(), snapshots: Vec::new() };
        (Arc::new(Self(Mutex::new(Some(pending)))), answer)
    }

    /// Fails the task, unless it has been answered.
    pub(crate) fn give_up(&self) {
        drop(locked(&self.0).take());
    }
}

impl Target for Asker {
    fn call(self: Arc<Self>, name: &str, mut arguments: Arguments) -> Result<Call, Fault> {
        let answer = match name {
            // These two precede the answer.
            "once" => {
                let name = take_request_name(&mut arguments)?;
                locked(&self.0).iter_mut().for_each(|pending| pending.names.push(name));
                return Ok(Call::answer(()));
            }
            "reads_through" => {
                let guard = &arguments.object::<Running>("a snapshot")?.session.guard;
                locked(&self.0)
                    .iter_mut()
                    .for_each(|pending| pending.snapshots.push(guard.clone()));
                return Ok(Call::answer(()));
            }
            "done" => Answer::Done,
            "position" => {
                let start =
                    arguments.optional(Arguments::mark)?.map_or(Start::Newest, Start::After);
                Answer::Position(FeedStart { start, log: arguments.log()? })
            }
            "stored_mark" => Answer::StoredMark(arguments.optional(Arguments::mark)?),
            "fact" => match arguments.optional(|it| it.list("a fact"))? {
                None => Answer::Fact(StoredFact::Unsupported),
                Some(mut fact) => {
                    match (fact.log()?, fact.optional(Arguments::mark)?.and_then(|mark| mark.id()))
                    {
                        (None, _) => Answer::Fact(StoredFact::Absent),
                        (Some(value), None) => Answer::Fact(StoredFact::Value(value.0)),
                        (Some(hash), Some(id)) => {
                            Answer::Fingerprint(Fingerprint { id, hash: hash.0 })
                        }
                    }
                }
            },
            "append" => {
                let at = arguments.optional(Arguments::mark)?;
                Answer::Append(Draft::take(&mut arguments)?, at)
            }
            "fail" => {
                let error = take_error(&mut arguments)?;
                Answer::Failed(arguments.number("a count")?, error)
            }
            _ => return Err(Fault::unknown(name)),
        };
        if let Some(Pending { asked, names, snapshots }) = locked(&self.0).take() {
            let answer = match answer {
                Answer::Append(..) if snapshots.iter().any(Guard::has_read) => {
                    Answer::AfterRead(Box::new(answer))
                }
                answer => answer,
            };
            let answer =
                if names.is_empty() { answer } else { Answer::Named(names, Box::new(answer)) };
            // The client may have been closed meanwhile.
            let _ = asked.send(answer);
        }
        Ok(Call::answer(()))
    }
}

/// The sending end of a task queue. The client waits for each answer before it queues another task for the same
/// partition.
#[derive(Clone)]
pub(crate) struct Asking {
    pub(crate) tasks: mpsc::UnboundedSender<Value>,
    pub(crate) closing: Listener,
}

impl Asking {
    /// Tells what needs no answer.
    pub(crate) fn tell(&self, task: Value) {
        // Nobody may listen any more.
        let _ = self.tasks.send(task);
    }

    pub(crate) async fn ask(&self, task: impl FnOnce(Arc<Asker>) -> Value) -> Answer {
        let (asker, answer) = Asker::new();
        let asking = async {
            self.tell(task(asker));
            // A task that is told while its receiver is dropped stays in the channel, with its asker.
            match select(answer, pin!(self.tasks.closed())).await {
                Either::Left((answer, _)) => answer.ok(),
                Either::Right(_) => None,
            }
        };
        Answer::unless_closing(&self.closing, asking).await
    }
}
