//! Performs the steps that only a trial has: it passes requests to the client, lends the connection to decisions, and
//! applies their records.

use std::panic::AssertUnwindSafe;
use std::pin::pin;

use futures_util::FutureExt;
use futures_util::future::{Either, select};
use tokio::time::Instant;
use waltz_client::trial::{Trial, TrialReply, TrialRequest};
use waltz_client::{CallbackError, Transaction};
use waltz_marks::{Backend, Guard, Next, Reply, Step, TrialOperation, TrialStep};
use waltz_protocol::time::Time;

use crate::apply::SqlApply;
use crate::connection::Connection;
use crate::database::SqlDatabase;
use crate::driver::{Machine, rejected};
use crate::error::{Cause, callback_error};
use crate::lease::Lender;
use crate::shared::Shared;

const NEEDS_CONNECTION: &str = "a trial decides and applies inside its database transaction";

/// Makes a trial look like any other operation to the [`Driver`](crate::driver::Driver).
pub(crate) struct TrialMachine<'a, DB: SqlDatabase, A> {
    shared: &'a Shared<DB, A>,
    trial: Trial,
    operation: TrialOperation<Cause>,
}

impl<'a, DB: SqlDatabase, A: SqlApply<DB>> TrialMachine<'a, DB, A> {
    pub(crate) fn new(shared: &'a Shared<DB, A>, trial: Trial) -> Self {
        // `sqlx` has no hook that runs inside a transaction.
        let is_fresh = true;
        let operation = shared.marks.trial(trial.partition(), trial.applied(), is_fresh);
        let backend = operation.backend().clone();
        trial.on_interrupt(move || backend.interrupt());
        Self { shared, trial, operation }
    }

    async fn decide(&mut self, connection: &mut Connection<'_, DB>) -> TrialReply {
        let stop = connection.make_interruptible().await;
        let lender = Lender::offer(&self.trial, &self.shared.pools);
        let reply = lender.serve_during(connection, self.trial.answer(TrialRequest::Decide)).await;
        connection.interrupt(&stop).await;
        reply
    }

    /// Applies one of the latest decision's records, unless the client interrupts that.
    async fn apply(&mut self, index: usize, connection: &mut Connection<'_, DB>) -> Reply<Cause> {
        let stop = connection.make_interruptible().await;
        let record = self.trial.record(index);
        {
            let applying = apply_tried(&self.shared.application, &record, connection);
            let interrupted = self.operation.backend().interrupted();
            if let Either::Right((reply, _)) = select(pin!(interrupted), pin!(applying)).await {
                return reply;
            }
        }
        connection.interrupt(&stop).await;
        // The state machine knows of the interruption, and ignores the reply.
        Reply::Done
    }
}

/// A panic is caught, because it would fail the other decisions of a trial too.
pub(crate) async fn apply_tried<DB: SqlDatabase>(
    application: &impl SqlApply<DB>,
    record: &Transaction,
    connection: &mut Connection<'_, DB>,
) -> Reply<Cause> {
    let applying = AssertUnwindSafe(async { application.apply(record, connection).await });
    let applied = applying.catch_unwind().await.unwrap_or_else(|panic| {
        let text = panic.downcast_ref().map(String::as_str).or(panic.downcast_ref().copied());
        Err(format!("`apply` panicked: {}", text.unwrap_or("no message")).into())
    });
    connection.report_abandoned_statement();
    applied.map_or_else(rejected, |()| Reply::Done)
}

impl<DB: SqlDatabase, A: SqlApply<DB>> Machine<DB> for TrialMachine<'_, DB, A> {
    type Output = Result<(), CallbackError>;

    fn guard(&self) -> &Guard {
        self.operation.guard()
    }

    fn backend(&self) -> &Backend {
        self.operation.backend()
    }

    async fn advance(
        &mut self,
        began: Instant,
        reply: Reply<Cause>,
        mut connection: Option<Connection<'_, DB>>,
    ) -> Next<Self::Output> {
        let now = || Time::ZERO + began.elapsed();
        let mut step = self.operation.resume(now(), reply);
        let mut was_interrupted = false;
        loop {
            step = match step {
                TrialStep::Ask(TrialRequest::Decide) => {
                    let reply = self.decide(connection.as_mut().expect(NEEDS_CONNECTION)).await;
                    was_interrupted = reply == TrialReply::Interrupted;
                    self.operation.answer(now(), reply)
                }
                TrialStep::Ask(request) => {
                    let reply = self.trial.answer(request).await;
                    self.operation.answer(now(), reply)
                }
                TrialStep::Reject(error) => {
                    self.trial.reject(callback_error(error));
                    self.operation.resume(now(), Reply::Done)
                }
                TrialStep::Database(Step::Apply(index)) => {
                    let lent = connection.as_mut().expect(NEEDS_CONNECTION);
                    let reply = self.apply(index, lent).await;
                    self.operation.resume(now(), reply)
                }
                // SQLite's statement has ended, and a database in memory would end with its last connection.
                TrialStep::Database(Step::Release { .. })
                    if !DB::DIALECT.has_server()
                        && (was_interrupted || self.operation.backend().is_interrupted()) =>
                {
                    return Next::Step(Step::Release { discard: false });
                }
                TrialStep::Database(step) => return Next::Step(step),
                TrialStep::End(result) => return Next::End(result.map_err(callback_error)),
            };
        }
    }
}
