//! `WriteGuard`, which refuses writes to the log's tables on the application's own connections.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use thiserror::Error;
use waltz_protocol::time::Time;

use super::cascades::{self, ForeignKeyRow, ForeignKeys};
use super::lexer::{Lexer, Token};
use super::rules::starts_with;
use super::writes::{Write, writes_in};
use crate::dialect::Dialect;
use crate::owned::OwnedTables;

/// How long the foreign keys are cached. Another process may run a migration at any time.
const FOREIGN_KEYS_LIFETIME: Duration = Duration::from_secs(60);

const ADVICE: &str =
    "A rebuild would lose the change. Append an event instead, and change the rows in `apply`";

/// Judges the statements that an application runs outside of `apply`, on all its connections to one database.
///
/// The driver lets the statements of migration tools pass, whatever the guard says.
#[derive(Debug)]
pub struct WriteGuard {
    dialect: Dialect,
    owned: OwnedTables,
    /// The foreign keys, and when they expire.
    foreign_keys: Mutex<Option<(Arc<ForeignKeys>, Time)>>,
}

/// What a [`WriteGuard`] says about SQL text.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Admission {
    /// It writes no table of the log.
    Allowed,
    /// The driver must not execute it.
    Refused(LogBypass),
    /// The driver has to run this query on the same connection, and call [`WriteGuard::check_with_foreign_keys`].
    NeedsForeignKeys(&'static str),
}

/// How a statement would change a table that belongs to the log.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum LogBypass {
    /// The statement names the table.
    #[error("the table {0} belongs to the log, so only `apply` may write it. {ADVICE}")]
    Direct(String),
    /// The database would pass the statement's change on, through an action such as `ON DELETE CASCADE`.
    #[error(
        "this change of {written} would cascade through a foreign key to the table {owned}, which belongs to the log. {ADVICE}"
    )]
    Cascade {
        /// The table that the statement names.
        written: String,
        /// The table of the log.
        owned: String,
    },
}

impl WriteGuard {
    /// Guards these tables in a database of this kind.
    pub fn new(dialect: Dialect, owned: OwnedTables) -> Self {
        Self { dialect, owned, foreign_keys: Mutex::default() }
    }

    /// Checks SQL text before the driver executes it.
    pub fn check(&self, now: Time, sql: &str) -> Admission {
        let tokens = Vec::from_iter(Lexer::new(self.dialect, sql));
        let mut statements = tokens.split(|token| *token == Token::Symbol(";"));
        if statements.any(|statement| starts_with(statement, &["CREATE|ALTER|DROP|RENAME"])) {
            *self.cache() = None;
        }
        let writes = writes_in(self.dialect, &tokens);
        if let Some(bypass) = self.direct(&writes) {
            return Admission::Refused(bypass);
        }
        if writes.iter().all(|write| write.changes.is_empty()) {
            return Admission::Allowed;
        }
        let cached = self.cache().clone().filter(|(_, expiry)| now < *expiry);
        match cached {
            Some((keys, _)) => {
                self.cascading(&writes, &keys).map_or(Admission::Allowed, Admission::Refused)
            }
            None => Admission::NeedsForeignKeys(cascades::query(self.dialect)),
        }
    }

    /// Finishes a check with the rows of the query that [`Admission::NeedsForeignKeys`] has asked for.
    pub fn check_with_foreign_keys(
        &self,
        now: Time,
        sql: &str,
        rows: Vec<ForeignKeyRow>,
    ) -> Option<LogBypass> {
        let keys = Arc::new(ForeignKeys::new(rows));
        *self.cache() = Some((keys.clone(), now + FOREIGN_KEYS_LIFETIME));
        let writes = self.writes(sql);
        self.direct(&writes).or_else(|| self.cascading(&writes, &keys))
    }

    fn writes(&self, sql: &str) -> Vec<Write> {
        writes_in(self.dialect, &Vec::from_iter(Lexer::new(self.dialect, sql)))
    }

    fn direct(&self, writes: &[Write]) -> Option<LogBypass> {
        let mut names = writes.iter().map(|write| write.target.to_string());
        names.find(|name| self.owned.contains(name)).map(LogBypass::Direct)
    }

    fn cascading(&self, writes: &[Write], keys: &ForeignKeys) -> Option<LogBypass> {
        writes.iter().find_map(|write| {
            let mut reached = keys.reached_by(write).into_iter().map(ToString::to_string);
            let owned = reached.find(|name| self.owned.contains(name))?;
            Some(LogBypass::Cascade { written: write.target.to_string(), owned })
        })
    }

    fn cache(&self) -> MutexGuard<'_, Option<(Arc<ForeignKeys>, Time)>> {
        self.foreign_keys.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
