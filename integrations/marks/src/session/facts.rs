//! Stores facts about the database in the marks table. Each fact has a row for a partition that no log has, and its
//! value is in that row's column `log_id`.

use waltz_core_client::{DatabaseFact, StoredFact};
use waltz_protocol::id::CreationId;

use super::Session;
use crate::error::Error;

impl<E> Session<E> {
    /// Returns a fact. If there is a `new` value, it is recorded first.
    pub(crate) async fn fact(
        &mut self,
        fact: &DatabaseFact,
        new: Option<u64>,
    ) -> Result<StoredFact, Error<E>> {
        let row = fact.marks_row();
        let stored = self.stored(row).await?.log.map(|CreationId(value)| value);
        if let Some(value) = new {
            self.follow(row, CreationId(value), None).await?;
        }
        Ok(new.or(stored).map_or(StoredFact::Absent, StoredFact::Value))
    }
}
