//! Asks PostgreSQL whether a [migration](crate::schema) has hidden rows from the open transaction.

use crate::error::Stale;
use crate::operation::Rows;
use crate::planted::MarksBug;
use crate::prepared::Query;
use crate::schema::{self, Examined, HAS_EXCEPTION_HANDLER, OWN_LOCKS};
use crate::session::apply::FINISH;
use crate::session::{Session, Setback};
use crate::statement;

pub(super) const CHECK: &str = "check for concurrent migrations";

pub(super) fn migrated<E>(object: String) -> Setback<E> {
    Setback::transient(&Stale::TableChanged(object).to_string())
}

impl<E> Session<E> {
    /// Returns an object that the open transaction may have used, and that has changed since its snapshot.
    pub(super) async fn changed_object(&mut self) -> Result<Option<String>, Setback<E>> {
        let rows = self.examine(self.examined()).await?;
        self.changed_object_in(&rows).await
    }

    /// Has the next [`Purpose::Finish`](crate::Purpose::Finish) return what [`Self::refuse_migration`] needs.
    pub(super) async fn prepare_finish(&mut self) -> Result<(), Setback<E>> {
        for sql in statement::postgres_before_finish(self.options(), self.examined()) {
            self.send_with_next(FINISH, sql).await?;
        }
        Ok(())
    }

    /// Fails if the result of a batch's or a trial's `Finish` shows a migration.
    pub(super) async fn refuse_migration(&mut self, finished: &Rows) -> Result<(), Setback<E>> {
        let scan = finished.text(1).unwrap_or_default();
        let has_new_trigger =
            self.instance.known().irregular_triggers.update(scan, &self.known_triggers);
        if let Some(object) = self.changed_object_in(finished).await? {
            return Err(migrated(object));
        }
        if has_new_trigger && !self.options().planted.has(MarksBug::IgnoreNewTrigger) {
            return Err(Setback::transient("a migration has changed the triggers of a table"));
        }
        Ok(())
    }

    /// Fails if a migration may be why a statement has failed, as an insert does whose row looked missing. PostgreSQL
    /// answers no query in that transaction any more, so this ends it.
    pub(super) async fn blame_migration(&mut self) -> Result<(), Setback<E>> {
        let session = self.backend.lock().clone();
        self.release().await;
        match self.has_schema_changed(&session).await {
            Ok(true) => Err(Setback::transient(&Stale::SchemaChanged.to_string())),
            // If the check fails too, the statement's own error says more.
            Ok(false) | Err(_) => Ok(()),
        }
    }

    fn examined(&self) -> Examined {
        let may_lack_locks =
            self.guard.has_lost_locks() || self.instance.known().has_exception_handler;
        match may_lack_locks && !self.options().planted.has(MarksBug::IgnoreLostLocks) {
            true => Examined::PossiblyUsed,
            false => Examined::Locked,
        }
    }

    async fn examine(&mut self, examined: Examined) -> Result<Rows, Setback<E>> {
        let changed = schema::postgres_changed_object(OWN_LOCKS, examined, self.options().planted);
        self.query(CHECK, Query::new(format!("SELECT {changed}"), [])).await
    }

    async fn changed_object_in(&mut self, rows: &Rows) -> Result<Option<String>, Setback<E>> {
        if rows.text(0) != Some(HAS_EXCEPTION_HANDLER) {
            return Ok(rows.text(0).map(str::to_owned));
        }
        self.instance.known().has_exception_handler = true;
        Ok(self.examine(Examined::PossiblyUsed).await?.text(0).map(str::to_owned))
    }
}
