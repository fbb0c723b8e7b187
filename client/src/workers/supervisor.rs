//! The task that follows a worker's client: it starts a task for each mounted partition, and keeps the client's health up
//! to date.

use std::sync::Arc;
use std::time::Duration;

use waltz_protocol::id::PartitionId;
use waltz_workers::{Input, PartitionInput};

use super::companion::Companion;
use super::engine::{Engine, StopOnDrop};
use super::{WorkerError, WorkerOptions, task};
use crate::connection::client::Client;

/// The time between two looks at the client's partitions and isolated jobs.
const SUPERVISION_INTERVAL: Duration = Duration::from_millis(200);

pub(super) fn start(client: Client, options: WorkerOptions) -> Arc<Engine> {
    let companion = Companion::of(&client);
    let engine = Arc::new(Engine::new(client, companion.as_deref(), options));
    start_tasks(&engine);
    let supervised = engine.clone();
    let stop = StopOnDrop(engine.clone());
    let health =
        HealthEntry { engine: engine.clone(), number: engine.client.shared.taps.next_number() };
    engine.spawn(async move {
        // The worker stops with its client or its runtime.
        let _guards = (stop, companion);
        while supervised.client.pause(SUPERVISION_INTERVAL).await.is_ok() {
            start_tasks(&supervised);
            let is_isolated = supervised.registry.isolated_job().is_some();
            supervised.step(Input::Isolation(is_isolated));
            health.update();
        }
    });
    engine
}

fn start_tasks(engine: &Arc<Engine>) {
    let partitions = (0..engine.client.partitions()).map(PartitionId);
    for partition in partitions.filter(|partition| engine.is_mounted(*partition)) {
        if let Some(mount) = Mount::new(engine, partition) {
            engine.spawn(async move {
                task::run(&mount.engine, partition).await;
                drop(mount);
            });
        }
    }
}

/// Keeps a partition mounted in the machine until its task ends, however that happens.
struct Mount {
    engine: Arc<Engine>,
    partition: PartitionId,
}

impl Mount {
    /// Returns `None` if the partition needs no new task.
    fn new(engine: &Arc<Engine>, partition: PartitionId) -> Option<Self> {
        let mut state = engine.stepper();
        if state.machine().is_closing() || state.machine().mounted_partitions().contains(&partition)
        {
            return None;
        }
        state.step(Input::Partition(partition, PartitionInput::Mounted));
        Some(Self { engine: engine.clone(), partition })
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        self.engine.change(|state| {
            state.unload(self.partition);
            state.step(Input::Partition(self.partition, PartitionInput::Unmounted));
            state.problems.remove(&self.partition);
        });
    }
}

/// Keeps a worker's stuck handlers or its isolated job in the client's health, until it is dropped.
struct HealthEntry {
    engine: Arc<Engine>,
    number: u64,
}

impl HealthEntry {
    fn update(&self) {
        let Self { engine, number } = self;
        let stuck = engine.state().machine().stuck(engine.client.clock().now()).count();
        let isolated = engine.registry.isolated_job().filter(|job| job.worker == engine.name.text);
        let mut entries = engine.client.shared.monitor.problems();
        if stuck > 0 {
            let problem = format!(
                "{stuck} of its handlers still run after their timeout; give their calls a timeout, or restart the process"
            );
            entries.insert(*number, (engine.name.text.clone(), problem));
            engine.changed.notify_waiters();
        } else if let Some(job) = isolated {
            entries.insert(*number, (engine.name.text.clone(), WorkerError::from(job).to_string()));
        } else {
            entries.remove(number);
        }
    }
}

impl Drop for HealthEntry {
    fn drop(&mut self) {
        self.engine.client.shared.monitor.problems().remove(&self.number);
    }
}
