//! Classifies a driver's errors: which are retried, and after which the connection is discarded.

use crate::dialect::Dialect;

/// An error as a driver describes it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Failure {
    /// The class of the driver's exception.
    pub kind: FailureKind,
    /// The five-character SQLSTATE, if there is one.
    pub sqlstate: Option<String>,
    /// MySQL's error number or SQLite's result code, if there is one.
    pub code: Option<i64>,
    /// The error's text. It is only shown, because servers translate it and drivers reword it.
    pub message: String,
    /// The function in PostgreSQL's source that has reported the error, if the driver tells.
    pub routine: Option<String>,
}

/// What the class of an exception says, apart from its codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FailureKind {
    /// The error is not one of the database.
    Application,
    /// The connection is unusable, or none could be obtained.
    Connection,
    /// The driver says that a retry may help. Error codes overrule this.
    Operational,
    /// Any other error of the database.
    Database,
}

/// How the state machine treats a [`Failure`].
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Severity {
    /// A retry would fail in the same way.
    Permanent,
    /// The transaction lost to a concurrent one. It is retried, and the connection is kept.
    Contention,
    /// The server is gone, overloaded or read-only. It is retried on a new connection, which may
    /// reach a new primary.
    Unavailable,
    /// The database transaction has used up locks, memory or space. It is retried as after
    /// [`Self::Unavailable`]. The application can't recover from this error, because its rows would
    /// then depend on the size of the batch.
    Exhausted,
}

/// Record changed since it was read, lock wait timeout, deadlock, group replication conflict, and
/// `NOWAIT`.
const MYSQL_CONTENTION: [i64; 5] = [1020, 1205, 1213, 3101, 3572];

/// A table's definition has changed since the snapshot began, or since the statement was prepared.
const MYSQL_MIGRATED: [i64; 2] = [1412, 1615];

/// The codes of [`MYSQL_UNAVAILABLE`] that end only the statement: a read-only server, and a query that was interrupted
/// or took too long.
const MYSQL_STATEMENT_ENDED: [i64; 5] = [1290, 1317, 1836, 1969, 3024];

/// Too many connections; a Galera member that is not ready; a server that shuts down or is
/// read-only; connections that were lost, idle for too long or killed; queries that were
/// interrupted or took too long; and, from 2002 to 2055, the client library's connection errors.
const MYSQL_UNAVAILABLE: [i64; 25] = [
    1040, 1047, 1053, 1077, 1079, 1152, 1158, 1159, 1160, 1161, 1184, 1203, 1226, 1290, 1317, 1836,
    1927, 1969, 2002, 2003, 2006, 2013, 2055, 3024, 4031,
];

/// Out of memory (two codes); a write set that is too large for Galera; a full binary log cache
/// (three codes); and a full lock table, after which InnoDB rolls back the whole transaction.
const MYSQL_EXHAUSTED: [i64; 7] = [1037, 1041, 1180, 1197, 1534, 1705, 1206];

/// PostgreSQL's "feature not supported". A standby answers it to a serializable transaction.
const NOT_SUPPORTED: &str = "0A000";

/// The routine that refuses a prepared statement whose result type has changed. That error has no SQLSTATE of its own, so
/// sqlx, asyncpg and PgJDBC recognize it in this way too.
const REVALIDATION: &str = "RevalidateCachedQuery";

impl Failure {
    /// Describes an error that has no codes.
    pub fn new(kind: FailureKind, message: impl ToString) -> Self {
        Self { kind, sqlstate: None, code: None, message: message.to_string(), routine: None }
    }

    #[doc(hidden)]
    pub fn severity(&self, dialect: Dialect) -> Severity {
        let state = self.sqlstate.as_deref().filter(|state| !state.is_empty());
        let code = self.code.filter(|code| *code > 0);
        let is_operational = self.kind == FailureKind::Operational;
        match (self.kind, dialect) {
            (FailureKind::Application, _) => Severity::Permanent,
            (FailureKind::Connection, _) => Severity::Unavailable,
            (_, Dialect::Postgres) if self.is_outdated_statement() => Severity::Unavailable,
            (_, Dialect::Postgres) => match state {
                Some(state) => of_postgres(state),
                None if is_operational => Severity::Unavailable,
                None => Severity::Permanent,
            },
            (_, Dialect::MySql) => match (code, state) {
                (Some(code), _) if MYSQL_CONTENTION.contains(&code) => Severity::Contention,
                (Some(code), _) if MYSQL_MIGRATED.contains(&code) => Severity::Unavailable,
                (Some(code), _) if MYSQL_UNAVAILABLE.contains(&code) => Severity::Unavailable,
                (Some(code), _) if MYSQL_EXHAUSTED.contains(&code) => Severity::Exhausted,
                (_, Some(state)) => of_sqlstate_class(state),
                (None, None) if is_operational => Severity::Unavailable,
                (_, None) => Severity::Permanent,
            },
            (_, Dialect::Sqlite) => of_sqlite(code),
            (_, Dialect::Other) => match state.map(of_sqlstate_class) {
                None | Some(Severity::Permanent) if is_operational => Severity::Unavailable,
                severity => severity.unwrap_or(Severity::Permanent),
            },
        }
    }

    /// Whether a query has failed because of a migration or a lost connection, and may succeed in a new snapshot.
    pub(crate) fn spoils_snapshot(&self, dialect: Dialect) -> bool {
        // The application has tried to write, or has exceeded a limit of its own.
        let would_recur = matches!(self.sqlstate.as_deref(), Some("25006" | "53400" | "57014"))
            || self.code.is_some_and(|code| MYSQL_STATEMENT_ENDED.contains(&code));
        self.severity(dialect) == Severity::Unavailable && !would_recur
    }

