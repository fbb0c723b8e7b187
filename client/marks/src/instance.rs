//! The options and the cached state that all operations of one service instance share.
//!
//! An operation lasts for one batch or snapshot. What it learns about the database, such as the layout of the marks
//! table or a privilege that the role lacks, is kept here, so that later operations need not find it out again.

use std::collections::{BTreeMap, BTreeSet};
use std::num::NonZeroU32;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use waltz_core_client::gate::ApplyFault;
use waltz_core_client::{Events, Pace};
use waltz_protocol::id::{CreationId, Mark, PartitionId};
use waltz_protocol::time::Random;

use crate::batch_limit::BatchLimit;
use crate::collisions::Collisions;
use crate::feeds::Feeds;
use crate::generated_columns::GeneratedColumns;
use crate::guard::{Insert, TriedWrites};
use crate::observer::Observer;
use crate::options::Options;
use crate::owned::OwnedTables;
use crate::prepared::Retention;
use crate::rows::Constraints;
use crate::rows::gate::Gate;
use crate::schema::MySqlCounters;
use crate::skip_transactions::{SkipTransactions, Skips};
use crate::statement::Layout;

/// What earlier operations have found out.
#[derive(Debug)]
pub(crate) struct Known {
    pub(crate) layout: Option<Layout>,
    /// The log that the client follows in each partition, if the table stores it.
    pub(crate) logs: BTreeMap<PartitionId, CreationId>,
    batch_limits: BTreeMap<PartitionId, BatchLimit>,
    /// The partitions that another instance applies.
    pub(crate) observed: BTreeSet<PartitionId>,
    /// Up to these marks, this instance does not wait for another one to apply a partition.
    pub(crate) hurried: BTreeMap<PartitionId, Mark>,
    /// How long an observer of each partition waits before it first reads the mark.
    pub(crate) observer_delays: BTreeMap<PartitionId, Duration>,
    /// Whether a rebuild has found or recorded its name in the table through this instance.
    pub(crate) is_rebuild: bool,
    pub(crate) skips: Skips,
    pub(crate) collisions: Collisions,
    /// The name of the database's consumer, when it was last identified.
    pub(crate) consumer: Option<String>,
    pub(crate) is_identified: bool,
    pub(crate) feeds: Feeds,
    /// The inserts of `apply` for which the catalog has shown that they generate no key.
    pub(crate) harmless_inserts: BTreeSet<Insert>,
    /// The writes of committed batches that have been judged, each with its event.
    pub(crate) judged_writes: BTreeSet<(String, TriedWrites)>,
    /// The faults among those that the client has not taken yet.
    pub(crate) apply_faults: Vec<ApplyFault>,
    /// The names that mean an owned table, although the declaration spells it differently.
    pub(crate) owned_spellings: BTreeSet<String>,
    /// The keys that were last read to tell whether a write of `apply` is the cascade of a delete.
    pub(crate) cascade_keys: Constraints,
    /// It is cleared if the role may not lock the marks table or take advisory locks.
    pub(crate) may_use_optional_locks: bool,
    /// The longest step of each partition's latest batch.
    pub(crate) longest_steps: BTreeMap<PartitionId, Duration>,
    /// How long a connection may take to its first answer, after others were abandoned. Otherwise zero.
    pub(crate) connect_timeout: Duration,
    /// How long `Marks::watch_unseen` waits, after it has interrupted a decision. Otherwise zero.
    pub(crate) decision_timeout: Duration,
    /// The latest [schema version](crate::schema) of PostgreSQL, or checksum of MySQL's table names.
    pub(crate) schema_version: Option<u64>,
    /// The latest values of the counters that make up MySQL's schema version.
    pub(crate) mysql_counters: MySqlCounters,
    /// Whether trials have stopped waiting for batches, because one of them takes too long.
    pub(crate) has_stuck_batch: bool,
    /// Whether the partitions are independent, and the driver has declared its transactions fresh and joins statements.
    pub(crate) may_queue: bool,
    /// How many batches still skip PostgreSQL's queue, after a wait in it has failed.
    pub(crate) unqueued_batches: u32,
    pub(crate) retention: Retention,
    /// The partitions whose latest trial had several decisions.
    pub(crate) shared_trials: BTreeSet<PartitionId>,
    /// How long decisions hold their snapshots.
    pub(crate) decision_pace: Pace,
    /// Set in a test that ends with the checks.
    pub(crate) observer: Option<Observer>,
    pub(crate) random: Random,
}

impl Known {
    pub(crate) fn batch_limit(&mut self, partition: PartitionId) -> &mut BatchLimit {
        self.batch_limits.entry(partition).or_default()
    }
}

#[derive(Debug)]
struct Shared {
    options: Options,
    known: Mutex<Known>,
}

/// One service instance, as its operations see it. Clones share the options and what is [`Known`].
#[derive(Debug, Clone)]
pub(crate) struct Instance {
    shared: Arc<Shared>,
    pub(crate) gate: Gate,
    pub(crate) joins_statements: bool,
    pub(crate) cleans_up: bool,
    pub(crate) imports_to_skip: Arc<BTreeSet<String>>,
    pub(crate) transactions_to_skip: Arc<SkipTransactions>,
    /// `None` for an instance that only reads, or whose driver selects the transactions itself.
    pub(crate) events: Option<Events>,
    pub(crate) key_partitions: Option<NonZeroU32>,
    pub(crate) owned: OwnedTables,
    pub(crate) generated_columns: GeneratedColumns,
    pub(crate) has_trials: bool,
    pub(crate) has_independent_partitions: bool,
}

impl Instance {
    pub(crate) fn new(options: Options) -> Self {
        let known = Known {
            layout: None,
            logs: BTreeMap::new(),
            batch_limits: BTreeMap::new(),
            observed: BTreeSet::new(),
            hurried: BTreeMap::new(),
            observer_delays: BTreeMap::new(),
            is_rebuild: false,
            skips: Skips::default(),
            collisions: Collisions::default(),
            consumer: None,
            is_identified: false,
            feeds: Feeds::default(),
            harmless_inserts: BTreeSet::new(),
            judged_writes: BTreeSet::new(),
            apply_faults: Vec::new(),
            owned_spellings: BTreeSet::new(),
            cascade_keys: Constraints::default(),
            may_use_optional_locks: true,
            longest_steps: BTreeMap::new(),
            connect_timeout: Duration::ZERO,
            decision_timeout: Duration::ZERO,
            schema_version: None,
            mysql_counters: MySqlCounters::default(),
            has_stuck_batch: false,
            may_queue: false,
            unqueued_batches: 0,
            retention: Retention::default(),
            shared_trials: BTreeSet::new(),
            decision_pace: Pace::default(),
            observer: None,
            random: Random::new(options.seed),
        };
        Self {
            shared: Arc::new(Shared { options, known: Mutex::new(known) }),
            gate: Gate::default(),
            joins_statements: false,
            cleans_up: false,
            imports_to_skip: Arc::default(),
            transactions_to_skip: Arc::default(),
            events: None,
            key_partitions: None,
            owned: OwnedTables::default(),
            generated_columns: GeneratedColumns::default(),
            has_trials: false,
            has_independent_partitions: false,
        }
    }

    pub(crate) fn options(&self) -> &Options {
        &self.shared.options
    }

    pub(crate) fn known(&self) -> MutexGuard<'_, Known> {
        self.shared.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
