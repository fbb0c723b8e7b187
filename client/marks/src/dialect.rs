//! `Dialect`, the kinds of SQL database that the marks table supports.

use std::str::FromStr;

use thiserror::Error;

/// A kind of database. It selects the SQL text, the guard's rules and the transient error codes.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Dialect {
    /// PostgreSQL.
    Postgres,
    /// MySQL and MariaDB.
    MySql,
    /// SQLite.
    Sqlite,
    /// Any other database. The driver opens its transactions and sets their isolation level.
    Other,
}

impl Dialect {
    /// Whether the database admits one writer at a time, and other writers have to poll. A driver
    /// may then let the writers of its process take turns.
    pub fn has_one_writer(self) -> bool {
        self == Self::Sqlite
    }

    /// Whether the database is a server whose sessions can be [watched](crate::Marks::watch).
    pub fn has_server(self) -> bool {
        matches!(self, Self::Postgres | Self::MySql)
    }
}

/// A text names no [`Dialect`].
#[derive(Debug, Clone, PartialEq, Eq, Error)]
#[error("{0:?} is not a known SQL dialect; use postgresql, mysql, sqlite or other")]
pub struct UnknownDialect(String);

impl FromStr for Dialect {
    type Err = UnknownDialect;

    fn from_str(name: &str) -> Result<Self, UnknownDialect> {
        match name {
            "postgresql" => Ok(Self::Postgres),
            "mysql" => Ok(Self::MySql),
            "sqlite" => Ok(Self::Sqlite),
            "other" => Ok(Self::Other),
            _ => Err(UnknownDialect(name.to_owned())),
        }
    }
}
