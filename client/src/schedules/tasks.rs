//! Drives the state machine in a process. One task handles the timer's jobs, and another compares the declaration with the
//! log whenever the timer changes.

use std::time::Duration;

use waltz_protocol::time::WallTime;

use super::challenge::Challenger;
use super::format::{KEY, Name, Phase, TimeFormat, deadline_of};
use super::machine::{Declaration, Occasion, Plan, Review, Stored};
use super::options::ScheduleOptions;
use super::store::{Conflicts, Snapshot, Store};
use crate::connection::client::Client;
use crate::values::context::AppendRequest;
use crate::values::envelope::TIMER;
use crate::values::error::AppendError;
use crate::workers::chains::mounts;
use crate::workers::format::system_time_of;
use crate::workers::{Job, Worker, WorkerError};

/// The time between two looks at the worker's state in memory.
const POLL: Duration = Duration::from_millis(250);
/// The wait after an error.
const RETRY: Duration = Duration::from_secs(1);
/// While another process makes up many runs, each change conflicts. The start then leaves its change to the background.
const CONFLICTS_AT_START: usize = 8;

fn store_of<'a>(client: &'a Client, options: &'a ScheduleOptions) -> Store<'a> {
    Store { client, name: Name(&options.name), partition: options.partition }
}

/// Keeps the log in line with one process's declaration.
pub(super) struct Reviewer {
    client: Client,
    pub(super) declaration: Declaration,
    is_starting: bool,
    /// This process's date at its last change.
    wrote_at: WallTime,
    /// Present while the declaration is overruled.
    challenger: Option<Challenger>,
}

impl Reviewer {
    /// Creates the schedule or records its new definition.
    pub(super) async fn declare(
        client: &Client,
        options: ScheduleOptions,
    ) -> Result<Self, WorkerError> {
        options.next_after(system_time_of(client.clock().wall_time())).await?;
        let store = store_of(client, &options);
        let mut snapshot = store.load().await?;
        if snapshot.view.has_events {
            return Err(store
                .name
                .invalid("a worker with events has the same name; give the schedule another one"));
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
        let declaration = Declaration::new(
            options.clone(),
            snapshot.stored.as_ref(),
            snapshot.now,
            client.planted,
        );
        let mut reviewer = Self {
            client: client.clone(),
            declaration,
            is_starting: true,
            wrote_at: WallTime(0),
            challenger: None,
        };
        for _ in 0..CONFLICTS_AT_START {
            if reviewer.review(&snapshot).await? {
                break;
            }
            snapshot = store.load().await?;
        }
        if is_new {
            // The timer's append registers no hold if the client has done so recently, before the schedule was removed.
            client.hold_chain(&options.name, options.partition).await?;
        }
        Ok(reviewer)
    }

    /// Appends the change that a snapshot needs, if any. Returns false after a conflict.
    async fn review(
        &mut self,
        Snapshot { view, stored, now }: &Snapshot,
    ) -> Result<bool, WorkerError> {
        let store = store_of(&self.client, &self.declaration.options);
        let stored = stored.as_ref();
        let is_starting = self.is_starting;
        let time = self.client.clock().now();
        let mut occasion = Occasion {
            now: *now,
            wrote_at: self.wrote_at,
            is_starting,
            is_unopposed: is_starting && view.members.is_empty(),
            may_challenge: false,
        };
        if let Some(challenger) = &mut self.challenger {
            challenger.observe(stored.and_then(|stored| stored.state.challenge), time);
            (occasion.is_unopposed, occasion.may_challenge) =
                (challenger.has_won(time), challenger.may_challenge(time));
        }
        let Review { change, is_overruled } = self
            .declaration
            .review(stored, occasion)
            .await
            .map_err(|problem| store.name.invalid(problem))?;
        if let Some(plan) = change {
            let needs_timer = stored.is_none_or(|stored| stored.needs_timer_for(&plan));
            let record = store.name.record(&plan.state, needs_timer.then_some(plan.deadline));
            if !store.change(record, view.mark, Conflicts::ChangesAndRuns).await? {
                return Ok(false);
            }
            self.wrote_at = *now;
            log_change(store.name, stored, &plan);
            if let Some(challenger) = &mut self.challenger {
                challenger.observe(plan.state.challenge, self.client.clock().now());
            }
        }
        if is_overruled && self.challenger.is_none() {
            let text =
                "a newer definition of the schedule holds for as long as one of its processes runs";
            tracing::warn!(schedule = store.name.0, own = %self.declaration.options.definition.rule, "{text}");
        }
        self.challenger = is_overruled.then(|| self.challenger.take().unwrap_or_default());
        self.is_starting = false;
        Ok(true)
    }

    /// Runs until the worker is stopped.
    pub(super) async fn watch(mut self, worker: Worker) {
        let client = self.client.clone();
        let options = self.declaration.options.clone();
        let mut reviewed = None::<Snapshot>;
        let mut members = Vec::new();
        while client.pause(POLL).await.is_ok() {
            let Some(view) = worker.chain_view(options.partition, KEY) else {
                reviewed = None;
                continue;
            };
            let mut is_due = reviewed.as_ref().is_none_or(|last| {
                last.view.timer != view.timer
                    || last.stored.as_ref().is_some_and(|stored| {
                        stored.needs_renewal(client.clock().wall_time(), self.wrote_at)
                    })
            });
            if let Some(challenger) = &mut self.challenger {
                if members.iter().any(|member| !view.members.contains(member)) {
                    challenger.process_left();
                }
                let time = client.clock().now();
                is_due |= challenger.may_challenge(time) || challenger.has_won(time);
            }
            members.clone_from(&view.members);
            if !is_due {
                continue;
            }
            let review = async {
                let snapshot = store_of(&client, &options).read(view).await?;
                Ok(self.review(&snapshot).await?.then_some(snapshot))
            };
            reviewed = match review.await {
                Ok(snapshot) => snapshot,
                Err(error) => {
                    worker.report(options.partition, error);
                    client.clock().sleep(RETRY).await;
                    None
                }
            };
        }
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

/// Handles the worker's jobs until it is stopped.
pub(super) async fn run_timers(client: Client, declaration: Declaration, worker: Worker) {
    while let Some(job) = worker.next().await {
        match result_of(&client, &declaration, &job).await {
            Ok(result) => drop(job.complete(Some(result))),
            Err(error) => {
                tracing::warn!(schedule = declaration.options.name, %error, "a run is delayed, and will be tried again");
                drop(job.fail(error));
            }
        }
    }
}

async fn result_of(
    client: &Client,
    declaration: &Declaration,
    job: &Job,
) -> Result<AppendRequest, WorkerError> {
    let timer = job.transaction();
    let options = &declaration.options;
    let store = Store { partition: timer.partition(), ..store_of(client, options) };
    if timer.event() != Some(TIMER) || timer.label("key") != Some(KEY) {
        let due = deadline_of(|name| timer.label(name), timer.wall_time().unwrap_or_default());
        return Ok(store.name.extra_run(due, options.time_format));
    }
    let stored = store.read_fired(timer).await?;
    let fired =
        declaration.fire(&stored, store.partition == options.partition, client.clock().wall_time());
    let (plan, run) = fired.await.map_err(|problem| store.name.invalid(problem))?;
    let run = run.map(|due| store.name.run(due, options.time_format));
    Ok(run
        .into_iter()
        .fold(store.name.record(&plan.state, Some(plan.deadline)), AppendRequest::followed_by))
}
