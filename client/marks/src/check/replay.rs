//! The Replay check: the log has to give the same rows again, at another time, with other values of sequences, in
//! another order of partitions and in other batches. Each pass changes one of these, which tells the cause.

use std::cmp::Reverse;

use waltz_protocol::time::WallTime;

use super::operation::CheckFailure;
use super::record::Group;
use super::sandbox::{Applying, Refused, Sandbox, Stop};
use crate::dialect::Dialect;
use crate::error::Error;
use crate::observer::Fixtures;
use crate::owned::OwnedTables;
use crate::rows::{Cause, Contents, Difference, Row, Table};
use crate::session::Setback;

const GENERATED: &str = "`apply` draws a generated id, which differs in every copy. Take the id in the \
    decision, and put it in the event. If nothing refers to the column, add it to `ignore`.";
pub(super) const CLOCK: &str = "`apply` or a column's default reads the clock. Take the time in the decision, and put \
    it in the event.";
const RANDOM: &str = "`apply` or a column's default takes a random value or a generated id. Take it in the \
    decision, and put it in the event.";
const ERASED: &str = "a person was erased, so the replay can't decrypt their values. `apply` has to insert \
    the row with blank values instead of omitting it, and an erasure has to blank the row in the same way.";
const OUTSIDE: &str = "the rows were changed outside of apply, or `apply` depends on something that is not \
    in the log. Insert fixtures before the first append, and make later changes through the log.";
const PARTITION: &str = "`apply` uses rows that another partition writes, and partitions are applied in any \
    order. Keep related tables on one partition, or copy the value into the event.";
const BATCH: &str =
    "applying a batch at once has another effect than applying its transactions one by one.";

type Verdict<E> = Result<Result<(), CheckFailure<E>>, Stop<E>>;

/// How a pass has gone wrong.
pub(super) enum Mismatch<E> {
    Refused(Refused<E>),
    Rows(Difference),
}

pub(super) struct Replay<'a, 'b, E> {
    pub(super) sandbox: &'a mut Sandbox<'b, E>,
    pub(super) log: &'a [Group],
    /// The rows at the end of the test.
    pub(super) expected: &'a Contents,
    /// All tables, including the ignored ones.
    pub(super) tables: &'a [Table],
    pub(super) owned: &'a OwnedTables,
    pub(super) now: WallTime,
}

impl<E> Replay<'_, '_, E> {
    pub(super) async fn check(&mut self) -> Verdict<E> {
        let date = self.check_coarse_times().await?;
        let mismatch = self.first_pass().await?;
        if let Some(message) = self.undeclared_write() {
            return Ok(Err(message.into()));
        }
        if let Some(mut mismatch) = mismatch {
            let cause = self.diagnose(&mut mismatch).await?;
            return Ok(Err(failure(mismatch, self.log, "a replay", cause)));
        }
        if let Some(message) = date.or(self.drawn_rowid(self.log).await?) {
            return Ok(Err(message.into()));
        }
        let mut ascending = self.log.to_vec();
        let mut descending = self.log.to_vec();
        ascending.sort_by_key(Group::partition);
        descending.sort_by_key(|group| Reverse(group.partition()));
        for (order, first) in [(&ascending, "lowest"), (&descending, "highest")] {
            if order == self.log {
                continue;
            }
            let rows = self.replay(order).await?;
            if let Some(mismatch) = self.mismatch(rows) {
                let pass = format!("a replay that takes the {first} partition first");
                return Ok(Err(failure(mismatch, order, &pass, PARTITION)));
            }
        }
        for size in [usize::MAX, 2] {
            let Some(rows) = self.replay_in_batches(&ascending, size).await? else { break };
            if let Some(mismatch) = self.mismatch(Ok(rows)) {
                return Ok(Err(failure(mismatch, &ascending, "a replay in batches", BATCH)));
            }
        }
        Ok(self.check_other_tables().await?.map_or(Ok(()), |message| Err(message.into())))
    }

    /// Replays the log in commit order. It also finds the tables that only triggers and functions write.
    pub(super) async fn first_pass(&mut self) -> Result<Option<Mismatch<E>>, Stop<E>> {
        let mut rows = self.replay(self.log).await?;
        if rows.as_ref().is_ok_and(|rows| self.expected.compare(rows).differences.is_empty()) {
            return Ok(None);
        }
        let mut written = self.sandbox.written().to_vec();
        if written.len() < self.tables.len() {
            // A trigger fails if its rows are still there.
            if rows.is_err() {
                self.sandbox.set_written(self.tables.to_vec()).await;
            }
            self.sandbox.rewind().await?;
            let before = self.sandbox.contents().await?;
            if let Ok(after) = self.replay(self.log).await? {
                let changes = before.compare(&after).differences;
                let is_written = |table: &&Table| {
                    written.contains(table) || changes.iter().any(|it| it.table == table.name)
                };
                written = self.tables.iter().filter(is_written).cloned().collect();
            }
            self.sandbox.set_written(written).await;
            rows = self.replay(self.log).await?;
        }
        Ok(self.mismatch(rows))
    }

