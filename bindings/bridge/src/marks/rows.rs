//! Exposes the comparison of two databases.
//!
//! A language calls `next` until the answer is `["done", comparison]`. The other answers are steps: `["open", side]`
//! and `["close", side]` for a snapshot, `["sleep", microseconds]`, and `["query", side, sql]`, whose first row goes to
//! the following `next`. Side 0 is the original, and 1 the copy. `close` ends the comparison early.

use std::sync::{Arc, Mutex};
use std::time::Instant;

use waltz_core::time::Time;
use waltz_marks::rows::{
    Comparison, Difference, ReadStep, Reading, RehearsalError, RowsError, Scope,
};
use waltz_marks::{Cell, Marks};

use crate::engine::locked;
use crate::marks::{Table, take_cell};
use crate::value::call::Call;
use crate::value::fault::Fault;
use crate::value::{Arguments, Target, Value, list};

type Check = fn(&Comparison) -> Result<(), RehearsalError>;

/// Takes the original's marks table, the tables, what to ignore, a timeout unless the marks don't matter, and for a
/// rehearsal `before` or `after`.
pub(super) fn compare(copy: &Marks, mut given: Arguments) -> Result<Call, Fault> {
    let original = given.object::<Table>("a marks table")?.marks();
    let scope = Scope::default()
        .tables(given.each("`tables`", |it| it.text("a table"))?)
        .ignore(given.each("`ignore`", |it| it.text("a table or a column"))?);
    let timeout = given.optional(|it| it.duration("a timeout"))?;
    let check: Check = match given.optional(|it| it.text("the stage of a rehearsal"))?.as_deref() {
        None => |_| Ok(()),
        Some("before") => Comparison::before_rehearsal,
        Some("after") => Comparison::after_rehearsal,
        Some(other) => return Err(Fault::unknown(other)),
    };
    let reading = Mutex::new(Some(copy.compare(&original, scope, timeout)));
    Ok(Call::answer(Arc::new(Comparing { reading, check, began: Instant::now() })))
}

struct Comparing {
    /// `None` once it has ended.
    reading: Mutex<Option<Reading<Comparison>>>,
    check: Check,
    began: Instant,
}

impl Comparing {
    fn resume(&self, mut given: Arguments) -> Result<Value, Fault> {
        let answer = given.each("a row", take_cell)?.into_iter().next().and_then(Cell::into_text);
        let mut slot = locked(&self.reading);
        let mut reading = slot.take().ok_or_else(|| Fault::invalid("the comparison has ended"))?;
        let step = match reading.resume(Time::ZERO + self.began.elapsed(), answer) {
            ReadStep::Open(side) => list!["open", side as u32],
            ReadStep::Query(side, query) => list!["query", side as u32, query.sql],
            ReadStep::Close(side) => list!["close", side as u32],
            ReadStep::Sleep(pause) => list!["sleep", pause.as_micros() as u64],
            ReadStep::End(result) => {
                let comparison = result?;
                (self.check)(&comparison).map_err(Fault::refused)?;
                return Ok(list!["done", comparison]);
            }
        };
        *slot = Some(reading);
        Ok(step)
    }
}

impl Target for Comparing {
    fn call(self: Arc<Self>, name: &str, given: Arguments) -> Result<Call, Fault> {
        match name {
            "next" => self.resume(given).map(Call::answer),
            "close" => {
                *locked(&self.reading) = None;
                Ok(Call::answer(()))
            }
            _ => Err(Fault::unknown(name)),
        }
    }
}

impl From<RowsError> for Fault {
    fn from(error: RowsError) -> Self {
        match error {
            RowsError::Invalid(message) => Self::invalid(message),
            RowsError::TimedOut(message) => Self::timed_out(message),
            other => Self::failed(other),
        }
    }
}

/// Its fields in their order, and then its text.
impl From<Comparison> for Value {
    fn from(comparison: Comparison) -> Self {
        let text = comparison.to_string();
        let Comparison { tables, rows, differences, not_compared, .. } = comparison;
        list![
            tables as u64,
            rows,
            Self::from_iter(differences),
            Self::from_iter(not_compared),
            text
        ]
    }
}

/// Its fields in their order, with the cause as a text.
impl From<Difference> for Value {
    fn from(Difference { table, row, column, original, copy, cause, .. }: Difference) -> Self {
        list![table, row, column, original, copy, cause.to_string()]
    }
}
