//! Records whose marks table this is, by the tables that its service owns.
//!
//! Two services that shared a marks table would each apply only the transactions that the other has not. So a service
//! starts no feed unless it owns one of the recorded tables. Its other tables are then recorded too, and none is ever
//! removed, so that a release can add or drop tables and be rolled back.
//!
//! A table's row is [hashed](crate::table::rows_for) from `table NAME`, and has 62 bits of that text's hash in the place of
//! the next id. The name is in lower case and has no schema, which a rebuilt copy may change. The row that is hashed from
//! `first table` has the same number for one table of the first service. Its insert decides between services that start
//! together.

use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::TransactionId;

use super::hashed_rows::Lookup;
use super::{Session, Setback};
use crate::error::{DeclarationError, Error};
use crate::statement::Layout;
use crate::table::rows_for;

impl<E> Session<E> {
    /// Records the owned tables, or fails if the marks table has another owner. Needs a connection in autocommit mode.
    pub(super) async fn register_tables(&mut self, layout: Layout) -> Result<(), Setback<E>> {
        let keyed = self.instance.owned.bare_names().map(|name| {
            let key = format!("table {name}");
            (stable_hash(key.bytes()) >> 2, key)
        });
        let tables = Vec::from_iter(keyed);
        let Some((own_first, _)) = tables.first() else { return Ok(()) };
        let row = rows_for("first table").next().expect("the rows of a key don't end");
        let first = self.read_or_insert(layout, row, own_first.cast_signed()).await?.mark.count();
        let mut missing = Vec::new();
        for (hash, key) in &tables {
            if let Lookup::Missing(row) = self.look_up(layout, key, TransactionId(*hash)).await? {
                missing.push((row, *hash));
            }
        }
        if missing.len() == tables.len() && tables.iter().all(|(hash, _)| *hash != first) {
            let marks = self.options().table.to_string();
            return Err(Error::from(DeclarationError::OtherOwner { marks, row }).into());
        }
        for (row, hash) in missing {
            self.read_or_insert(layout, row, hash.cast_signed()).await?;
        }
        Ok(())
    }
}
