//! Migrations of the application's table, and what PostgreSQL's catalog tells a transaction about them.

use std::time::Duration;

use madsim::time::sleep;
use waltz_core::time::Random;
use waltz_marks::{Dialect, Failure, Mode};

use super::connection::fix_snapshot;
use super::{Connection, Database, ROUND_TRIP, error};

/// What a migration changes. Each kind also writes rows, which an older snapshot misses.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Migration {
    /// Rewrites or replaces the table.
    Table,
    /// Fills a new column, which then takes the name of the old one.
    Column,
    /// Moves the rows to another table, and points the application's view at it.
    View,
    /// Adds a trigger, whose writes an older snapshot loses. Queries are not affected.
    Trigger,
}

impl Migration {
    pub(crate) fn draw(random: &mut Random) -> Self {
        [Self::Table, Self::Column, Self::View, Self::Trigger][random.bits() as usize % 4]
    }

    /// The catalog in which a snapshot finds a replaced row afterwards.
    fn catalog(self) -> Option<&'static str> {
        match self {
            Self::Table => Some("FROM pg_class"),
            Self::Column => Some("FROM pg_attribute"),
            Self::View => Some("FROM pg_depend"),
            Self::Trigger => None,
        }
    }
}

impl Database {
    /// Like a real migration, this waits for the table's users while it holds back new ones.
    pub(crate) async fn migrate(&self, migration: Migration, duration: Duration) {
        self.lock().is_migrating = true;
        sleep(duration).await;
        let mut state = self.lock();
        state.is_migrating = false;
        // It gives up if it has not got its lock by now.
        if !state.sessions.values().any(|session| session.scope.has_table_lock) {
            state.migrations.push(migration);
        }
    }
}

impl Connection {
    fn migrations_since_snapshot(&self) -> Result<Vec<Migration>, Failure> {
        let mut state = self.database.lock();
        let known = state.session(self.number)?.migrations;
        Ok(known.map(|known| state.migrations[known..].to_vec()).unwrap_or_default())
    }

    /// Answers a check for migrations, which finds only what its text looks for.
    pub(super) fn changed_table(&self, sql: &str) -> Result<Option<String>, Failure> {
        let mut catalogs =
            self.migrations_since_snapshot()?.into_iter().filter_map(Migration::catalog);
        let mut state = self.database.lock();
        let session = state.session(self.number)?;
        let is_examined = session.scope.has_table_lock
            || session.has_used_table && sql.contains("pg_stat_get_xact_numscans");
        let has_changed = is_examined && catalogs.any(|catalog| sql.contains(catalog));
        Ok(has_changed.then(|| "applied".to_owned()))
    }

    /// Answers a scan of the table's triggers, with those that the snapshot sees and the entries of the index.
    pub(super) fn scan_triggers(&self) -> Result<Option<String>, Failure> {
        let count =
            |kinds: &[Migration]| kinds.iter().filter(|it| **it == Migration::Trigger).count();
        let hidden = count(&self.migrations_since_snapshot()?);
        let mut state = self.database.lock();
        let entries = count(&state.migrations);
        let seen = Vec::from_iter((0..entries - hidden).map(|id| format!("{id}/0"))).join(",");
        let is_locked = state.session(self.number)?.scope.has_table_lock;
        Ok(is_locked.then(|| format!("1:RowExclusiveLock:0:{{{seen}}}:{entries}")))
    }

    /// Waits for a running migration, and locks the application's table. Returns whether a query sees its rows.
    pub(super) async fn read_table(&self) -> Result<bool, Failure> {
        self.use_table(|migration| migration != Migration::Trigger).await
    }

    /// Like [`Self::read_table`], and returns whether a write has its whole effect.
    pub(super) async fn write_table(&self) -> Result<bool, Failure> {
        self.use_table(|_| true).await
    }

    async fn use_table(&self, hides_rows: impl Fn(Migration) -> bool) -> Result<bool, Failure> {
        loop {
            {
                let mut state = self.database.lock();
                fix_snapshot(&mut state, self.number)?;
                let is_migrating = state.is_migrating;
                let session = state.session(self.number)?;
                if session.scope.has_table_lock || !is_migrating {
                    session.scope.has_table_lock = true;
                    session.has_used_table = true;
                    break;
                }
            }
            self.work_for(ROUND_TRIP).await?;
        }
        let has_changed = self.migrations_since_snapshot()?.into_iter().any(hides_rows);
        let mut state = self.database.lock();
        match (state.dialect, state.session(self.number)?.mode) {
            (Dialect::MySql, Mode::Write) => Ok(true),
            (Dialect::MySql, _) if has_changed && state.migrations.len().is_multiple_of(2) => {
                Err(error("HY000", 1412, "the table's definition has changed"))
            }
            _ => Ok(!has_changed),
        }
    }
}