    pub(super) async fn replay(&mut self, groups: &[Group]) -> Applying<Contents, E> {
        self.sandbox.rewind().await?;
        Ok(match self.sandbox.move_to(groups).await? {
            Ok(()) => Ok(self.final_rows().await?),
            Err(refused) => Err(refused),
        })
    }

    /// Replays after resetting other tables than usual, to other fixtures. `None` if the database refuses that reset.
    pub(super) async fn replay_from(
        &mut self,
        tables: Vec<Table>,
        fixtures: Fixtures,
        groups: &[Group],
    ) -> Result<Option<Result<Contents, Refused<E>>>, Stop<E>> {
        let usual_tables = self.sandbox.written().to_vec();
        let usual_fixtures = std::mem::replace(&mut self.sandbox.fixtures, fixtures);
        self.sandbox.set_written(tables).await;
        let rows = self.replay_if_consistent(groups).await;
        self.sandbox.close().await;
        self.sandbox.set_written(usual_tables).await;
        self.sandbox.fixtures = usual_fixtures;
        match rows {
            Err(Stop::Setback(Setback::Final(_))) => Ok(None),
            rows => rows,
        }
    }

    /// Returns `None` if the reset has violated a deferred foreign key, for which `apply` must not be blamed.
    async fn replay_if_consistent(
        &mut self,
        groups: &[Group],
    ) -> Result<Option<Result<Contents, Refused<E>>>, Stop<E>> {
        self.sandbox.rewind().await?;
        if self.sandbox.violated_constraint().await?.is_some() {
            return Ok(None);
        }
        self.replay(groups).await.map(Some)
    }

    /// Ends a pass as a commit would, by running the deferred triggers.
    async fn final_rows(&mut self) -> Result<Contents, Stop<E>> {
        if self.sandbox.dialect() == Dialect::Postgres {
            self.sandbox.execute("SET CONSTRAINTS ALL IMMEDIATE").await?;
        }
        self.sandbox.contents().await
    }

    /// Returns `None` if the application takes no batch. As in production, a batch that it declines or fails is
    /// applied one by one.
    async fn replay_in_batches(
        &mut self,
        groups: &[Group],
        size: usize,
    ) -> Result<Option<Contents>, Stop<E>> {
        self.sandbox.rewind().await?;
        let partitions = groups.chunk_by(|a, b| a.partition() == b.partition());
        let batches: Vec<_> = partitions.flat_map(|groups| groups.chunks(size)).collect();
        let mut start = 0;
        let mut has_taken_batch = false;
        for batch in batches {
            self.sandbox.move_to(&groups[..start]).await?.map_err(refused_after_batch)?;
            has_taken_batch |= self.sandbox.apply_together(batch).await?.unwrap_or(false);
            start += batch.len();
        }
        if !has_taken_batch {
            return Ok(None);
        }
        self.sandbox.move_to(groups).await?.map_err(refused_after_batch)?;
        self.final_rows().await.map(Some)
    }

    pub(super) fn is_written(&self, table: &str) -> bool {
        self.sandbox.written().iter().any(|written| written.name == table)
    }

    pub(super) fn mismatch(&self, rows: Result<Contents, Refused<E>>) -> Option<Mismatch<E>> {
        let differences = match rows {
            Ok(rows) => self.expected.compare(&rows).differences,
            Err(refused) => return Some(Mismatch::Refused(refused)),
        };
        differences.into_iter().find(|it| self.is_written(&it.table)).map(Mismatch::Rows)
    }

