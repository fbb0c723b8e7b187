//! Records whose marks table this is, by the tables that its service owns.
//!
//! Two services that shared a marks table would each apply only the transactions that the other has not. So a service
//! starts no feed unless it owns one of the recorded tables. It then records its own, and no row is ever removed, so that
//! a release can add or drop tables and be rolled back.
//!
//! A table's row is [hashed](crate::table::rows_for) from `table NAME`, and has 62 bits of that text's hash in the place of
//! the next id. The name is in lower case and has no schema, which a rebuilt copy may change. The row that is hashed from
//! `first table` has the same number for one table of the first service. Its insert decides between services that start
//! together.

use std::collections::BTreeMap;

use waltz_protocol::codec::hash::stable_hash;

use super::{Session, Setback};
use crate::error::{DeclarationError, Error};
use crate::statement::Layout;
use crate::table::rows_for;

/// A release records only so many tables, those with the lowest hashes, so that hundreds of tables don't delay its start.
const RECORDED: usize = 8;

impl<E> Session<E> {
    /// Records the owned tables, or fails if the marks table has another owner. Needs a connection in autocommit mode.
    pub(super) async fn register_tables(&mut self, layout: Layout) -> Result<(), Setback<E>> {
        let keyed = self.instance.owned.bare_names().map(|name| {
            let key = format!("table {name}");
            ((stable_hash(key.bytes()) >> 2).cast_signed(), key)
        });
        let tables = BTreeMap::from_iter(keyed);
        let Some(first) = tables.keys().next() else { return Ok(()) };
        let row_of = |key| rows_for(key).next().expect("the rows of a key don't end");
        let row = row_of("first table");
        self.read_or_insert(layout, row, *first).await?;

        let (marks, column) = (self.options().table.to_string(), layout.column());
        let hashes = Vec::from_iter(tables.keys().map(|hash| layout.encode(*hash).to_string()));
        let sql =
            format!("SELECT 'row' FROM {marks} WHERE {column} IN ({}) LIMIT 1", hashes.join(", "));
        if self.query("find the owner of the marks table", sql).await?.count == 0 {
            return Err(Error::from(DeclarationError::OtherOwner { marks, row }).into());
        }
        for (hash, key) in tables.iter().take(RECORDED) {
            self.read_or_insert(layout, row_of(key), *hash).await?;
        }
        Ok(())
    }
}
