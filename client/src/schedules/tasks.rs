//! Drives a [`ScheduleMachine`] in a process. One task handles the timer's jobs, and another compares the declaration with
//! the log whenever the timer changes.

use std::time::Duration;

use waltz_workers::Request;
use waltz_workers::schedules::format::{Name, Phase, TimeFormat};
use waltz_workers::schedules::{Plan, ScheduleEffect, ScheduleInput, ScheduleMachine, Stored};

use super::options::{ScheduleOptions, invalid};
use super::store::Store;
use crate::connection::client::Client;
use crate::values::error::AppendError;
use crate::values::transaction::system_time_of;
use crate::workers::chains::mounts;
use crate::workers::convert::append_request;
use crate::workers::{Job, Worker, WorkerError};

/// The time between two looks at the worker's state in memory.
const WATCH_INTERVAL: Duration = Duration::from_millis(250);
/// The wait after an error.
const RETRY_WAIT: Duration = Duration::from_secs(1);
/// While another process makes up many runs, each change conflicts. After so many conflicts, a starting process leaves
/// its change to the background task.
const CONFLICTS_AT_START: usize = 8;

/// How a piece of the machine's work has ended.
enum Ending {
    /// There was nothing to do, or a change had a conflict.
    Nothing,
    Reviewed,
    Complete(Request),
}

#[derive(Clone)]
pub(super) struct Driver {
    client: Client,
    pub(super) options: ScheduleOptions,
    machine: ScheduleMachine,
}

fn store_of<'a>(client: &'a Client, options: &'a ScheduleOptions) -> Store<'a> {
    Store { client, name: Name(&options.name), partition: options.partition }
}

impl Driver {
    /// Creates the schedule or records its new definition.
    pub(super) async fn declare(
        client: &Client,
        options: ScheduleOptions,
    ) -> Result<Self, WorkerError> {
        options.next_after(system_time_of(client.clock().wall_time())).await?;
        let store = store_of(client, &options);
        let mut snapshot = store.load().await?;
        if snapshot.view.has_events {
            let problem = "a worker with events has the same name; give the schedule another one";
            return Err(invalid(&options.name, problem));
        }
        // An existing schedule was created by a process that can run it. A new schedule might never run.
        let is_new = snapshot.stored.as_ref().is_none_or(|stored| stored.phase() == Phase::Removed);
        if is_new && !mounts(client, options.partition) {
            return Err(AppendError::NotMounted(options.partition).into());
        }
        if snapshot.stored.as_ref().is_some_and(|stored| stored.state.phase == Phase::Paused) {
            tracing::warn!(
                schedule = options.name,
                "the schedule is paused; `waltz schedule resume` continues it"
            );
        }
        let machine = ScheduleMachine::new(options.declaration(), &snapshot, client.planted);
        let mut driver = Self { client: client.clone(), options: options.clone(), machine };
        for _ in 0..CONFLICTS_AT_START {
            if let Ending::Reviewed = driver.drive(ScheduleInput::Read(snapshot)).await? {
                break;
            }
            snapshot = store.load().await?;
        }
        if is_new {
            // The timer's append registers no hold if the client has done so recently, before the schedule was removed.
            client.hold_chain(&options.name, options.partition).await?;
        }
        Ok(driver)
    }

    /// Reviews the schedule whenever that is due, until the worker is stopped.
    pub(super) async fn watch(mut self, worker: Worker) {
        while self.client.pause(WATCH_INTERVAL).await.is_ok() {
            let view = worker.chain_view(self.options.partition);
            let wall_time = self.client.clock().wall_time();
            if let Err(error) = self.drive(ScheduleInput::Observed { view, wall_time }).await {
                worker.report(self.options.partition, error);
                self.client.clock().sleep(RETRY_WAIT).await;
            }
        }
    }

