//! The client's metrics and spans, reported through the `metrics` and `tracing` facades and documented in
//! `docs/metrics.md`.
//!
//! Each client registers its instruments once; without a recorder they do nothing. The client's background task
//! updates each counter at most once per iteration of its loop. The metrics describe the application's own appends and
//! callbacks, so the internal clients that only read the log report nothing.

use metrics::{
    Counter, Gauge, Histogram, Unit, counter, describe_counter, describe_gauge, describe_histogram,
    gauge, histogram,
};
use tracing::Span;
use waltz_core_client::{CallId, Ending, Failure};
use waltz_protocol::id::PartitionId;

use crate::connection::notices;

/// Identifies a counter by its index in [`COUNTERS`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Count {
    Submissions,
    Appends,
    EntityCalls,
    Executions,
    AppendCommits,
    SubmissionCommits,
    EntityCommits,
    SubmissionsDeclined,
    EntityCallsDeclined,
    AppendsFailed,
    SubmissionsFailed,
    EntityCallsFailed,
    AppendsInDoubt,
    SubmissionsInDoubt,
    EntityCallsInDoubt,
    Conflicts,
    LostAttempts,
    Refusals,
    AppliedTransactions,
    AppliedBytes,
    ApplyFailures,
    Skips,
    SkippedHooks,
    ConnectionsOpened,
    ConnectionsFailed,
    Trials,
    TrialRollbacks,
    DiscardedResults,
    RefusedSnapshots,
}

impl Count {
    /// The value of its label `kind`, if it counts an outcome.
    fn kind(self) -> Option<&'static str> {
        match self {
            Self::AppendCommits | Self::AppendsFailed | Self::AppendsInDoubt => Some("append"),
            Self::SubmissionCommits
            | Self::SubmissionsDeclined
            | Self::SubmissionsFailed
            | Self::SubmissionsInDoubt => Some("submission"),
            Self::EntityCommits
            | Self::EntityCallsDeclined
            | Self::EntityCallsFailed
            | Self::EntityCallsInDoubt => Some("entity"),
            _ => None,
        }
    }
}

/// The calls whose ends the driver counts.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum CallKind {
    Append,
    Submission,
}

impl CallKind {
    fn pick(self, of_append: Count, of_submission: Count) -> Count {
        if self == Self::Append { of_append } else { of_submission }
    }
}

const COUNTS: usize = Count::RefusedSnapshots as usize + 1;

struct Described {
    name: &'static str,
    unit: Unit,
    meaning: &'static str,
}

const fn counts(name: &'static str, meaning: &'static str) -> Described {
    Described { name, unit: Unit::Count, meaning }
}

const fn seconds(name: &'static str, meaning: &'static str) -> Described {
    Described { name, unit: Unit::Seconds, meaning }
}

const COMMITS: Described =
    counts("waltz_client_commits_total", "Calls that were committed; by `kind`");
const DECLINED: Described =
    counts("waltz_client_declined_total", "Calls that only read, or declined to append; by `kind`");
const FAILED: Described = counts(
    "waltz_client_failed_total",
    "Calls that failed or timed out, and are definitely not in the log; by `kind`",
);
const IN_DOUBT: Described =
    counts("waltz_client_in_doubt_total", "Calls that ended in doubt; by `kind`");

