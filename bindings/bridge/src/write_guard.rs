//! Exposes the guard that refuses writes to the log's tables outside of `apply`.
//!
//! `check` takes SQL text, and answers nothing, `["refused", message]` or `["query", sql]`. After a query, the language
//! passes the text and the query's rows to `check_with_foreign_keys`, which answers nothing or the refusal.

use std::sync::Arc;
use std::time::Instant;

use waltz_core::time::Time;
use waltz_marks::{Admission, Cell, ForeignKeyRow, LogBypass, WriteGuard};

use crate::marks::{take_cell, take_owned};
use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

/// Takes the dialect and the owned tables.
pub(crate) fn open(mut given: Arguments) -> Result<Call, Fault> {
    let dialect = given.text("a dialect")?.parse().map_err(Fault::invalid)?;
    let guard = WriteGuard::new(dialect, take_owned(&mut given)?);
    Ok(Call::answer(Arc::new(Guarding { guard, began: Instant::now() })))
}

struct Guarding {
    guard: WriteGuard,
    began: Instant,
}

impl Target for Guarding {
    fn call(self: Arc<Self>, name: &str, mut given: Arguments) -> Result<Call, Fault> {
        let now = Time::ZERO + self.began.elapsed();
        let text = given.text("a statement")?;
        Ok(Call::answer(match name {
            "check" => match self.guard.check(now, &text) {
                Admission::Allowed => Value::Nothing,
                Admission::Refused(bypass) => refusal(bypass),
                Admission::NeedsForeignKeys(query) => list!["query", query],
            },
            "check_with_foreign_keys" => {
                let rows = given.each("the foreign keys", take_foreign_key)?;
                self.guard.check_with_foreign_keys(now, &text, rows).map(refusal).into()
            }
            _ => return Err(Fault::unknown(name)),
        }))
    }
}

fn refusal(bypass: LogBypass) -> Value {
    list!["refused", bypass.to_string()]
}

fn take_foreign_key(rows: &mut Arguments) -> Result<ForeignKeyRow, Fault> {
    let values = rows.each("a foreign key", |row| take_cell(row).map(Cell::into_text))?;
    values.try_into().map_err(|_| Fault::invalid("the row of a foreign key has the wrong length"))
}
