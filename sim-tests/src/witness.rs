//! Tracks every record that any client applied and when it was first seen, for the invariant checks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use waltz_client::Transaction;
use waltz_core::id::{Mark, PartitionId, ReqId, TransactionId};
use waltz_core::io::Address;
use waltz_runtime_sim::{Event, SimWorld};
use waltz_trace_viewer::Kind;

use crate::history::JournalHistory;
use crate::plan::Plan;
use crate::replicas::Replicas;
use crate::workloads::WorkloadKind;
use crate::workloads::histories::EVENTS;

/// What somebody was shown of each partition.
pub(crate) type Seen = BTreeMap<PartitionId, BTreeSet<TransactionId>>;

/// One record, as a client was shown it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct Shown {
    pub(crate) req_id: ReqId,
    pub(crate) data: Vec<u8>,
}

#[derive(Debug, Default)]
struct State {
    shown: BTreeMap<(PartitionId, TransactionId), Shown>,
    /// What each host was shown of each partition.
    by_host: BTreeMap<Address, Seen>,
    violations: Vec<String>,
}

/// All that was shown; clones share it.
#[derive(Clone)]
pub(crate) struct Witness {
    state: Arc<Mutex<State>>,
    world: SimWorld,
    history: JournalHistory,
    /// Whether the records of the run have events: all nodes know them, and the workload sets them.
    has_events: bool,
    /// Whether most records have one of a few events, and not a few have one each.
    shares_events: bool,
}

impl Witness {
    pub(crate) fn new(world: SimWorld, history: JournalHistory, plan: &Plan) -> Self {
        let has_events = plan.workload != WorkloadKind::Bank;
        Self {
            state: Arc::default(),
            world,
            history,
            has_events,
            shares_events: plan.workload == WorkloadKind::Histories,
        }
    }

    /// The event that a record with this data has to have: its operation's number, for some.
    pub(crate) fn event_in(&self, data: &[u8]) -> String {
        let number = data.first_chunk().map(|number| u64::from_le_bytes(*number));
        let named = match self.shares_events {
            true => number.map(|number| number % (EVENTS + 1)).filter(|event| *event < EVENTS),
            false => number.filter(|number| number % 8 == 0),
        };
        let named = named.filter(|_| self.has_events);
        named.map_or_else(String::new, |number| number.to_string())
    }

    /// A client is shown a record: nobody may have been shown another one in its place, and a
    /// quorum of disks must hold it now.
    pub(crate) fn see(&self, host: &Address, transaction: &Transaction, data: &[u8]) {
        let partition = transaction.partition();
        let id = transaction.id();
        let text = format_args!("is shown {partition} {id}, {}", transaction.req_id());
        let event = Event::on(host, text).of_transaction(partition, id).kind(Kind::Client);
        self.world.trace().record(self.world.now(), event);
        let shown = Shown { req_id: transaction.req_id(), data: data.to_vec() };
        let mut state = self.lock();
        let by_host = state.by_host.entry(host.clone()).or_default();
        by_host.entry(partition).or_default().insert(id);
        match state.shown.get(&(partition, id)) {
            Some(before) if *before == shown => return,
            Some(before) => {
                let text = format!(
                    "promises 1 and 3: {partition} {id} was shown as {} and is shown as {}",
                    before.req_id, shown.req_id
                );
                return self.accuse(&mut state, text);
            }
            None => {}
        }
        let logs = self.history.logs_of(partition);
        let (copies, quorum) = Replicas::new(&logs).copies(id, |stored| {
            let record = stored.record();
            record.req_id() == shown.req_id && record.data() == shown.data
        });
        if copies < quorum {
            let text = format!(
                "promise 2: {partition} {id} ({}) was shown while {copies} disks held it; {quorum} \
                 must",
                shown.req_id
            );
            self.accuse(&mut state, text);
        }
        state.shown.insert((partition, id), shown);
    }

    /// The newest transaction of a partition that any client was shown.
    pub(crate) fn newest(&self, partition: PartitionId) -> Mark {
        let ids = (partition, TransactionId(0))..=(partition, TransactionId(u64::MAX));
        self.lock().shown.range(ids).next_back().map_or(Mark::NONE, |((_, id), _)| id.mark())
    }

    /// The furthest mark up to which any replica has trimmed a partition.
    pub(crate) fn start(&self, partition: PartitionId) -> Mark {
        self.history.start(partition)
    }

    /// Something that a client was shown is not as it must be.
    pub(crate) fn object(&self, text: String) {
        self.accuse(&mut self.lock(), text);
    }

    fn accuse(&self, state: &mut State, text: String) {
        self.world.trace().note(|notes| notes.accuse(self.world.now(), &text));
        state.violations.push(text);
    }

    pub(crate) fn violations(&self) -> Vec<String> {
        self.lock().violations.clone()
    }

    pub(crate) fn shown(&self) -> BTreeMap<(PartitionId, TransactionId), Shown> {
        self.lock().shown.clone()
    }

    /// What was shown on a host.
    pub(crate) fn shown_on(&self, host: &Address) -> Seen {
        self.lock().by_host.get(host).cloned().unwrap_or_default()
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