const COUNTERS: [(Count, Described); COUNTS] = [
    (Count::Submissions, counts("waltz_client_submissions_total", "Contexts that were submitted")),
    (Count::Appends, counts("waltz_client_appends_total", "Appends called without a context")),
    (
        Count::EntityCalls,
        counts("waltz_client_entity_calls_total", "Reads of entities, and decisions on them"),
    ),
    (
        Count::Executions,
        counts("waltz_client_executions_total", "Executions of contexts, including retries"),
    ),
    (Count::AppendCommits, COMMITS),
    (Count::SubmissionCommits, COMMITS),
    (Count::EntityCommits, COMMITS),
    (Count::SubmissionsDeclined, DECLINED),
    (Count::EntityCallsDeclined, DECLINED),
    (Count::AppendsFailed, FAILED),
    (Count::SubmissionsFailed, FAILED),
    (Count::EntityCallsFailed, FAILED),
    (Count::AppendsInDoubt, IN_DOUBT),
    (Count::SubmissionsInDoubt, IN_DOUBT),
    (Count::EntityCallsInDoubt, IN_DOUBT),
    (
        Count::Conflicts,
        counts("waltz_client_conflicts_total", "Attempts that failed because a lock was changed"),
    ),
    (
        Count::LostAttempts,
        counts("waltz_client_lost_attempts_total", "Attempts that were sent but lost"),
    ),
    (
        Count::Refusals,
        counts(
            "waltz_client_refusals_total",
            "Calls refused by a server, for a rule or a limit, or because too many were pending",
        ),
    ),
    (
        Count::AppliedTransactions,
        counts(
            "waltz_client_applied_transactions_total",
            "Transactions that the application applied, whoever appended them",
        ),
    ),
    (
        Count::AppliedBytes,
        Described {
            name: "waltz_client_applied_bytes_total",
            unit: Unit::Bytes,
            meaning: "Bytes of applied transactions as received in the feed, without data fetched later",
        },
    ),
    (
        Count::ApplyFailures,
        counts("waltz_client_apply_failures_total", "Batches that the application failed to apply"),
    ),
    (
        Count::Skips,
        counts(
            "waltz_client_skipped_transactions_total",
            "Transactions that the database skipped because an operator has named them; an atomic group counts as one",
        ),
    ),
    (
        Count::SkippedHooks,
        counts(
            "waltz_client_skipped_hooks_total",
            "Transactions whose after-commit hooks were skipped, because they may have run before",
        ),
    ),
    (
        Count::ConnectionsOpened,
        counts("waltz_client_connections_opened_total", "Connections that were made"),
    ),
    (
        Count::ConnectionsFailed,
        counts(
            "waltz_client_connections_failed_total",
            "Connections that were lost or could not be made",
        ),
    ),
    (Count::Trials, counts("waltz_client_trials_total", "Trials whose records the log committed")),
    (
        Count::TrialRollbacks,
        counts(
            "waltz_client_trial_rollbacks_total",
            "Trials whose records the log committed, but that were rolled back and applied from the log",
        ),
    ),
    (
        Count::DiscardedResults,
        counts(
            "waltz_client_discarded_results_total",
            "Results of job handlers that were not committed, or that ended in doubt",
        ),
    ),
    (
        Count::RefusedSnapshots,
        counts(
            "waltz_client_refused_snapshots_total",
            "Snapshots of entities that were not written, because they would not restore the same state or the log refused them; a warning says why",
        ),
    ),
];

const PENDING: Described = counts(
    "waltz_client_pending_calls",
    "Contexts and appends that have not completed; limited by max_pending",
);
const SUBMISSION: Described = seconds(
    "waltz_client_submission_duration_seconds",
    "Latency of committed submissions, including the attempt to apply them",
);
const APPEND: Described = seconds(
    "waltz_client_append_duration_seconds",
    "Latency of committed appends, including the attempt to apply them",
);
const ENTITY_CALL: Described = seconds(
    "waltz_client_entity_call_duration_seconds",
    "Latency of calls on entities, whatever their outcome",
);
const ENTITY_LOAD: Described = seconds(
    "waltz_client_entity_load_duration_seconds",
    "Time to read the history of an entity that is not cached",
);
const EXECUTION: Described =
    seconds("waltz_client_execution_duration_seconds", "Time to execute a context once");
const APPLY: Described = seconds("waltz_client_apply_duration_seconds", "Time to apply one batch");

