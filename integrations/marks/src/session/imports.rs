//! Decides whether the database has the rows of an import already, and records that in the marks table.
//!
//! A setting outlives the database that it describes, so it only proposes to skip an import. The first decision is
//! recorded, and all instances then follow the record, whatever their settings say.
//!
//! | occasion, for an import that the settings name | all tables are empty | some are | none is |
//! |---|---|---|---|
//! | the marks are unused, and the log has rows of the import | apply | refuse to start | skip |
//! | the database's own client imports a row | undecided | skip | skip |
//! | a row of the import arrives | apply | skip | skip |
//!
//! A rebuild or a rehearsal records "apply" for every import that it meets, because its copy may later get the serving
//! database's settings.
//!
//! The record is a row for a partition that no log has, with the decision in the place of the mark. So it fits every
//! layout, and resetting all marks resets it too.

use std::collections::BTreeSet;

use waltz_protocol::codec::hash::stable_hash;
use waltz_protocol::id::PartitionId;

use super::{Session, Setback, retry};
use crate::error::Error;
use crate::rows::{Reading, Scope};
use crate::statement::{Layout, Mode, Purpose};
use crate::table::FIRST_IMPORT_ROW;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Decision {
    Skip = 1,
    Apply = 2,
}

/// Which of the application's tables have rows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Filled {
    None,
    /// Also stands for tables that can't be listed or read.
    Some,
    All,
}

fn row_of(id: &str) -> PartitionId {
    PartitionId(
        FIRST_IMPORT_ROW + (stable_hash(id.bytes()) % u64::from(FIRST_IMPORT_ROW - 1)) as u32,
    )
}

impl<E> Session<E> {
    /// Selects the skipped imports among those whose rows have arrived.
    pub(crate) async fn skipped_imports(
        &mut self,
        ids: BTreeSet<String>,
    ) -> Result<BTreeSet<String>, Error<E>> {
        let mut skipped = BTreeSet::new();
        for id in ids {
            let mut decision = self.recorded(&id).await?;
            let is_rebuild = self.instance.known().is_rebuild;
            if decision.is_none() && is_rebuild {
                self.record(&id, Decision::Apply).await?;
                decision = self.recorded(&id).await?;
            } else if decision.is_none() && self.instance.imports_to_skip.contains(&id) {
                match self.filled().await? {
                    Filled::None => self.record_empty(&id).await?,
                    Filled::Some | Filled::All => self.record(&id, Decision::Skip).await?,
                }
                decision = self.recorded(&id).await?;
            }
            skipped.extend((decision == Some(Decision::Skip)).then_some(id));
        }
        Ok(skipped)
    }

    pub(crate) async fn may_start(&mut self, id: &str) -> Result<bool, Error<E>> {
        let is_rebuild = self.instance.known().is_rebuild;
        Ok(is_rebuild
            || self.recorded(id).await?.is_some()
            || retry!(self, self.try_has_used_marks())?)
    }

    pub(crate) async fn import_found(&mut self, id: &str) -> Result<bool, Error<E>> {
        let filled = self.filled().await?;
        // Another partition or instance may have decided, and begun to fill the tables.
        if self.may_start(id).await? {
            return Ok(true);
        }
        match filled {
            Filled::None => self.record_empty(id).await?,
            Filled::Some => return Ok(false),
            Filled::All => {
                self.record(id, Decision::Skip).await?;
                self.warn(format!(
                    "the import {id:?} began before this database followed the log; it is skipped, because the \
                     settings say so and every table has rows"
                ))
                .await;
            }
        }
        Ok(true)
    }

    pub(crate) async fn importing(&mut self, id: &str) -> Result<(), Error<E>> {
        if self.recorded(id).await?.is_none() && self.filled().await? != Filled::None {
            self.record(id, Decision::Skip).await?;
        }
        Ok(())
    }

    async fn record_empty(&mut self, id: &str) -> Result<(), Error<E>> {
        if retry!(self, self.try_record(row_of(id), Decision::Apply))? {
            let text = format!(
                "the database is set to skip the import {id:?}, but applies it, because its tables are empty"
            );
            self.warn(text).await;
        }
        Ok(())
    }

    async fn recorded(&mut self, id: &str) -> Result<Option<Decision>, Error<E>> {
        let stored = retry!(self, self.try_read_row(row_of(id)))?.mark.count();
        Ok([Decision::Skip, Decision::Apply].into_iter().find(|it| *it as u64 == stored))
    }

    async fn record(&mut self, id: &str, decision: Decision) -> Result<(), Error<E>> {
        retry!(self, self.try_record(row_of(id), decision)).map(drop)
    }

    /// Returns `false` if there is an earlier decision, which stays.
    async fn try_record(
        &mut self,
        row: PartitionId,
        decision: Decision,
    ) -> Result<bool, Setback<E>> {
        let layout = self.layout().await?;
        self.begin(Mode::Autocommit).await?;
        self.read_or_insert(layout, row).await?;
        let (from, to) = (Some(layout.encode(0)), layout.encode(decision as i64));
        let change = Purpose::Claim { partition: row, from, to, log: None };
        let changed = self.execute("record an import", layout, change).await?;
        self.release().await;
        Ok(changed.count > 0)
    }

    async fn try_has_used_marks(&mut self) -> Result<bool, Setback<E>> {
        let layout = self.layout().await?;
        let (table, column, unused) = (&self.options().table, layout.column(), layout.encode(0));
        let has_log = if layout == Layout::Current { " OR log_id IS NOT NULL" } else { "" };
        let sql = format!(
            "SELECT {column} FROM {table} WHERE partition_id < {FIRST_IMPORT_ROW} AND ({column} <> {unused}{has_log})"
        );
        self.begin(Mode::Autocommit).await?;
        let used = self.query("read the high-water marks", sql).await?;
        self.release().await;
        Ok(used.count > 0)
    }

    async fn filled(&mut self) -> Result<Filled, Error<E>> {
        match retry!(self, self.try_filled()) {
            // The service need not be allowed to read every table.
            Err(Error::Database { .. }) => Ok(Filled::Some),
            filled => filled,
        }
    }

    async fn try_filled(&mut self) -> Result<Filled, Setback<E>> {
        self.begin(Mode::Autocommit).await?;
        let listing = Reading::tables(self.options(), Scope::default());
        let (mut has_empty, mut has_filled) = (false, false);
        for table in self.read_rows(listing).await?.unwrap_or_default() {
            let sql = format!("SELECT 'row' FROM {} LIMIT 1", table.sql_name);
            match self.query("look for rows", sql).await?.count {
                0 => has_empty = true,
                _ => has_filled = true,
            }
        }
        self.release().await;
        Ok(match (has_empty, has_filled) {
            (true, false) => Filled::None,
            (false, true) => Filled::All,
            _ => Filled::Some,
        })
    }
}
