//! Exposes the rules of the SQL key stores. Each operation yields these [steps](super::steps):
//!
//! | step | answer |
//! |---|---|
//! | `["connect", timeout]` | the dialect |
//! | `["execute", sql, parameters, in_transaction]` | the number of changed rows, and the rows |
//! | `["release", discard]`, `["sleep", time]` | nothing |
//!
//! `fail` takes the same arguments as for a marks table. The result is `["rows", changed, rows]`,
//! `["failed", number of the exception]` or `["refused", message]`.

use std::sync::Arc;
use std::time::{Duration, Instant};

use waltz_client::erasure::sql::{
    KeyDialect, KeyDriver, KeyFailure, KeyOperation, KeyRows, KeyRules, KeyStatement,
};
use waltz_marks::{Dialect, Severity};

use super::steps::{self, Caller};
use crate::marks::take_failure;
use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

type Outcome<T> = Result<T, KeyFailure<u32>>;

impl From<Fault> for KeyFailure<u32> {
    fn from(fault: Fault) -> Self {
        Self::Refused(fault.to_string())
    }
}

impl Target for KeyRules {
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        let operation = match name {
            "create" => KeyOperation::Create,
            "get" => KeyOperation::Get(given.each("the names", |it| it.text("a name"))?),
            "insert" => KeyOperation::Insert(given.text("a name")?, given.text("a value")?),
            "insert_entries" => KeyOperation::InsertEntries(given.pairs("an entry")?),
            "update" => KeyOperation::Update(given.text("a name")?, given.text("a value")?),
            _ => return Err(Fault::unknown(name)),
        };
        Ok(steps::start(|caller| async move {
            let mut driver = Driver { caller, dialect: Dialect::Other, began: Instant::now() };
            Ok(match self.perform(&mut driver, &operation).await {
                Ok(KeyRows { changed, rows }) => {
                    list!["rows", changed, Value::from_iter(rows.into_iter().map(Value::from_iter))]
                }
                Err(
                    KeyFailure::Permanent(number)
                    | KeyFailure::Contention(number)
                    | KeyFailure::Unavailable(number),
                ) => list!["failed", number],
                Err(KeyFailure::Refused(reason)) => list!["refused", reason],
            })
        }))
    }
}

struct Driver {
    caller: Caller,
    dialect: Dialect,
    began: Instant,
}

impl Driver {
    async fn ask(&self, step: Value) -> Outcome<Arguments> {
        self.caller.ask(step).await?.or_else(|mut failed| {
            let number = failed.number("the number of an exception")?;
            Err(match take_failure(&mut failed)?.severity(self.dialect) {
                Severity::Permanent => KeyFailure::Permanent(number),
                Severity::Contention => KeyFailure::Contention(number),
                _ => KeyFailure::Unavailable(number),
            })
        })
    }
}

impl KeyDriver for Driver {
    type Error = u32;

    const PREPARES_SEPARATELY: bool = false;

    async fn connect(&mut self, timeout: Duration) -> Outcome<KeyDialect> {
        let mut answer = self.ask(list!["connect", timeout.as_micros() as u64]).await?;
        self.dialect = answer.text("a dialect")?.parse().map_err(Fault::invalid)?;
        Ok(match self.dialect {
            Dialect::Postgres => KeyDialect::Postgres,
            Dialect::MySql => KeyDialect::MySql,
            Dialect::Sqlite => KeyDialect::Sqlite,
            Dialect::Other => KeyDialect::Other,
        })
    }

    async fn execute(&mut self, statement: KeyStatement) -> Outcome<KeyRows> {
        let KeyStatement { sql, parameters, in_transaction } = statement;
        let sql = sql.replace("$1", "?").replace("$2", "?");
        let step = list!["execute", sql, Value::from_iter(parameters), in_transaction];
        let mut answer = self.ask(step).await?;
        Ok(KeyRows {
            changed: answer.number("the number of changed rows")?,
            rows: answer.each("the rows", |it| it.each("a row", take_cell))?,
        })
    }

    async fn release(&mut self, discard: bool) {
        // The operation's outcome stands, even if its connection can't be returned.
        let _ = self.ask(list!["release", discard]).await;
    }

    async fn sleep(&mut self, pause: Duration) {
        // A caller that is interrupted drops the operation.
        let _ = self.ask(list!["sleep", pause.as_micros() as u64]).await;
    }

    fn elapsed(&self) -> Duration {
        self.began.elapsed()
    }
}

fn take_cell(row: &mut Arguments) -> Result<String, Fault> {
    match row.value() {
        Value::Text(text) => Ok(text),
        Value::Number(number) => Ok(number.to_string()),
        Value::Bytes(bytes) => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        _ => Err(Fault::invalid("the key store's database returned a value that is not a text")),
    }
}
