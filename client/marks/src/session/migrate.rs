//! Detects the layout of the marks table, and creates or upgrades it.
//!
//! Two layouts are in use: the current one, and that of WePay's Waltz. An older table without the column `log_id` is
//! upgraded or refused. The service's role may not be allowed to change tables, and several instances may start at once.
//! So the layout is found by reading the table, and is read again after each change instead of trusting that change's
//! result.

use waltz_protocol::id::PartitionId;

use crate::dialect::Dialect;
use crate::error::Error;
use crate::session::{Session, Setback, retry};
use crate::statement::{self, Layout, Mode, Purpose};

const CREATE: &str = "create the table of high-water marks";
const UPGRADE: &str = "use the marks table without the column that tells one log from another (have the table's owner \
    execute `ALTER TABLE … ADD COLUMN log_id VARCHAR(16)`)";
const DETECT: &str = "read the high-water mark (has the migration created the marks table?)";

impl<E> Session<E> {
    pub(crate) async fn migrate(&mut self, definitions: &[String]) -> Result<(), Error<E>> {
        retry!(self, self.try_migrate(definitions)).map(drop)
    }

    /// Returns the layout that an earlier operation found, or else detects it.
    pub(crate) async fn layout(&mut self) -> Result<Layout, Setback<E>> {
        let known = self.instance.known().layout;
        match known {
            Some(layout) => Ok(layout),
            None => self.current_layout().await,
        }
    }

    /// Detects the layout anew, since the table may have been replaced, as by a restore.
    pub(crate) async fn current_layout(&mut self) -> Result<Layout, Setback<E>> {
        let is_first = self.instance.known().layout.is_none();
        let layout = match is_first && self.options().create_table {
            true => self.try_migrate(&[]).await?,
            false => self.detect().await??,
        };
        let layout = match layout {
            Layout::WithoutLog => self.require_log_column().await?,
            usable => usable,
        };
        let was_unknown = self.instance.known().layout.replace(layout).is_none();
        if was_unknown && self.options().dialect == Dialect::Sqlite {
            self.check_journal_mode().await?;
        }
        Ok(layout)
    }

    /// Fails with the database's error about the column, unless another instance has just added it.
    async fn require_log_column(&mut self) -> Result<Layout, Setback<E>> {
        self.begin(Mode::Autocommit).await?;
        self.execute(UPGRADE, Layout::Current, Purpose::Read { partition: PartitionId(0) }).await?;
        self.release().await;
        Ok(Layout::Current)
    }

    /// A migration tool that creates the marks table does not switch SQLite to WAL mode.
    async fn check_journal_mode(&mut self) -> Result<(), Setback<E>> {
        self.begin(Mode::Autocommit).await?;
        let mode = self.query("read the journal mode", "PRAGMA journal_mode").await?;
        self.release().await;
        if let Some(mode @ ("delete" | "truncate" | "persist")) = mode.text(0) {
            self.warn(format!(
                "the SQLite file has the journal mode {mode:?}, so snapshots block `apply`; execute `PRAGMA journal_mode = WAL` once"
            ))
            .await;
        }
        Ok(())
    }

    /// Reads the table in each layout until one fits. The inner error says that none does.
    async fn detect(&mut self) -> Result<Result<Layout, Error<E>>, Setback<E>> {
        self.begin(Mode::Autocommit).await?;
        let mut found = None;
        for layout in [Layout::Current, Layout::WithoutLog, Layout::WePay] {
            match self.execute(DETECT, layout, Purpose::Read { partition: PartitionId(0) }).await {
                Ok(_) => {
                    found = Some(Ok(layout));
                    break;
                }
                Err(Setback::Final(error)) => found = found.or(Some(Err(error))),
                Err(transient) => return Err(transient),
            }
        }
        self.release().await;
        Ok(found.expect("there is at least one layout"))
    }

    /// Changes the table only if it has to: that takes a lock, and a privilege that the service
    /// may lack.
    async fn try_migrate(&mut self, definitions: &[String]) -> Result<Layout, Setback<E>> {
        if let Some(sql) = statement::prepare_database(self.options()) {
            self.begin(Mode::Autocommit).await?;
            self.query(CREATE, sql).await?;
            self.release().await;
        }
        let mut layout = match self.detect().await? {
            Ok(layout) => layout,
            Err(_) => {
                let refusal = self.alter(CREATE, statement::create_table(self.options())).await?;
                self.detect().await?.map_err(|missing| refusal.unwrap_or(missing))?
            }
        };
        if layout == Layout::WithoutLog {
            let refusal = self.alter(UPGRADE, statement::add_log_column(self.options())).await?;
            layout = self.detect().await??;
            if let (Layout::WithoutLog, Some(refusal)) = (layout, refusal) {
                return Err(refusal.into());
            }
        }
        if !definitions.is_empty() {
            self.define("create the application's tables", definitions).await?;
        }
        self.instance.known().layout = Some(layout);
        Ok(layout)
    }

    /// Changes the marks table. A permanent error is returned as a value, because it does not
    /// matter if another instance made the same change first.
    async fn alter(
        &mut self,
        action: &'static str,
        sql: String,
    ) -> Result<Option<Error<E>>, Setback<E>> {
        match self.define(action, &[sql]).await {
            Ok(()) => Ok(None),
            Err(Setback::Final(error)) => {
                self.release().await;
                Ok(Some(error))
            }
            Err(transient) => Err(transient),
        }
    }

    async fn define(&mut self, action: &'static str, all: &[String]) -> Result<(), Setback<E>> {
        let begin = statement::begin_definitions(self.options());
        let mode = if begin.is_some() { Mode::Write } else { Mode::Autocommit };
        self.begin_with(mode, begin.unwrap_or_default(), None).await?;
        self.identify(None).await?;
        if self.options().dialect == Dialect::Postgres {
            self.query(action, statement::POSTGRES_LOCK_DEFINITIONS).await?;
        }
        for sql in all {
            self.query(action, sql.as_str()).await?;
        }
        if mode == Mode::Write {
            self.commit().await?;
        }
        self.release().await;
        Ok(())
    }
}
