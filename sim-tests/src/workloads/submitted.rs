//! The context of a submitted operation. It records its outcome in the history even if its handle was dropped.

use std::sync::Arc;
use std::time::Duration;

use madsim::time::sleep;
use waltz_client::errors::{Conflict, SubmitError};
use waltz_client::{
    CallbackError, InDoubt, Mark, PartitionId, Query, TransactionBuilder, TransactionContext,
};

use super::app::{App, State};
use super::intent::Intent;
use super::questions::Questions;
use crate::operations::{Ending, Met, Number, Operations};

/// Computes its intent from what was applied, as often as it takes; `None` declines.
pub(super) struct Submitted<S, F> {
    pub(super) number: Number,
    pub(super) partition: PartitionId,
    pub(super) app: Arc<App<S>>,
    pub(super) operations: Operations,
    pub(super) questions: Questions,
    pub(super) compute: F,
    /// How long an execution takes.
    pub(super) takes: Duration,
    /// The mark of the last execution, if there was one.
    pub(super) computed_at: Option<Mark>,
    /// What that has checked, if it had a condition.
    pub(super) unless: Option<Query>,
}

impl<S: State, F: Fn(&S) -> Option<Intent> + Send + Sync + 'static> TransactionContext
    for Submitted<S, F>
{
    fn partition(&self, _: u32) -> PartitionId {
        self.partition
    }

    async fn execute(&mut self, builder: &mut TransactionBuilder) -> Result<bool, CallbackError> {
        if self.computed_at.replace(builder.high_water_mark()).is_some() {
            self.operations.set_lane(self.number, None);
        }
        if !self.takes.is_zero() {
            sleep(self.takes).await;
        }
        let Some(intent) = self.app.with(self.partition, &self.compute) else { return Ok(false) };
        self.unless = intent.checked();
        let data = intent.data(self.number);
        self.operations.sends(self.number, &data);
        let event = self.app.event_in(&data);
        intent.build(data, event, builder);
        Ok(true)
    }

    fn on_completion(&mut self, committed: bool) {
        let ignored = || Ending::Never("ignored".to_owned());
        let ending = if committed { Ending::Completed } else { ignored() };
        self.operations.end(self.number, ending);
    }

    fn on_exception(&mut self, error: &SubmitError) {
        self.operations.end(self.number, Ending::Never(error.to_string()));
    }

    fn on_lock_failure(&mut self, conflict: &Conflict) {
        let partition = self.partition;
        let computed_at = self.computed_at.expect("it was executed");
        let conflict = *conflict;
        let unless = self.unless.clone();
        self.operations.meets(Met { partition, computed_at, conflict, unless, looks_up: false });
    }

    fn on_in_doubt(&mut self, in_doubt: &InDoubt) {
        self.operations.end(self.number, Ending::InDoubt);
        self.questions.ask(self.number, *in_doubt);
    }
}
