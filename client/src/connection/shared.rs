//! The state that the driver task writes and all clones of a client read, such as the applied marks.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock};

use tokio::sync::{Notify, SetOnce, watch};
use waltz_core_client::read_model::SkippedChange;
use waltz_core_client::{ClientMachine, Events};
use waltz_protocol::id::{ClusterKey, LogId, Mark, PartitionId, TransactionId};

use crate::connection::channel::permits::{CallPermits, Taken};
use crate::connection::closing_check::PendingCheck;
use crate::connection::database_hold::DatabaseHold;
use crate::connection::entity_client::EntityClient;
use crate::connection::mark_checks::MarkChecks;
use crate::connection::telemetry::Telemetry;
use crate::connection::trial_delays::TrialDelays;
use crate::connection::watches::Watches;
use crate::values::error::ClientEnd;
use crate::values::gate::Gate;
use crate::values::stall::Stalls;

/// What handles read and the driver writes.
#[derive(Debug)]
pub(crate) struct Shared {
    /// How many partitions the cluster has.
    pub(crate) partitions: AtomicU32,
    /// Which cluster it is, once a node has answered.
    pub(crate) cluster: OnceLock<ClusterKey>,
    /// The id of the client's log, once a node has reported it.
    pub(crate) log: OnceLock<LogId>,
    /// Whether the client's log was deleted or renamed, or a node has denied it access. It is never reset.
    pub(crate) spent: AtomicBool,
    pub(crate) has_trials: AtomicBool,
    /// The kinds of entities of which the callbacks are a read model. It is set before the driver starts.
    pub(crate) read_model_kinds: OnceLock<Vec<String>>,
    /// The changes that the read model leaves out. It is set before the driver starts.
    pub(crate) changes_to_skip: OnceLock<Vec<SkippedChange>>,
    /// The declaration of the callbacks, if they are a database integration. It is set before the driver starts.
    pub(crate) events: OnceLock<Events>,
    gate: OnceLock<Gate>,
    pub(crate) database_hold: DatabaseHold,
    pub(crate) entity_client: EntityClient,
    /// The applied mark of each mounted partition.
    pub(crate) marks: HighWaterMarks,
    /// The stalled partitions, with the reason for each.
    pub(crate) standstills: Stalls,
    pub(crate) trial_delays: TrialDelays,
    /// The name that the application has chosen for its stall reports.
    pub(crate) service_name: watch::Sender<Option<String>>,
    pub(crate) mark_checks: MarkChecks,
    /// Wakes tasks that wait for a transaction to be applied.
    pub(crate) progress: ProgressSignals,
    pub(crate) monitor: Monitor,
    /// The locks whose changes somebody waits for.
    pub(crate) watches: Arc<Watches>,
    #[cfg(feature = "workers")]
    pub(crate) taps: crate::connection::taps::Taps,
    pub(crate) extensions: crate::connection::extensions::Extensions,
    pub(crate) kept_decisions: crate::connection::dynamic::kept::KeptDecisions,
    pub(crate) closing_check: PendingCheck,
    /// Why the client has ended, once it has.
    pub(crate) end: Arc<SetOnce<ClientEnd>>,
    pub(crate) telemetry: Telemetry,
    pub(crate) permits: Arc<CallPermits>,
}

impl Shared {
    pub(crate) fn new(
        max_pending: usize,
        max_pending_bytes: usize,
        telemetry: Telemetry,
    ) -> Arc<Self> {
        let most = Taken { calls: max_pending, bytes: max_pending_bytes };
        Arc::new(Self {
            partitions: AtomicU32::new(0),
            cluster: OnceLock::new(),
            log: OnceLock::new(),
            spent: AtomicBool::new(false),
            has_trials: AtomicBool::new(false),
            read_model_kinds: OnceLock::new(),
            changes_to_skip: OnceLock::new(),
            events: OnceLock::new(),
            gate: OnceLock::new(),
            database_hold: DatabaseHold::default(),
            entity_client: EntityClient::default(),
            marks: HighWaterMarks::default(),
            standstills: Stalls::default(),
            trial_delays: TrialDelays::default(),
            service_name: watch::Sender::new(None),
            mark_checks: MarkChecks::default(),
            progress: ProgressSignals::default(),
            monitor: Monitor::default(),
            watches: Arc::default(),
            #[cfg(feature = "workers")]
            taps: Default::default(),
            extensions: Default::default(),
            kept_decisions: Default::default(),
            closing_check: PendingCheck::default(),
            end: Arc::default(),
            permits: CallPermits::new(most, telemetry.pending.clone()),
            telemetry,
        })
    }

    pub(crate) fn gate(&self) -> Gate {
        let Some(events) = self.events.get() else { return Gate::default() };
        self.gate.get_or_init(|| Gate::of_database(events.clone())).clone()
    }

