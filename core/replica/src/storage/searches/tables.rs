//! Decides which tables of the stored index a node writes, merges and removes. The runtime does the work, as
//! [`IndexJob`]s.
//!
//! ```text
//!   start                          stored       covered
//!     │── table ──────│── table ──│── memory ──│── not indexed yet ──
//! ```
//!
//! A table's name contains a hash of the session that wrote its last record. By the Log Matching property, the table is
//! valid exactly while the replica has that session at that id. So no journal entry refers to a table, and tables stay
//! correct through truncations, forks, downgrades and restored disks.
//!
//! If a table is lost, indexing starts again at the gap, and later tables count again once the gap is closed. While
//! tables can't be written, the index stays in memory.

use std::time::Duration;

use serde::{Deserialize, Serialize};
use waltz_io::index::{Geometry, IndexEvent, IndexJob, TableError, TableName, to_merge};
use waltz_io::{Context, Effect};
use waltz_protocol::id::PartitionId;
use waltz_protocol::report::Level;
use waltz_protocol::time::Time;

use super::SearchIndex;
use crate::storage::{Storage, StorageReply};

/// An index is written to a table once it takes this much memory.
const FLUSH_MEMORY: u64 = 1 << 20;
/// An index is also written once a restart would have to read this many bytes of records to rebuild it.
const FLUSH_RECORDS: u64 = 16 << 20;
/// The shortest and the longest pause of table writes after a failure. The pause doubles with each further failure.
const PAUSES: (Duration, Duration) = (Duration::from_millis(10), Duration::from_secs(60));

/// The state of the jobs on a node's tables.
#[derive(Debug, Clone, PartialEq, Eq, Hash, Default, Serialize, Deserialize)]
pub(super) struct Tables {
    /// Whether the runtime has answered `List`. A runtime that can't store tables never does.
    is_listed: bool,
    is_writing: bool,
    is_merging: bool,
    pub(super) paused_until: Option<Time>,
    /// The time of the last failure, and the pause after it.
    failure: Option<(Time, Duration)>,
    /// The size of the runtime's block cache at the last lookup.
    pub(super) cache_bytes: u64,
}

impl Storage {
    /// An index job has ended.
    pub fn on_index(
        &mut self,
        cx: &mut Context<'_>,
        event: IndexEvent,
        replies: &mut Vec<StorageReply>,
    ) {
        match event {
            IndexEvent::Found { number, result, cache_bytes } => {
                self.searches.tables.cache_bytes = cache_bytes;
                return self.on_looked_up(cx, number, result, replies);
            }
            IndexEvent::Listed { tables } => {
                self.searches.tables.is_listed = true;
                for tables in tables.chunk_by(|one, next| one.partition == next.partition) {
                    self.create_index(tables[0].partition);
                    self.update_tables(cx, tables[0].partition, tables);
                }
            }
            IndexEvent::Written { table, result } => {
                self.searches.tables.is_writing = false;
                self.on_new_table(cx, table, result);
            }
            IndexEvent::Merged { table, result } => {
                self.searches.tables.is_merging = false;
                self.on_new_table(cx, table, result);
            }
        }
        self.write_table(cx);
        self.merge_tables(cx);
    }

    /// Continues with tables if the pause after a failure has ended.
    pub(in crate::storage) fn resume_tables(&mut self, cx: &mut Context<'_>) {
        self.searches.tables.paused_until.take_if(|until| *until <= cx.now);
        self.write_table(cx);
        self.merge_tables(cx);
    }

    fn on_new_table(
        &mut self,
        cx: &mut Context<'_>,
        table: TableName,
        result: Result<(), TableError>,
    ) {
        match result {
            Ok(()) => self.update_tables(cx, table.partition, &[table]),
            Err(error) => {
                remove(cx, vec![table]);
                self.on_table_error(cx, table.partition, &error);
            }
        }
    }

    /// Adds tables to a replica's index, and removes those that are invalid or superseded.
    pub(super) fn update_tables(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        added: &[TableName],
    ) {
        let planted = self.planted;
        let hosted = self.hosted.get_mut(&partition);
        let unneeded = hosted.and_then(|one| {
            Some(one.search_index.as_mut()?.update_tables(&one.replica, added, planted))
        });
        remove(cx, unneeded.unwrap_or_else(|| added.to_vec()));
        self.catch_up(cx, partition);
    }

