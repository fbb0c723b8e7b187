//! Warns of an `apply` that draws from a sequence, because a rebuild would draw other numbers.

use crate::dialect::Dialect;
use crate::session::{Session, Setback};

/// `nextval` locks its sequence until the transaction ends.
const POSTGRES: &str = "SELECT 'the sequence ' || string_agg(DISTINCT relation::regclass::text, ', ') \
    FROM pg_lock_status() WHERE pid = pg_backend_pid() AND mode = 'RowExclusiveLock' \
    AND (SELECT true FROM pg_sequence WHERE seqrelid = relation)";
/// The settings of a batch reset the value.
const MYSQL: &str = "SELECT 'an AUTO_INCREMENT column' FROM DUAL WHERE LAST_INSERT_ID() <> 0";

impl<E> Session<E> {
    /// Asks whether the open transaction has drawn from a sequence, if it has run a new kind of insert.
    pub(super) async fn check_for_sequence(&mut self) -> Result<(), Setback<E>> {
        let sql = match self.options().dialect {
            Dialect::Postgres => POSTGRES,
            Dialect::MySql if self.instance.cleans_up => MYSQL,
            _ => return Ok(()),
        };
        if !self.instance.known().checked_inserts.merge(self.guard.take_inserts()) {
            return Ok(());
        }
        let rows = match self.query("check for generated ids", sql).await {
            // The next attempt makes no check, so a server that can't answer still gets the batch.
            Err(Setback::Final(error)) => return Err(Setback::transient(&error.to_string())),
            rows => rows?,
        };
        let is_new = |name: &String| self.instance.known().reported_sequences.insert(name.clone());
        let sequence = rows.text(0).map(str::to_owned).filter(is_new);
        self.drawn_sequences.extend(sequence);
        Ok(())
    }

    /// Logs what [`Self::check_for_sequence`] has found. No connection may be held.
    pub(super) async fn warn_of_sequences(&mut self) {
        for sequence in std::mem::take(&mut self.drawn_sequences) {
            let text = format!(
                "`apply` draws generated ids from {sequence}. A database that is rebuilt from the log can get other ids, \
                 so that references lead to the wrong rows. Choose ids in the decision, and put them in the event. \
                 Only the id of a many-to-many link table is harmless, as long as nothing refers to it"
            );
            self.warn(text).await;
        }
    }
}