    /// Whether PostgreSQL has refused a prepared statement, because a migration has changed the columns of its result.
    pub(crate) fn is_outdated_statement(&self) -> bool {
        self.sqlstate.as_deref() == Some(NOT_SUPPORTED)
            && self.routine.as_deref() == Some(REVALIDATION)
    }

    pub(crate) fn is_deadlock(&self, dialect: Dialect) -> bool {
        match dialect {
            Dialect::MySql => self.code == Some(1213),
            _ => self.sqlstate.as_deref() == Some("40P01"),
        }
    }

    /// Whether the role lacks a privilege.
    pub(crate) fn is_denial(&self) -> bool {
        self.sqlstate.as_deref() == Some("42501") || matches!(self.code, Some(1142 | 1143))
    }

    /// Whether the error is an answer of the server, and not one of the network or the client library.
    pub(crate) fn is_answer(&self) -> bool {
        let state = self.sqlstate.as_deref().unwrap_or_default();
        match self.code.filter(|code| *code > 0) {
            Some(code) => (1000..2000).contains(&code),
            None => !state.is_empty() && !state.starts_with("08"),
        }
    }

    /// The severity of a failure to begin a transaction.
    pub(crate) fn severity_at_begin(&self, dialect: Dialect) -> Severity {
        match dialect == Dialect::Postgres && self.sqlstate.as_deref() == Some(NOT_SUPPORTED) {
            true => Severity::Unavailable,
            false => self.severity(dialect),
        }
    }
}

/// The standard classes: transaction rollback; connection, resources, operator and system.
fn of_sqlstate_class(state: &str) -> Severity {
    match state.get(..2) {
        Some("40") => Severity::Contention,
        Some("08" | "53" | "57" | "58") => Severity::Unavailable,
        _ => Severity::Permanent,
    }
}

fn of_postgres(state: &str) -> Severity {
    match state {
        // Lock not available.
        "55P03" => Severity::Contention,
        // The primary became a standby; a prepared statement is gone; the server ended a
        // transaction that was idle or took too long.
        "25006" | "26000" | "25P03" | "25P04" => Severity::Unavailable,
        // Insufficient resources; disk full; out of memory, which includes the lock tables.
        "53000" | "53100" | "53200" => Severity::Exhausted,
        _ => of_sqlstate_class(state),
    }
}

fn of_sqlite(code: Option<i64>) -> Severity {
    // The low byte of an extended result code is the primary code.
    match code.map(|code| code & 0xff) {
        // Busy, locked.
        Some(5 | 6) => Severity::Contention,
        // I/O error, can't open, locking protocol.
        Some(10 | 14 | 15) => Severity::Unavailable,
        // Out of memory, disk full.
        Some(7 | 13) => Severity::Exhausted,
        _ => Severity::Permanent,
    }
}

#[cfg(test)]
mod tests {
    use super::Dialect::{MySql, Other, Postgres, Sqlite};
    use super::FailureKind::{Application, Connection, Database, Operational};
    use super::Severity::{Contention, Permanent, Unavailable};
    use super::*;

    #[test]
    fn codes_decide_before_the_class_of_the_exception() {
        for (dialect, kind, state, code, message, expected) in [
            (Postgres, Database, "40001", 0, "", Contention),
            (Postgres, Operational, "55P03", 0, "", Contention),
            (Postgres, Database, "25006", 0, "", Unavailable),
            (Postgres, Database, "57P01", 0, "", Unavailable),
            (Postgres, Operational, "", 0, "", Unavailable),
            (Postgres, Operational, "28P01", 0, "", Permanent),
            (Postgres, Database, "23505", 0, "", Permanent),
            (Postgres, Database, "0A000", 0, "", Permanent),
            (Postgres, Database, "0A000", 0, "cached plan must not change", Permanent),
            (Postgres, Application, "40001", 0, "", Permanent),
            (MySql, Operational, "", 1213, "", Contention),
            (MySql, Operational, "HY000", 1290, "", Unavailable),
            (MySql, Operational, "", 2013, "", Unavailable),
            (MySql, Database, "08S01", -1, "", Unavailable),
            (MySql, Operational, "", 1054, "", Permanent),
            (MySql, Operational, "45000", 1644, "", Permanent),
            (Sqlite, Database, "", 517, "", Contention),
            (Sqlite, Operational, "", 5, "database is locked", Contention),
            (Sqlite, Operational, "", 0, "no such table: locked", Permanent),
            (Sqlite, Database, "", 19, "", Permanent),
            (Other, Operational, "HYT00", 0, "", Unavailable),
            (Other, Database, "23000", 0, "", Permanent),
            (Other, Connection, "", 0, "", Unavailable),
        ] {
            let sqlstate = Some(state.to_owned());
            let code = Some(code);
            let failure = Failure { sqlstate, code, ..Failure::new(kind, message) };
            assert_eq!(failure.severity(dialect), expected, "{dialect:?} {failure:?}");
        }
    }

    #[test]
    fn an_outdated_statement_is_recognized_in_any_language() {
        let mut failure =
            Failure::new(Database, "gecachter Plan darf den Ergebnistyp nicht ändern");
        failure.sqlstate = Some("0A000".into());
        failure.routine = Some("RevalidateCachedQuery".into());
        assert_eq!(failure.severity(Postgres), Unavailable);
    }

    #[test]
    fn a_standby_that_refuses_a_serializable_transaction_is_unavailable() {
        let failure = Failure { sqlstate: Some("0A000".into()), ..Failure::new(Database, "") };
        assert_eq!(failure.severity_at_begin(Postgres), Unavailable);
    }
}
