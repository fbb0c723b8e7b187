//! Rows of the marks table that record something about one transaction, such as a repair or a skip.
//!
//! The row has the transaction's id in the place of a mark. Its partition number is the hash of a key, in the range that
//! imports also use. If that number is taken, the next one is used.

use waltz_protocol::id::{PartitionId, TransactionId};

use super::{Session, Setback};
use crate::statement::Layout;
use crate::table::rows_for;

pub(super) enum Lookup {
    Recorded,
    /// The key has no row, and this one is free.
    Missing(PartitionId),
}

impl<E> Session<E> {
    pub(super) async fn look_up(
        &mut self,
        layout: Layout,
        key: &str,
        id: TransactionId,
    ) -> Result<Lookup, Setback<E>> {
        for row in rows_for(key) {
            match self.read(layout, row).await? {
                None => return Ok(Lookup::Missing(row)),
                Some(stored) if stored.mark.next() == id => break,
                Some(_) => {}
            }
        }
        Ok(Lookup::Recorded)
    }
}
