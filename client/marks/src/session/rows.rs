//! Runs a [`Reading`] of one database within an operation.

use crate::operation::Cell;
use crate::rows::{ReadStep, Reading, RowsError};
use crate::session::{Session, Setback};

impl<E> Session<E> {
    /// Performs the queries of `reading` in the open transaction.
    pub(crate) async fn read_rows<T>(
        &mut self,
        mut reading: Reading<T>,
    ) -> Result<Result<T, RowsError>, Setback<E>> {
        let mut answer = None;
        loop {
            let sql = match reading.resume(self.port.now(), answer) {
                ReadStep::Query(_, query) => query.sql,
                ReadStep::End(result) => return Ok(result),
                _ => unreachable!("a reading of one database has only queries"),
            };
            let row = self.query("read the tables", sql).await?.first;
            answer = row.into_iter().next().and_then(Cell::into_text);
        }
    }
}