    pub(super) fn on_table_error(
        &mut self,
        cx: &mut Context<'_>,
        partition: PartitionId,
        error: &TableError,
    ) {
        let consequence = match error {
            TableError::Damaged(table, _) => {
                // A table that was merged or trimmed during the job may be gone.
                let Some(index) =
                    self.index_of(partition).filter(|index| index.tables.contains(table))
                else {
                    return;
                };
                index.tables.retain(|other| other != table);
                remove(cx, vec![*table]);
                self.update_tables(cx, partition, &[]);
                "it is being rebuilt from the log"
            }
            TableError::Store(_) => "the index stays in memory until it can be written",
        };
        cx.report(
            Level::Warning,
            Some(partition),
            format!("{error}; {consequence}. Check the disk"),
        );
        let tables = &mut self.searches.tables;
        let (shortest, longest) = PAUSES;
        let recent = tables.failure.filter(|(at, _)| cx.now.since(*at) <= 2 * longest);
        let pause = recent.map_or(shortest, |(_, pause)| longest.min(2 * pause));
        tables.failure = Some((cx.now, pause));
        tables.paused_until = Some(cx.now + pause);
    }

    pub(super) fn can_write_tables(&self) -> bool {
        self.searches.tables.is_listed
            && self.searches.tables.paused_until.is_none()
            && !self.is_full
    }

    fn geometry(&self) -> Geometry {
        Geometry::on_disk(self.searches.building.bound / 64)
    }

    /// Whether an index has grown enough for a new table.
    pub(super) fn is_table_due(&self, index: &SearchIndex) -> bool {
        index.unstored_bytes >= FLUSH_RECORDS
            || index.bytes() as u64 >= FLUSH_MEMORY.min(self.searches.building.bound / 8)
    }

    /// Writes the memory of one index to a table, if that index is due or all of them take too much memory.
    pub(super) fn write_table(&mut self, cx: &mut Context<'_>) {
        if self.searches.tables.is_writing || !self.can_write_tables() {
            return;
        }
        let evicted: Vec<_> = self
            .indexes()
            .filter(|(_, index)| index.has_evicted())
            .map(|(replica, _)| replica.partition())
            .collect();
        for partition in evicted {
            self.index_of(partition).into_iter().for_each(SearchIndex::restart);
            self.catch_up(cx, partition);
        }
        let is_crowded = self.index_sizes().sum::<u64>() >= self.searches.building.bound / 8;
        let due = self.indexes().filter(|(_, index)| is_crowded || self.is_table_due(index));
        let urgency = |index: &SearchIndex| {
            index.bytes() as u64 + index.unstored_bytes / (FLUSH_RECORDS / FLUSH_MEMORY)
        };
        let next = due
            .filter_map(|(replica, index)| Some((urgency(index), index.next_table(replica)?)))
            .max();
        let Some((_, table)) = next else { return };
        let entries = self.index_of(table.partition).expect("it was just chosen").begin_table();
        self.searches.tables.is_writing = true;
        cx.effects.push(Effect::Index(IndexJob::Write {
            table,
            geometry: self.geometry(),
            entries,
        }));
    }

    /// Starts the smallest merge that is due.
    fn merge_tables(&mut self, cx: &mut Context<'_>) {
        if self.searches.tables.is_merging || !self.can_write_tables() {
            return;
        }
        // A truncation would invalidate the whole result, so only committed records are merged.
        let due = self.indexes().filter_map(|(replica, SearchIndex { tables, .. })| {
            to_merge(&tables[..tables.partition_point(|table| table.upto <= replica.low_water())])
        });
        if let Some(tables) =
            due.min_by_key(|tables| TableName::merged(tables).count()).map(<[_]>::to_vec)
        {
            self.searches.tables.is_merging = true;
            cx.effects.push(Effect::Index(IndexJob::Merge { tables, geometry: self.geometry() }));
        }
    }
}

fn remove(cx: &mut Context<'_>, tables: Vec<TableName>) {
    if !tables.is_empty() {
        cx.effects.extend(
            [IndexJob::Forget { tables: tables.clone() }, IndexJob::Remove { tables }]
                .map(Effect::Index),
        );
    }
}
