//! Stores facts about the database in the marks table. Each fact has a row for a partition that no log has, and its
//! value is in that row's column `log_id`.
//!
//! A fact, such as the rebuild that owns the database, has to be stored with the data that it describes. Using the
//! marks table for that spares users a second table and its migration.

use waltz_core_client::{DatabaseFact, StoredFact};
use waltz_protocol::id::{CreationId, PartitionId};

use super::position::Position;
use super::{Session, Setback, retry};
use crate::error::Error;
use crate::statement::Mode;

impl<E> Session<E> {
    /// Returns a fact. If there is a `new` value, it is recorded first.
    pub(crate) async fn fact(
        &mut self,
        fact: &DatabaseFact,
        new: Option<u64>,
    ) -> Result<StoredFact, Error<E>> {
        let row = fact.marks_row();
        // Reading inserts no row, because the table may be the serving copy's.
        let stored = match new {
            Some(_) => self.stored(row).await?,
            None => retry!(self, self.try_read_row(row))?,
        };
        let stored = stored.log.map(|CreationId(value)| value);
        if let Some(value) = new {
            self.follow(row, CreationId(value), None).await?;
        }
        if *fact == DatabaseFact::RebuildOwner && new.or(stored).is_some() {
            self.instance.known().is_rebuild = true;
        }
        Ok(new.or(stored).map_or(StoredFact::Absent, StoredFact::Value))
    }

    pub(super) async fn try_read_row(&mut self, row: PartitionId) -> Result<Position, Setback<E>> {
        let layout = self.layout().await?;
        self.begin(Mode::Autocommit).await?;
        let position = self.read(layout, row).await?.unwrap_or_default();
        self.release().await;
        Ok(position)
    }
}
