//! Workers for Python and Java. Each thread or task of the binding fetches a job with `next`, runs the handler, and
//! answers like a decision: with `append`, `done` or `fail`.

use std::sync::{Arc, Mutex};
use std::time::SystemTime;

use waltz_client::Client;
use waltz_client::workers::{self, WorkerOptions, WorkerStart};

use crate::call::Call;
use crate::draft::Draft;
use crate::engine::locked;
use crate::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

struct Worker(workers::Worker);

/// Takes the name, events, key, start, attempts, backoff, longest backoff, timeout and lease. Returns the worker and
/// its timeout.
pub(crate) async fn open(client: Client, mut given: Arguments) -> Result<Value, Fault> {
    let mut options = WorkerOptions::new(given.text("the worker's name")?);
    options = given
        .each("events", |it| it.text("the name of an event"))?
        .into_iter()
        .fold(options, WorkerOptions::event);
    options =
        given.optional(|it| it.text("the key"))?.into_iter().fold(options, WorkerOptions::key);
    options = options.start(match given.value() {
        Value::Text(word) if word == "beginning" => WorkerStart::Beginning,
        Value::Text(word) if word == "end" => WorkerStart::End,
        Value::Number(micros) => WorkerStart::Time(
            SystemTime::UNIX_EPOCH
                + std::time::Duration::from_micros(micros.max(0).cast_unsigned()),
        ),
        _ => return Err(Fault::invalid("`start` has to be \"beginning\", \"end\" or a time")),
    });
    options = given
        .optional(|it| it.number("attempts"))?
        .into_iter()
        .fold(options, WorkerOptions::attempts);
    for set in [
        WorkerOptions::backoff,
        WorkerOptions::max_backoff,
        WorkerOptions::timeout,
        WorkerOptions::lease,
    ] {
        options = given.optional(|it| it.duration("a duration"))?.into_iter().fold(options, set);
    }
    let worker = client.worker(options).await?;
    let timeout = worker.timeout().as_micros() as u64;
    Ok(list![Arc::new(Worker(worker)), timeout])
}

impl Target for Worker {
    fn call(self: Arc<Self>, name: &str, _: Arguments) -> Result<Call, Fault> {
        Ok(match name {
            "next" => Call::polled(async move {
                let described = self.0.next().await.map(|job| {
                    let (transaction, key) =
                        (vec![job.transaction().clone()], job.key().map(String::from));
                    list![
                        transaction,
                        job.mark(),
                        job.id(),
                        key,
                        job.attempt(),
                        Arc::new(Job(Mutex::new(Some(job))))
                    ]
                });
                Ok(described.into())
            }),
            "problems" => Call::answer(
                self.0
                    .problems()
                    .into_iter()
                    .map(|(one, error)| list![one, error.to_string()])
                    .collect::<Value>(),
            ),
            "close" => Call::polled(async move {
                self.0.close().await;
                Ok(Value::Nothing)
            }),
            _ => return Err(Fault::unknown(name)),
        })
    }
}

struct Job(Mutex<Option<workers::Job>>);

impl Target for Job {
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        let job = || locked(&self.0).take().ok_or_else(|| Fault::invalid("the job has ended"));
        // The binding does not wait for the commit, so that results are batched.
        drop(match name {
            "done" => job()?.complete(None),
            "append" => {
                let (at, mut draft) = (given.mark()?, Draft::take(&mut given)?);
                match (draft.unless.take(), draft.into_request().at(at)) {
                    (Some(unless), result) => job()?.complete_unless(result, unless),
                    (None, result) => job()?.complete(Some(result)),
                }
            }
            "fail" => {
                let (_kind, message) = (given.value(), given.text("a message")?);
                job()?.fail(message)
            }
            _ => return Err(Fault::unknown(name)),
        });
        Ok(Call::answer(()))
    }
}