    pub(crate) fn read_model_kinds(&self) -> &[String] {
        self.read_model_kinds.get().map_or(&[], Vec::as_slice)
    }
}

/// High-water marks of mounted partitions, readable from anywhere.
#[derive(Debug, Default)]
pub(crate) struct HighWaterMarks(RwLock<BTreeMap<PartitionId, Arc<AtomicU64>>>);

impl HighWaterMarks {
    pub(crate) fn of(&self, partition: PartitionId) -> Option<Mark> {
        let marks = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let count = marks.get(&partition)?.load(Ordering::Acquire);
        Some(Mark::before(TransactionId(count)))
    }

    /// The partitions that are mounted.
    pub(crate) fn partitions(&self) -> Vec<PartitionId> {
        self.0.read().unwrap_or_else(PoisonError::into_inner).keys().copied().collect()
    }

    pub(crate) fn store(&self, partition: PartitionId, mark: Mark) {
        let marks = self.0.read().unwrap_or_else(PoisonError::into_inner);
        if let Some(slot) = marks.get(&partition) {
            slot.store(mark.count(), Ordering::Release);
            return;
        }
        drop(marks);
        let mut marks = self.0.write().unwrap_or_else(PoisonError::into_inner);
        marks.insert(partition, Arc::new(AtomicU64::new(mark.count())));
    }

    pub(crate) fn remove(&self, partition: PartitionId) {
        self.0.write().unwrap_or_else(PoisonError::into_inner).remove(&partition);
    }
}

/// Wakes the tasks that wait for a partition when its mark moves or its feed stops.
#[derive(Debug, Default)]
pub(crate) struct ProgressSignals(Mutex<BTreeMap<PartitionId, Arc<Notify>>>);

impl ProgressSignals {
    pub(crate) fn lock(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Arc<Notify>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn notify(&self, partition: PartitionId) {
        let signal = self.lock().get(&partition).cloned();
        if let Some(signal) = signal {
            signal.notify_waiters();
        }
    }
}

/// A client's machine. The driver locks it while it steps it, which involves no I/O and no application code.
#[derive(Clone)]
pub(crate) struct SharedMachine(Arc<Mutex<ClientMachine>>);

impl SharedMachine {
    pub(crate) fn lock(&self) -> MutexGuard<'_, ClientMachine> {
        // Poisoning is harmless: after a panic of the driver, the state machine is only read.
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for SharedMachine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("SharedMachine").finish_non_exhaustive()
    }
}

/// What health checks read.
#[derive(Debug, Default)]
pub(crate) struct Monitor {
    machine: OnceLock<SharedMachine>,
    /// The ends that the servers have reported, while a task polls them.
    ends: Mutex<BTreeMap<PartitionId, Mark>>,
    /// The name and the problem of each unhealthy worker, by a number that tells instances apart.
    problems: Mutex<BTreeMap<u64, (String, String)>>,
    pub(crate) is_polling: AtomicBool,
}

impl Monitor {
    /// Shares the machine of a driver that starts.
    pub(crate) fn share(&self, machine: ClientMachine) -> SharedMachine {
        self.machine.get_or_init(|| SharedMachine(Arc::new(Mutex::new(machine)))).clone()
    }

    pub(crate) fn problems(&self) -> MutexGuard<'_, BTreeMap<u64, (String, String)>> {
        self.problems.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn ends(&self) -> MutexGuard<'_, BTreeMap<PartitionId, Mark>> {
        self.ends.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Shared {
    /// Reads the machine, unless the client has ended or is closing.
    pub(crate) fn inspect<T>(
        &self,
        read: impl FnOnce(&ClientMachine) -> T,
    ) -> Result<T, ClientEnd> {
        if let Some(&end) = self.end.get() {
            return Err(end);
        }
        let machine = self.monitor.machine.get().map(SharedMachine::lock);
        let machine = machine.filter(|machine| !machine.is_closed()).ok_or(ClientEnd::Closed)?;
        Ok(read(&machine))
    }

    /// Why a partition can't be used, if that is a denial of access. Errors of timeouts name it.
    pub(crate) fn denial(&self, partition: PartitionId) -> Option<String> {
        self.inspect(|machine| machine.denial(partition)).ok()?
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn marks_are_known_while_mounted() {
        let marks = HighWaterMarks::default();
        let partition = PartitionId(3);
        assert_eq!(marks.of(partition), None);
        marks.store(partition, Mark::NONE);
        marks.store(partition, Mark::at(TransactionId(7)));
        assert_eq!(marks.of(partition), Some(Mark::at(TransactionId(7))));
        marks.remove(partition);
        assert_eq!(marks.of(partition), None);
    }
}
