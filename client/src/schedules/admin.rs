//! Lists, pauses, resumes, triggers and removes schedules. No process of a schedule needs to run, and the client need not
//! mount its partition.

use std::fmt;
use std::time::SystemTime;

use futures_util::future::try_join_all;
use waltz_protocol::id::PartitionId;
use waltz_workers::schedules::format::{NEVER, Name, Phase};
use waltz_workers::schedules::{Operation, Snapshot};

use super::options::invalid;
use super::store::Store;
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::transaction::system_time_of;
use crate::workers::WorkerError;

const READS_AT_ONCE: usize = 16;

/// A schedule in one partition.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScheduleStatus {
    /// The name of the schedule and of its events.
    pub name: String,
    /// The partition of its events.
    pub partition: PartitionId,
    /// Its definition in words, such as `every 1h` or `30 2 * * * in Europe/Berlin`.
    pub definition: String,
    /// Whether each missed deadline gets a run.
    pub makes_up: bool,
    /// Whether it runs.
    pub state: ScheduleState,
    /// The deadline of its next run.
    pub next: Option<SystemTime>,
    /// Why the last attempt to append that run has failed.
    pub error: Option<String>,
}

/// Whether a schedule runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScheduleState {
    /// It waits for its next deadline.
    Active,
    /// Its next deadline has passed. If that lasts, no process runs the schedule.
    Due,
    /// It was paused, or its timer was cancelled or discarded.
    Paused,
    /// It was resumed, and waits for a process to compute its next deadline.
    Resuming,
}

impl fmt::Display for ScheduleState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

/// An operator's change of a schedule.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub enum ScheduleAction {
    /// Appends no further runs, not even overdue ones. Restarts and deployments don't end the pause.
    Pause,
    /// Continues a paused schedule with its first deadline from now on.
    Resume,
    /// Appends one extra run, with the current time and the label `triggered`. It also works during a pause.
    Trigger,
}

fn unknown(name: &str) -> WorkerError {
    WorkerError::NotFound(format!(
        "there is no schedule {name:?}; `waltz schedule list` shows the log's schedules and their partitions"
    ))
}

impl Store<'_> {
    /// Loads the schedule, unless the name belongs to an ordinary worker or to none.
    async fn find(&self) -> Result<Option<Snapshot>, WorkerError> {
        if self.newest_timer(HistoryOptions::new().without_archive()).await?.is_none() {
            return Ok(None);
        }
        let snapshot = self.load().await?;
        Ok((snapshot.stored.is_some() && !snapshot.view.has_events).then_some(snapshot))
    }

    async fn status(self) -> Result<Option<ScheduleStatus>, WorkerError> {
        let Some(Snapshot { view, stored: Some(stored), now }) = self.find().await? else {
            return Ok(None);
        };
        let state = match stored.phase() {
            Phase::Active if stored.deadline <= Some(now) => ScheduleState::Due,
            Phase::Active => ScheduleState::Active,
            Phase::Paused => ScheduleState::Paused,
            Phase::Resumed(_) => ScheduleState::Resuming,
            Phase::Removed => return Ok(None),
        };
        let mut error = view.error;
        self.client.explain_failures(self.partition, error.iter_mut().collect()).await;
        Ok(Some(ScheduleStatus {
            name: self.name.0.to_owned(),
            partition: self.partition,
            definition: stored.state.definition.rule.to_string(),
            makes_up: !stored.state.definition.skips_missed,
            state,
            next: stored.deadline.filter(|deadline| *deadline != NEVER).map(system_time_of),
            error,
        }))
    }

    /// Performs an operation, and computes it again after each conflict.
    async fn perform(&self, operation: Operation) -> Result<(), WorkerError> {
        while let Some(snapshot) = self.find().await? {
            let change = operation.append(self.name, &snapshot, self.client.planted);
            let Some(change) = change.map_err(|problem| invalid(self.name.0, problem))? else {
                break;
            };
            if self.change(change).await? {
                break;
            }
        }
        Ok(())
    }
}

impl Client {
    async fn schedule_stores<'a>(&'a self, name: &'a str) -> Result<Vec<Store<'a>>, WorkerError> {
        let mut stores = Vec::new();
        for partition in self.all_partitions().await? {
            stores.push(Store { client: self, name: Name(name), partition });
        }
        Ok(stores)
    }