const HIGH_WATER_MARK: Described = counts(
    "waltz_client_partition_high_water_mark",
    "Transactions of a partition that the application has applied, including trimmed ones; by `partition`",
);
const PARTITION_FAILURES: Described = counts(
    "waltz_client_partition_apply_failures_total",
    "Batches of a partition that the application failed to apply; by `partition`",
);

const LEFT_TO_NEWER: Described = counts(
    "waltz_client_partition_left_to_newer",
    "1 while the next transaction of a partition is left to a newer version of the application, otherwise 0; by `partition`",
);

/// The instruments of one mounted partition.
#[derive(Debug, Clone)]
pub(crate) struct PartitionTelemetry {
    /// How many transactions are applied.
    pub(crate) high_water_mark: Gauge,
    /// Batches that failed to apply.
    pub(crate) apply_failures: Counter,
    /// Whether the next transaction is left to a newer version of the application.
    pub(crate) left_to_newer: Gauge,
}

/// The instruments of one client.
#[derive(Debug, Clone)]
pub(crate) struct Telemetry {
    counters: [Counter; COUNTS],
    /// Contexts and appends that have not ended.
    pub(crate) pending: Gauge,
    /// How long committed contexts took.
    pub(crate) submissions: Histogram,
    /// How long committed appends took.
    pub(crate) appends: Histogram,
    #[cfg_attr(not(feature = "json"), expect(dead_code, reason = "only entities record it"))]
    pub(crate) entity_calls: Histogram,
    #[cfg_attr(not(feature = "json"), expect(dead_code, reason = "only entities record it"))]
    pub(crate) entity_loads: Histogram,
    /// How long executions took.
    pub(crate) executions: Histogram,
    /// How long applying batches took.
    pub(crate) applies: Histogram,
    /// Whether [notices](crate::connection::notices) are given.
    pub(crate) aloud: bool,
    /// Whether metrics are disabled for this client.
    is_silent: bool,
}

impl Telemetry {
    /// Describes and registers everything with the recorder that is installed now, if one is.
    pub(crate) fn register(aloud: bool) -> Self {
        let counters = COUNTERS.map(|(count, Described { name, unit, meaning })| {
            describe_counter!(name, unit, meaning);
            count.kind().map_or_else(|| counter!(name), |kind| counter!(name, "kind" => kind))
        });
        let histogram = |Described { name, unit, meaning }| {
            describe_histogram!(name, unit, meaning);
            histogram!(name)
        };
        describe_gauge!(PENDING.name, PENDING.unit, PENDING.meaning);
        let Described { name, unit, meaning } = HIGH_WATER_MARK;
        describe_gauge!(name, unit, meaning);
        let Described { name, unit, meaning } = PARTITION_FAILURES;
        describe_counter!(name, unit, meaning);
        let Described { name, unit, meaning } = LEFT_TO_NEWER;
        describe_gauge!(name, unit, meaning);
        Self {
            counters,
            pending: gauge!(PENDING.name),
            submissions: histogram(SUBMISSION),
            appends: histogram(APPEND),
            entity_calls: histogram(ENTITY_CALL),
            entity_loads: histogram(ENTITY_LOAD),
            executions: histogram(EXECUTION),
            applies: histogram(APPLY),
            aloud,
            is_silent: false,
        }
    }

    /// Returns instruments that record nothing, for internal clients.
    pub(crate) fn silent() -> Self {
        Self {
            counters: std::array::from_fn(|_| Counter::noop()),
            pending: Gauge::noop(),
            submissions: Histogram::noop(),
            appends: Histogram::noop(),
            entity_calls: Histogram::noop(),
            entity_loads: Histogram::noop(),
            executions: Histogram::noop(),
            applies: Histogram::noop(),
            aloud: false,
            is_silent: true,
        }
    }