    /// Handles the worker's jobs until it is stopped.
    pub(super) async fn run_timers(mut self, worker: Worker) {
        while let Some(job) = worker.next().await {
            match self.result_of(&job).await {
                // The event is the schedule's name, and is usually meant for workers alone.
                Ok(result) => drop(job.complete(Some(append_request(result).forwarded()))),
                Err(error) => {
                    tracing::warn!(schedule = self.options.name, %error, "a run is delayed, and will be tried again");
                    drop(job.fail(error));
                }
            }
        }
    }

    async fn result_of(&mut self, job: &Job) -> Result<Request, WorkerError> {
        let timer = job.transaction().clone().into_record();
        let store = Store { partition: timer.partition(), ..store_of(&self.client, &self.options) };
        if let Some(run) = store.name.result_of_other_job(&timer, self.options.time_format) {
            return Ok(run);
        }
        let fired = ScheduleInput::Fired {
            stored: store.read_fired(&timer).await?,
            is_declared: store.partition == self.options.partition,
            wall_time: self.client.clock().wall_time(),
        };
        match self.drive(fired).await? {
            Ending::Complete(result) => Ok(result),
            Ending::Nothing | Ending::Reviewed => {
                unreachable!("a timer that has fired gets a result")
            }
        }
    }

    /// Gives the machine an input, and answers its effects until that work has ended.
    async fn drive(&mut self, input: ScheduleInput) -> Result<Ending, WorkerError> {
        let ending = self.perform(input).await;
        if ending.is_err() {
            self.machine.step(self.client.clock().now(), ScheduleInput::Failed, &mut Vec::new());
        }
        ending
    }

    async fn perform(&mut self, input: ScheduleInput) -> Result<Ending, WorkerError> {
        let Self { client, options, machine } = self;
        let store = store_of(client, options);
        let mut next = Some(input);
        let mut ending = Ending::Nothing;
        while let Some(input) = next.take() {
            let mut effects = Vec::new();
            machine.step(client.clock().now(), input, &mut effects);
            for effect in effects {
                match effect {
                    ScheduleEffect::Read(view) => {
                        next = Some(ScheduleInput::Read(store.read(view).await?))
                    }
                    ScheduleEffect::Evaluate(after) => {
                        next = Some(ScheduleInput::Evaluated(options.evaluate(after).await));
                    }
                    ScheduleEffect::Append(change) => {
                        next = Some(ScheduleInput::Appended {
                            is_committed: store.change(change).await?,
                        });
                    }
                    ScheduleEffect::Reviewed => ending = Ending::Reviewed,
                    ScheduleEffect::Complete(result) => ending = Ending::Complete(result),
                    ScheduleEffect::Invalid(problem) => {
                        return Err(invalid(&options.name, problem));
                    }
                    ScheduleEffect::Changed { before, plan } => {
                        log_change(store.name, before.as_ref(), &plan)
                    }
                    ScheduleEffect::Overruled => {
                        let text = "a newer definition of the schedule holds for as long as one of its processes runs";
                        tracing::warn!(schedule = options.name, own = %options.definition.rule, "{text}");
                    }
                }
            }
        }
        Ok(ending)
    }
}

fn log_change(Name(schedule): Name<'_>, stored: Option<&Stored>, plan: &Plan) {
    let rule = &plan.state.definition.rule;
    let next = (plan.state.phase == Phase::Active).then(|| TimeFormat::Zulu.show(plan.deadline));
    match stored.filter(|stored| stored.phase() != Phase::Removed) {
        None => tracing::info!(schedule, %rule, next, "the schedule is created"),
        Some(stored) if stored.deadline.is_none() => {
            let text = "the schedule is paused, because its timer was cancelled or discarded; use `waltz schedule resume` or `waltz schedule remove`";
            tracing::warn!(schedule, "{text}");
        }
        Some(stored)
            if stored.state.definition != plan.state.definition
                || stored.deadline != Some(plan.deadline) =>
        {
            tracing::info!(schedule, before = %stored.state.definition.rule, %rule, next, "the schedule has changed");
        }
        Some(_) => {}
    }
}
