//! Tracks the end of every log at each event: in a replica's memory, on its disk, and as known to the server.

use std::collections::BTreeMap;

use waltz_core::diagnostics::measure::{PartitionMeasurements, StoredReplica};
use waltz_core::id::{Mark, PartitionId, TransactionId};
use waltz_core::journal::EntryHead;

use crate::event::Lane;

/// Something that changes while a run goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Gauge {
    /// The end of a replica's log as its node knows it.
    Memory,
    /// The end of what is on its disk.
    Disk,
    /// Up to where this server takes the replica's log to be on its disk.
    Believed(Lane),
    /// How far a server is in serving the partition.
    Serving,
    /// The last id that it gave out.
    Numbered,
    /// Its high-water mark.
    Committed,
    /// How many changes of locks its lock table holds.
    Locks,
}

/// What a gauge shows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Value {
    /// Nothing: there is no such thing now.
    Gone,
    /// A mark.
    Mark(Mark),
    /// A number of things.
    Count(u64),
    /// A word.
    Word(&'static str),
}

/// Which gauge: of this host, for this partition.
pub(crate) type Key = (PartitionId, Lane, Gauge);

/// All that one gauge showed: from which event on, and what.
pub(crate) type Series = Vec<(usize, Value)>;

/// All gauges of a run.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(crate) struct States(BTreeMap<Key, Series>);

impl States {
    /// A gauge shows this from an event on. Whether it did not before.
    pub(crate) fn set(&mut self, event: usize, key: Key, value: Value) -> bool {
        let series = self.0.entry(key).or_default();
        let before = series.last().map_or(Value::Gone, |(_, value)| *value);
        if before != value {
            series.push((event, value));
        }
        before != value
    }

    /// What a gauge shows now.
    pub(crate) fn now(&self, key: Key) -> Value {
        self.0.get(&key).and_then(|series| series.last()).map_or(Value::Gone, |(_, value)| *value)
    }

    /// What a gauge shows right after an event.
    pub(crate) fn at(&self, event: usize, key: Key) -> Value {
        let Some(series) = self.0.get(&key) else { return Value::Gone };
        let changes = series.partition_point(|(from, _)| *from <= event);
        changes.checked_sub(1).map_or(Value::Gone, |last| series[last].1)
    }

    /// Every gauge.
    pub(crate) fn all(&self) -> impl Iterator<Item = (&Key, &Series)> {
        self.0.iter()
    }

    /// Every gauge that shows something now and that this holds for.
    pub(crate) fn showing(&self, is: impl Fn(&Key) -> bool) -> Vec<Key> {
        let shows = |series: &Series| series.last().is_some_and(|(_, value)| *value != Value::Gone);
        let showing = self.0.iter().filter(|(key, series)| is(key) && shows(series));
        showing.map(|(key, _)| *key).collect()
    }

    /// The replicas of a partition right after an event, a line each. A server that takes a replica to
    /// be further than its disk is pointed out.
    pub(crate) fn table(
        &self,
        event: usize,
        partition: PartitionId,
        hosts: &[String],
    ) -> Vec<String> {
        let at = |lane, gauge| self.at(event, (partition, lane, gauge));
        let lanes = || (0..hosts.len()).map(Lane);
        let replicas = lanes().filter(|lane| at(*lane, Gauge::Disk) != Value::Gone);
        let line = |replica: Lane| {
            let disk = at(replica, Gauge::Disk);
            let believed = lanes().filter_map(|server| {
                let value = at(replica, Gauge::Believed(server));
                let ahead = if value.is_ahead_of(disk) { ", AHEAD OF ITS DISK" } else { "" };
                let by = &hosts[server.0];
                (value != Value::Gone)
                    .then(|| format!(", {} as {by} believes{ahead}", value.text()))
            });
            format!(
                "{}: {} in memory, {} on disk{}",
                hosts[replica.0],
                at(replica, Gauge::Memory).text(),
                disk.text(),
                believed.collect::<String>()
            )
        };
        replicas.map(line).collect()
    }
}

impl Value {
    /// Whether a server that believes this is wrong about a disk.
    pub(crate) fn is_ahead_of(self, disk: Self) -> bool {
        match (self, disk) {
            (Self::Mark(believed), Self::Mark(disk)) => believed > disk,
            (Self::Mark(believed), _) => believed > Mark::NONE,
            _ => false,
        }
    }

    pub(crate) fn text(self) -> String {
        match self {
            Self::Gone => "-".to_owned(),
            Self::Mark(mark) => mark.to_string(),
            Self::Count(count) => count.to_string(),
            Self::Word(word) => word.to_owned(),
        }
    }
}

/// Where a replica's log ends once an entry is on its disk, if the entry changes that.
pub(crate) fn end_after(entry: &EntryHead) -> Option<Mark> {
    match entry {
        EntryHead::Create { .. } => Some(Mark::NONE),
        EntryHead::Cut { keep, .. } => Some(keep.last),
        EntryHead::Records { first, count, .. } => {
            Some(Mark::before(TransactionId(first.0.saturating_add(u64::from(*count)))))
        }
        EntryHead::Reset { base, .. } => Some(base.last),
        _ => None,
    }
}

/// What a node says of a replica that it keeps.
pub(crate) fn of_replica(node: Lane, replica: &StoredReplica) -> (Key, Value) {
    ((replica.partition, node, Gauge::Memory), Value::Mark(replica.last))
}

/// What a node says of a partition that it serves; `lane` finds its replicas.
pub(crate) fn of_served(
    server: Lane,
    served: &PartitionMeasurements,
    mut lane: impl FnMut(String) -> Lane,
) -> Vec<(Key, Value)> {
    let PartitionMeasurements { partition, state, committed, sequenced, lock_changes, .. } = served;
    let mut shown = vec![
        ((*partition, server, Gauge::Serving), Value::Word(state.word())),
        ((*partition, server, Gauge::Numbered), Value::Mark(*sequenced)),
        ((*partition, server, Gauge::Committed), Value::Mark(*committed)),
        ((*partition, server, Gauge::Locks), Value::Count(*lock_changes)),
    ];
    for replica in served.replicas.iter().filter(|replica| replica.has_joined) {
        let durable = sequenced.count().saturating_sub(replica.lag);
        let key = (*partition, lane(replica.node.short()), Gauge::Believed(server));
        shown.push((key, Value::Mark(Mark::before(TransactionId(durable)))));
    }
    shown
}
