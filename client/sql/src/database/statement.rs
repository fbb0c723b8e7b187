//! A statement with its arguments. The application's statements are checked with the guard first.

use sqlx::{Execute, SqlStr};
use waltz_marks::{Accepted, Guard, Refusal};

use crate::database::SqlDatabase;
use crate::error::StatementError;

/// A statement that owns its text and its arguments.
pub struct Statement<DB: SqlDatabase> {
    sql: SqlStr,
    arguments: Option<DB::Arguments>,
    prepared: Option<DB::Statement>,
    persistent: bool,
}

impl<DB: SqlDatabase> Statement<DB> {
    /// A statement of the state machine. Its values are literals, so it is sent as text and not cached.
    pub(crate) fn own(sql: SqlStr) -> Self {
        Self { sql, arguments: None, prepared: None, persistent: false }
    }

    /// A statement that is prepared and cached like those of an application.
    pub(crate) fn cached(sql: &'static str) -> Self {
        Self {
            sql: SqlStr::from_static(sql),
            arguments: Some(Default::default()),
            prepared: None,
            persistent: true,
        }
    }

    /// A statement of the application, which still has to pass [`Self::checked`].
    pub(crate) fn unchecked<'q>(mut query: impl Execute<'q, DB>) -> Result<Self, sqlx::Error> {
        let arguments = query.take_arguments().map_err(sqlx::Error::Encode)?;
        let prepared = query.statement().cloned();
        let persistent = query.persistent();
        Ok(Self { sql: query.sql(), arguments, prepared, persistent })
    }

    /// A statement of the application, if the guard accepts it.
    pub(crate) fn checked<'q>(
        query: impl Execute<'q, DB>,
        guard: &Guard,
    ) -> Result<Self, StatementError> {
        let Self { sql, arguments, prepared, persistent } = Self::unchecked(query)?;
        let Accepted { count, is_about_savepoint } =
            guard.check(sql.as_str()).map_err(|refusal| match refusal {
                Refusal::Statement { word, allowed } => StatementError::Refused { word, allowed },
                Refusal::Savepoint { word, .. } => {
                    StatementError::Refused { word, allowed: DB::DIALECT.allowed_statements() }
                }
                Refusal::Aborted(reason) => StatementError::Ended(reason),
            })?;
        if count > 1 && (is_about_savepoint || !DB::PREPARES_ONE) {
            return Err(StatementError::Several);
        }
        // Only a statement with `*` can return different columns after its table is altered.
        let persistent = persistent && !(DB::KEEPS_COLUMNS && sql.as_str().contains('*'));
        // MySQL can't prepare the statements for savepoints.
        let arguments = (!is_about_savepoint).then(|| arguments.unwrap_or_default());
        Ok(Self { sql, arguments, prepared, persistent })
    }
}

impl<DB: SqlDatabase> Execute<'_, DB> for Statement<DB> {
    fn sql(self) -> SqlStr {
        self.sql
    }

    fn statement(&self) -> Option<&DB::Statement> {
        self.prepared.as_ref()
    }

    fn take_arguments(&mut self) -> Result<Option<DB::Arguments>, sqlx::error::BoxDynError> {
        Ok(self.arguments.take())
    }

    fn persistent(&self) -> bool {
        self.persistent
    }
}
