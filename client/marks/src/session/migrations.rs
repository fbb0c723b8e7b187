//! Asks PostgreSQL whether a [migration](crate::schema) has hidden rows from the open transaction.

use waltz_protocol::id::PartitionId;

use crate::dialect::Dialect;
use crate::error::Stale;
use crate::operation::Rows;
use crate::planted::MarksBug;
use crate::prepared::Query;
use crate::schema::{self, Examined, HAS_EXCEPTION_HANDLER, OWN_LOCKS};
use crate::session::apply::FINISH;
use crate::session::{Session, Setback};
use crate::settings::postgres;
use crate::statement::{self, Layout, Purpose};
use crate::triggers;

pub(super) const CHECK: &str = "check for concurrent migrations";

/// Separates the scan of the triggers, which can't contain it, from the name of a changed object.
const SEPARATOR: char = '|';

pub(super) fn migrated<E>(object: String) -> Setback<E> {
    Setback::transient(&Stale::TableChanged(object).to_string())
}

impl<E> Session<E> {
    /// Returns an object that the open transaction may have used, and that has changed since its snapshot.
    pub(super) async fn changed_object(&mut self) -> Result<Option<String>, Setback<E>> {
        let rows = self.examine(self.examined()).await?;
        self.confirm_changed(rows.text(0)).await
    }

    /// Executes a [`Purpose::Finish`]. On PostgreSQL it returns what [`Self::refuse_migration`] needs, and then the
    /// `further` expression.
    pub(super) async fn check_and_finish(
        &mut self,
        layout: Layout,
        partition: PartitionId,
        from: i64,
        to: i64,
        further: Option<String>,
    ) -> Result<Rows, Setback<E>> {
        let mut finish = statement::finish(self.options(), layout, partition, from, to);
        if self.options().dialect == Dialect::Postgres {
            // Deferred triggers run first, because they use tables too.
            self.send_with_next(FINISH, "SET CONSTRAINTS ALL IMMEDIATE").await?;
            // A setting affects only the plans of later statements.
            let settings =
                format!("SELECT {}, {}", postgres::DISABLE_SEQSCAN, postgres::ENABLE_INDEXSCAN);
            self.send_with_next(FINISH, Query::new(settings, [])).await?;
            self.add_check(&mut finish, further.as_deref().unwrap_or("NULL"));
        }
        self.send(FINISH, layout, Purpose::Finish { partition, from, to }, finish).await
    }

    fn add_check(&self, finish: &mut Query, further: &str) {
        // Both checks need the transaction's locks, which are expensive to list.
        let locks = "FROM own_locks";
        let changed =
            schema::postgres_changed_object(locks, self.examined(), self.options().planted);
        let check = format!("concat({}, '{SEPARATOR}', {changed})", triggers::scan(locks));
        let update = std::mem::take(&mut finish.template);
        let returning = |check: &str| {
            format!(
                "WITH own_locks AS (SELECT relation, mode {OWN_LOCKS}) {update} RETURNING {check}, {further}, {}, {}",
                postgres::RESTORE_SEQSCAN,
                postgres::RESTORE_INDEXSCAN
            )
        };
        finish.template = returning(&check);
        // A known irregularity excuses an equal one, so each batch has to find out whether it is gone.
        if self.known_triggers.is_empty() {
            let is_needed = schema::postgres_has_unseen_commit();
            finish.in_savepoint =
                Some(returning(&format!("CASE WHEN {is_needed} THEN {check} END")));
        }
    }

    /// Fails if the result of [`Self::check_and_finish`] shows a migration.
    pub(super) async fn refuse_migration(&mut self, finished: &Rows) -> Result<(), Setback<E>> {
        let (scan, changed) =
            finished.text(0).and_then(|found| found.split_once(SEPARATOR)).unwrap_or_default();
        let has_new_trigger =
            self.instance.known().irregular_triggers.update(scan, &self.known_triggers);
        if let Some(object) =
            self.confirm_changed(Some(changed).filter(|it| !it.is_empty())).await?
        {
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
        let options = self.options();
        let select = |locks: &str| {
            format!("SELECT {}", schema::postgres_changed_object(locks, examined, options.planted))
        };
        let mut query = Query::new(select(OWN_LOCKS), []);
        // As text, planning the condition would take most of the time that it saves.
        let is_needed = schema::postgres_may_have_loaded_relation(&options.table);
        query.in_savepoint = Some(select(&format!("{OWN_LOCKS} AND {is_needed}")));
        self.query(CHECK, query).await
    }

    /// Returns the object that a check has `found`, unless it has only found that it must examine more.
    async fn confirm_changed(&mut self, found: Option<&str>) -> Result<Option<String>, Setback<E>> {
        if found != Some(HAS_EXCEPTION_HANDLER) {
            return Ok(found.map(str::to_owned));
        }
        self.instance.known().has_exception_handler = true;
        Ok(self.examine(Examined::PossiblyUsed).await?.text(0).map(str::to_owned))
    }
}
