//! The rows of the marks table that belong to no partition, as a batch or a trial uses them. They record events, repairs
//! and skips, and commit together with the partition's mark.

use waltz_client::PartitionId;
use waltz_marks::{Cell, Failure, Purpose, Rows};

use super::{Connection, FIRST_IMPORT_ROW};

impl Connection {
    /// Executes a statement if it is about such a row, and the transaction has locked a partition.
    pub(super) async fn access_record(&self, purpose: &Purpose) -> Result<Option<Rows>, Failure> {
        let (row, change) = match *purpose {
            Purpose::Read { partition } => (partition, None),
            Purpose::Insert { partition, mark } => (partition, Some((None, mark))),
            Purpose::Claim { partition, from, to, .. } => (partition, Some((from, to))),
            _ => return Ok(None),
        };
        if row.0 < FIRST_IMPORT_ROW || self.database.lock().session(self.number)?.locked.is_none() {
            return Ok(None);
        }
        let Some((from, to)) = change else {
            let first = Vec::from_iter(self.record(row)?.map(Cell::Number));
            return Ok(Some(Rows { count: first.len() as u64, first }));
        };
        self.await_mark(row).await?;
        let matches = self.record(row)? == from;
        if matches {
            self.database.lock().session(self.number)?.records.insert(row, to);
        }
        Ok(Some(Rows { count: matches.into(), first: Vec::new() }))
    }

    fn record(&self, row: PartitionId) -> Result<Option<i64>, Failure> {
        let mut state = self.database.lock();
        let own = state.session(self.number)?.records.get(&row).copied();
        Ok(own.or(state.tables.get(&row).and_then(|stored| stored.next_id)))
    }
}