    /// Lists the log's schedules, by name and partition.
    ///
    /// # Errors
    /// When a partition does not answer, or a schedule can't be read.
    pub async fn schedules(&self) -> Result<Vec<ScheduleStatus>, WorkerError> {
        let names = Vec::from_iter(self.workers().await?);
        let mut all = Vec::new();
        for names in names.chunks(READS_AT_ONCE) {
            let reads = Vec::from_iter(names.iter().map(|name| self.schedule_status(name)));
            all.extend(try_join_all(reads).await?.into_iter().flatten());
        }
        Ok(all)
    }

    /// Describes a schedule in each partition that has it. The list is empty if there is no such schedule.
    ///
    /// # Errors
    /// When a partition does not answer, or the schedule can't be read.
    pub async fn schedule_status(&self, name: &str) -> Result<Vec<ScheduleStatus>, WorkerError> {
        let mut all = Vec::new();
        for store in self.schedule_stores(name).await? {
            all.extend(store.status().await?);
        }
        Ok(all)
    }

    /// Pauses, resumes or triggers a schedule in one partition, or in all that have it. Returns its new status. Runs that
    /// are already in the log remain jobs of their workers.
    ///
    /// # Errors
    /// [`WorkerError::NotFound`] if there is no such schedule.
    pub async fn change_schedule(
        &self,
        name: &str,
        partition: Option<PartitionId>,
        action: ScheduleAction,
    ) -> Result<Vec<ScheduleStatus>, WorkerError> {
        let operation = match action {
            ScheduleAction::Pause => Operation::Pause,
            ScheduleAction::Resume => Operation::Resume,
            ScheduleAction::Trigger => Operation::Trigger,
        };
        let mut changed = Vec::new();
        for store in self.schedule_stores(name).await? {
            if partition.is_none_or(|chosen| chosen == store.partition) {
                store.perform(operation).await?;
                changed.extend(store.status().await?);
            }
        }
        if changed.is_empty() { Err(unknown(name)) } else { Ok(changed) }
    }

    /// Ends a schedule whose processes have all stopped, and removes its retention holds in all partitions. That takes about
    /// 6 s. If the schedule is declared again later, it begins with its next deadline.
    ///
    /// # Errors
    /// [`WorkerError::Running`] if a process still declares it, and [`WorkerError::NotFound`] if there is no such schedule.
    pub async fn remove_schedule(&self, name: &str) -> Result<(), WorkerError> {
        let mut stores = Vec::new();
        for store in self.schedule_stores(name).await? {
            stores.extend(store.find().await?.map(|_| store));
        }
        if stores.is_empty() || !self.workers().await?.contains(name) {
            return Err(unknown(name));
        }
        for store in &stores {
            if self.may_run_chain(name, store.partition).await? {
                return Err(WorkerError::Running(format!(
                    "schedule {name:?} was not removed, because a process may still declare it and would start it again; \
                     deploy the service without it first. `waltz schedule pause {name}` stops its runs at once"
                )));
            }
        }
        for store in &stores {
            store.perform(Operation::Remove).await?;
        }
        self.remove_worker_holds(name).await
    }

    /// Removes the consumers of a worker whose processes have all stopped, so that retention can trim its state. If the
    /// worker has ever run, this appends a roll call to each partition and waits 3 s for answers. The partitions need
    /// not be mounted. For the worker of a schedule, this is [`Self::remove_schedule`].
    ///
    /// # Errors
    /// [`WorkerError::Running`] if a process is alive. Also when there is no such worker, or the cluster does not
    /// answer in time.
    pub async fn remove_worker(&self, worker: &str) -> Result<(), WorkerError> {
        match self.schedule_status(worker).await {
            // If its timer stayed, the schedule would make up all runs since then when it is declared again.
            Ok(partitions) if !partitions.is_empty() => self.remove_schedule(worker).await,
            // A worker whose state is damaged must still be removable.
            Ok(_) | Err(WorkerError::Unreadable { .. } | WorkerError::StateTrimmed(_)) => {
                self.remove_worker_holds(worker).await
            }
            Err(error) => Err(error),
        }
    }
}
