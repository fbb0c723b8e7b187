//! Runs a trial for Python or Java. The language drives it like an operation of `marks`, and the bridge passes the state
//! machine's requests to the client. There are four further steps:
//!
//! | step | the language |
//! |---|---|
//! | `["decide", number]` | lends the connection to the execution with this number, while it calls `wait` |
//! | `["apply_tried", [transaction]]` | applies the transaction |
//! | `["reject", message, exception]` | makes this the error of the latest execution |
//! | `["append"]` | calls `wait` |
//!
//! While a statement waits for the database, the language asks `is_interrupted` periodically, and then makes it fail.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use futures_util::FutureExt;
use waltz_client::Transaction;
use waltz_client::trial::{Trial, TrialRequest};
use waltz_core::time::Time;
use waltz_marks::{Guard, Marks, Reply, Step, TrialOperation, TrialStep};

use crate::engine::locked;
use crate::marks::{Session, exception_of, failed, take_failure, take_reply, value_of};
use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

/// The execution of a decision in a trial.
#[derive(Clone)]
pub(crate) struct TriedDecision {
    /// Identifies it within the process.
    pub(crate) number: u64,
    pub(crate) guard: Guard,
}

/// The decision that a trial is executing.
pub(crate) fn tried_decision(trial: &Trial) -> Option<TriedDecision> {
    trial.offered()?.downcast_ref().cloned()
}

/// The object of a `trial` task. `start` takes whether the transaction is fresh, and returns the operation.
pub(crate) struct NewTrial {
    pub(crate) marks: Marks,
    pub(crate) trial: Trial,
}

impl Target for NewTrial {
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        if name != "start" {
            return Err(Fault::unknown(name));
        }
        let marks = self.marks.clone();
        let trial = self.trial.clone();
        let operation = marks.trial(trial.partition(), trial.applied(), given.flag("is_fresh")?);
        let session = Session {
            marks,
            guard: operation.guard().clone(),
            backend: operation.backend().clone(),
        };
        let backend = operation.backend().clone();
        trial.on_interrupt(move || backend.interrupt());
        let state = Mutex::new(State { operation: Some(operation), request: None, applying: None });
        Ok(Call::answer(Arc::new(Running { session, trial, began: Instant::now(), state })))
    }
}

struct Running {
    session: Session,
    trial: Trial,
    began: Instant,
    state: Mutex<State>,
}

struct State {
    /// `None` once it has ended.
    operation: Option<TrialOperation<i64>>,
    /// What `wait` has to ask the client.
    request: Option<TrialRequest>,
    applying: Option<Transaction>,
}

impl Running {
    /// Advances the operation to its next step that needs the language.
    fn advance(
        &self,
        resume: impl FnOnce(&mut TrialOperation<i64>, Time) -> TrialStep<i64>,
    ) -> Result<Value, Fault> {
        static DECISIONS: AtomicU64 = AtomicU64::new(1);
        let mut state = locked(&self.state);
        let now = Time::ZERO + self.began.elapsed();
        let mut operation =
            state.operation.take().ok_or_else(|| Fault::invalid("the trial has ended"))?;
        let mut step = resume(&mut operation, now);
        let value = loop {
            match step {
                TrialStep::Ask(request @ TrialRequest::Decide) => {
                    let number = DECISIONS.fetch_add(1, Ordering::Relaxed);
                    self.trial.offer(Arc::new(TriedDecision {
                        number,
                        guard: self.session.guard.clone(),
                    }));
                    state.request = Some(request);
                    break list!["decide", number];
                }
                TrialStep::Ask(request @ TrialRequest::Append) => {
                    state.request = Some(request);
                    break list!["append"];
                }
                TrialStep::Ask(request) => {
                    let reply =
                        self.trial.answer(request).now_or_never().expect("no other request waits");
                    step = operation.answer(now, reply);
                }
                TrialStep::Database(Step::Apply(index)) => {
                    break list![
                        "apply_tried",
                        vec![state.applying.insert(self.trial.record(index)).clone()]
                    ];
                }
                TrialStep::Database(step) => {
                    break value_of(step, &[], &self.session.backend);
                }
                TrialStep::Reject(error) => {
                    self.trial.reject(Fault::of_application(error.to_string()).into());
                    break list!["reject", error.to_string(), exception_of(&error)];
                }
                TrialStep::End(Ok(())) => return Ok(list!["done", ()]),
                TrialStep::End(Err(error)) => return Ok(failed(&error)),
            }
        };
        state.operation = Some(operation);
        Ok(value)
    }

    fn resume(&self, reply: Reply<i64>) -> Result<Value, Fault> {
        self.advance(|operation, now| operation.resume(now, reply))
    }

    /// Repeats a read that Java's application has made on its copy of the transaction.
    fn read_guess(&self, field: &str) {
        match &locked(&self.state).applying {
            Some(transaction) if field == "id" => _ = transaction.id(),
            Some(transaction) => _ = transaction.time(),
            None => {}
        }
    }
}

impl Target for Running {
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        match name {
            "next" => return self.resume(take_reply(&mut given)?).map(Call::answer),
            "fail" => {
                let number = given.number("the number of an exception")?;
                return self
                    .resume(Reply::Failed(take_failure(&mut given)?, number))
                    .map(Call::answer);
            }
            "wait" => {
                let request = locked(&self.state).request.take();
                let request =
                    request.ok_or_else(|| Fault::invalid("the trial waits for nothing"))?;
                return Ok(Call::polled(async move {
                    let reply = self.trial.answer(request).await;
                    self.advance(|operation, now| operation.answer(now, reply))
                }));
            }
            "mark_as_read" => self.trial.mark_as_read(),
            "leave" => self.trial.leave(),
            "read_guess" => self.read_guess(&given.text("a field")?),
            _ => return self.session.call(name, given),
        }
        Ok(Call::answer(()))
    }
}