    /// Returns instruments for a companion that appends for this client. What it is fed does not count as applied.
    pub(crate) fn for_appends(&self) -> Self {
        let mut counters = self.counters.clone();
        for count in [Count::AppliedTransactions, Count::AppliedBytes] {
            counters[count as usize] = Counter::noop();
        }
        Self { counters, appends: self.appends.clone(), aloud: self.aloud, ..Self::silent() }
    }

    /// Registers the instruments of a partition that is mounted.
    pub(crate) fn partition(&self, partition: PartitionId) -> PartitionTelemetry {
        if self.is_silent {
            return PartitionTelemetry {
                high_water_mark: Gauge::noop(),
                apply_failures: Counter::noop(),
                left_to_newer: Gauge::noop(),
            };
        }
        let number = partition.0.to_string();
        PartitionTelemetry {
            high_water_mark: gauge!(HIGH_WATER_MARK.name, "partition" => number.clone()),
            apply_failures: counter!(PARTITION_FAILURES.name, "partition" => number.clone()),
            left_to_newer: gauge!(LEFT_TO_NEWER.name, "partition" => number),
        }
    }

    pub(crate) fn add(&self, count: Count, number: u64) {
        self.counters[count as usize].increment(number);
    }

    /// Adds the tally to the counters, and resets it.
    pub(crate) fn tell(&self, tally: &mut Tally) {
        let Tally(numbers) = std::mem::take(tally);
        for (counter, number) in self.counters.iter().zip(numbers) {
            if number > 0 {
                counter.increment(number);
            }
        }
    }

    /// Prints a notice to standard error, if notices are enabled and there is no `tracing` subscriber.
    pub(crate) fn say(&self, text: impl FnOnce() -> String) {
        if self.aloud {
            notices::say(&text());
        }
    }

    /// Counts a call that was refused before it was queued.
    pub(crate) fn turned_away(&self, kind: CallKind) {
        let call = kind.pick(Count::Appends, Count::Submissions);
        let failed = kind.pick(Count::AppendsFailed, Count::SubmissionsFailed);
        for count in [call, Count::Refusals, failed] {
            self.add(count, 1);
        }
    }
}

/// What one turn adds to the counters.
#[derive(Debug, Default)]
pub(crate) struct Tally([u64; COUNTS]);

impl Tally {
    pub(crate) fn add(&mut self, count: Count, number: usize) {
        self.0[count as usize] += number as u64;
    }

    /// Counts a call that has ended without being applied. A context's conflicts were already counted when they
    /// occurred. An append of the client itself has no `kind`.
    pub(crate) fn ended(&mut self, kind: Option<CallKind>, ending: &Ending) {
        match ending {
            Ending::Failed(Failure::Lost) => self.add(Count::LostAttempts, 1),
            Ending::Failed(Failure::Refused(_) | Failure::Record(_)) => {
                self.add(Count::Refusals, 1)
            }
            _ => {}
        }
        let Some(kind) = kind else { return };
        let end = match ending {
            Ending::Committed(_) => kind.pick(Count::AppendCommits, Count::SubmissionCommits),
            Ending::Ignored => Count::SubmissionsDeclined,
            Ending::InDoubt(_) => kind.pick(Count::AppendsInDoubt, Count::SubmissionsInDoubt),
            Ending::Failed(_) => kind.pick(Count::AppendsFailed, Count::SubmissionsFailed),
        };
        self.add(end, 1);
    }
}

/// The span of a submission, from the call until its transaction is applied or it ended otherwise.
/// A child of the span that the caller is in.
pub(crate) fn submission_span(partition: PartitionId, call: CallId) -> Span {
    tracing::debug_span!("waltz.submit", %partition, call = call.0)
}

/// The span of a single append, as that of a submission.
pub(crate) fn append_span(partition: PartitionId, call: CallId) -> Span {
    tracing::debug_span!("waltz.append", %partition, call = call.0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_count_has_the_counter_in_its_place() {
        for (place, (count, described)) in COUNTERS.iter().enumerate() {
            assert_eq!(*count as usize, place, "{}", described.name);
        }
    }
}