    /// Finds the cause of a mismatch in commit order. If two replays differ too, `apply` is not deterministic.
    async fn diagnose(&mut self, mismatch: &mut Mismatch<E>) -> Result<&'static str, Stop<E>> {
        let groups = match mismatch {
            Mismatch::Rows(difference) if difference.cause == Cause::Clock => return Ok(CLOCK),
            Mismatch::Rows(_) => self.log,
            Mismatch::Refused(refused) => &self.log[..refused.position],
        };
        if let (Ok(first), Ok(second)) = (self.replay(groups).await?, self.replay(groups).await?)
            && let Some(difference) = first.compare(&second).differences.first()
        {
            return Ok(match difference.cause {
                Cause::GeneratedId => GENERATED,
                Cause::Clock => CLOCK,
                _ => RANDOM,
            });
        }
        // A rollback also undoes SQLite's `AUTOINCREMENT`, so both replays have drawn the same ids.
        if self.drawn_rowid(groups).await?.is_some() {
            return Ok(GENERATED);
        }
        Ok(if self.log.iter().any(Group::is_erasure) { ERASED } else { OUTSIDE })
    }

    /// SQLite's rowid is the table's largest plus one, so it can't be shifted. A trigger sees -1 when one is drawn.
    async fn drawn_rowid(&mut self, groups: &[Group]) -> Result<Option<String>, Stop<E>> {
        let mut keys = Vec::new();
        for (table, rows) in &self.expected.tables {
            if let Some(column) = table.columns.iter().position(|it| it.is_generated)
                && let Some(row) = rows.last()
                && self.is_written(&table.name)
                && rows.iter().all(|row| row[column].as_deref() != Some("-1"))
            {
                keys.push((table, row, column));
            }
        }
        if keys.is_empty() || self.sandbox.dialect() != Dialect::Sqlite {
            return Ok(None);
        }
        self.sandbox.rewind().await?;
        self.sandbox.execute("CREATE TEMP TABLE waltz_drawn (number TEXT)").await?;
        for (number, (table, _, column)) in keys.iter().enumerate() {
            let sql = format!(
                "CREATE TEMP TRIGGER waltz_drawn_{number} BEFORE INSERT ON {} WHEN NEW.{} = -1 \
                 BEGIN INSERT INTO waltz_drawn VALUES ('{number}'); END",
                table.sql_name, table.columns[*column].sql_name
            );
            self.sandbox.execute(sql).await?;
        }
        self.sandbox.move_to(groups).await?.map_err(|it| Stop::Unable(it.error.to_string()))?;
        let drawn = self.sandbox.execute("SELECT number FROM waltz_drawn LIMIT 1").await?.number(0);
        self.sandbox.close().await;
        Ok(drawn.map(|number| not_in_log(keys[number as usize], GENERATED)))
    }
}

fn refused_after_batch<E>(refused: Refused<E>) -> Stop<E> {
    Stop::Unable(format!("`apply` fails in a replay in batches ({}), so {BATCH}", refused.error))
}

pub(super) fn not_in_log((table, row, column): (&Table, &Row, usize), cause: &str) -> String {
    let cell = |column: usize| row[column].as_deref().unwrap_or("NULL");
    let key = table.key.iter().map(|it| format!("{} = {}", table.columns[*it].name, cell(*it)));
    format!(
        "Replay check: table {}, row {}, column {} is {}, which does not come from the log.\nLikely cause: {cause}",
        table.name,
        key.collect::<Vec<_>>().join(", "),
        table.columns[column].name,
        cell(column),
    )
}

fn failure<E>(mismatch: Mismatch<E>, groups: &[Group], pass: &str, cause: &str) -> CheckFailure<E> {
    let (finding, error) = match mismatch {
        Mismatch::Refused(Refused { position, error }) => {
            let record = groups[position].main();
            let id = record.view().id();
            let partition = record.partition().0;
            let text = format!(
                "{pass} stops at transaction {id} of partition {partition}, {record}: {error}"
            );
            (text, cause_of(error))
        }
        Mismatch::Rows(Difference { table, row, column: Some(column), original, copy, .. }) => {
            let [original, copy] =
                [original, copy].map(|cell| cell.map_or("NULL".to_owned(), |it| format!("{it:?}")));
            let place = format!("table {table}, row {row}, column {column}");
            (format!("{place} is {original} after the test, and {copy} after {pass}."), None)
        }
        Mismatch::Rows(Difference { table, row, cause, .. }) => {
            let state = if cause == Cause::ExtraRow { "exists only" } else { "is missing" };
            (format!("table {table}, row {row} {state} after {pass}."), None)
        }
    };
    CheckFailure {
        message: format!("Replay check: {finding}\nLikely cause: {cause}"),
        cause: error,
    }
}

/// The driver's own error within an error of the state machine.
pub(super) fn cause_of<E>(error: Error<E>) -> Option<E> {
    match error {
        Error::Application { cause, .. } | Error::Database { cause, .. } => Some(cause),
        Error::Unavailable { cause, .. } => cause,
        _ => None,
    }
}
