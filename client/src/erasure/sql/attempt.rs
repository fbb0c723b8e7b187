//! One use of a connection, which leaves the connection as it was or closes it.

use super::{KeyDialect, KeyDriver, KeyFailure, KeyOperation, KeyRows, KeyStatement};
use crate::erasure::KeyTable;

pub(super) type Outcome<D, T = KeyRows> = Result<T, KeyFailure<<D as KeyDriver>::Error>>;

/// The statement that does an operation's work.
#[derive(Clone)]
pub(super) struct Request {
    pub(super) sql: String,
    pub(super) parameters: Vec<String>,
    pub(super) kind: Kind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Kind {
    Read,
    Insert,
    /// It may destroy a key.
    Update,
    /// It need not be durable before the first write.
    Create,
}

impl Kind {
    pub(super) fn writes_keys(self) -> bool {
        matches!(self, Self::Insert | Self::Update)
    }
}

impl Request {
    pub(super) fn new(dialect: KeyDialect, operation: &KeyOperation) -> Self {
        let is_postgres = dialect == KeyDialect::Postgres;
        let single = |sql: &str, name: &str, value: &str| {
            let sql = match is_postgres {
                true => sql.to_owned(),
                false => sql.replace("$1", "?").replace("$2", "?"),
            };
            (sql, vec![value.to_owned(), name.to_owned()])
        };
        let (kind, (sql, parameters)) = match operation {
            KeyOperation::Create => (Kind::Create, (KeyTable::CREATE.to_owned(), Vec::new())),
            KeyOperation::Get(names) => (Kind::Read, KeyTable::get_entries(is_postgres, names)),
            KeyOperation::Insert(name, value) => {
                (Kind::Insert, single(KeyTable::INSERT, name, value))
            }
            KeyOperation::Update(name, value) => {
                (Kind::Update, single(KeyTable::UPDATE, name, value))
            }
            KeyOperation::InsertEntries(entries) => {
                (Kind::Insert, KeyTable::insert_entries(is_postgres, entries))
            }
        };
        Self { sql, parameters, kind }
    }
}

pub(super) struct Attempt<'a, D> {
    driver: &'a mut D,
    in_transaction: bool,
    /// The statements that restore the connection's settings.
    undo: Vec<String>,
    is_broken: bool,
}

impl<'a, D: KeyDriver> Attempt<'a, D> {
    pub(super) fn new(driver: &'a mut D) -> Self {
        Self { driver, in_transaction: false, undo: Vec::new(), is_broken: false }
    }

    pub(super) async fn send(&mut self, request: Request) -> Outcome<D> {
        self.execute_with(request.sql, request.parameters).await
    }

    pub(super) async fn execute(&mut self, sql: &str) -> Outcome<D> {
        self.execute_with(sql.to_owned(), Vec::new()).await
    }

    /// Executes a query that returns one row.
    pub(super) async fn row<const N: usize>(&mut self, sql: &str) -> Outcome<D, [String; N]> {
        let row = self.execute(sql).await?.rows.pop().and_then(|row| row.try_into().ok());
        row.ok_or_else(|| {
            KeyFailure::Refused(format!("the database's answer to `{sql}` is not {N} values"))
        })
    }

    /// Changes a setting of the connection until its release.
    pub(super) async fn set(&mut self, change: &str, undo: String) -> Outcome<D> {
        self.undo.push(undo);
        self.execute(change).await
    }

    pub(super) async fn begin(&mut self, sql: &str) -> Outcome<D> {
        self.in_transaction = true;
        self.execute(sql).await
    }

    pub(super) async fn commit(&mut self) -> Outcome<D> {
        self.in_transaction = false;
        self.execute("COMMIT").await
    }

    pub(super) async fn release(mut self) {
        if std::mem::take(&mut self.in_transaction) {
            self.undo.push("ROLLBACK".to_owned());
        }
        while !self.is_broken
            && let Some(sql) = self.undo.pop()
        {
            self.is_broken = self.execute(&sql).await.is_err();
        }
        self.driver.release(self.is_broken).await;
    }

    async fn execute_with(&mut self, sql: String, parameters: Vec<String>) -> Outcome<D> {
        let statement = KeyStatement { sql, parameters, in_transaction: self.in_transaction };
        let outcome = self.driver.execute(statement).await;
        self.is_broken |= matches!(outcome, Err(KeyFailure::Unavailable(_)));
        outcome
    }
}
