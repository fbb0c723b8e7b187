//! Names the consumer by which the database holds back retention.
//!
//! The name must differ between any two databases that apply a log separately. A random id in the marks table tells apart
//! those that began separately. A clone has the same id, so the name also covers where the database is.

use std::path::Path;

use waltz_protocol::codec::hash::stable_hash;

use super::{Session, Setback, retry};
use crate::dialect::Dialect;
use crate::error::Error;
use crate::operation::Rows;
use crate::options::Options;
use crate::planted::MarksBug;
use crate::statement::{Layout, Mode, Purpose};
use crate::table::rows_for;

const IDENTIFY: &str = "identify the database";
/// A consumer's name has up to 64 bytes.
const LONGEST_NAME: usize = 32;

/// The query for the database's name and location.
fn location_query(Options { dialect, table, .. }: &Options) -> Option<String> {
    match dialect {
        Dialect::Postgres => Some(format!(
            "SELECT current_database()::text AS database_name, concat_ws(' ', '{table}'::regclass::oid, \
             inet_server_addr(), current_setting('port')) AS location"
        )),
        Dialect::MySql => Some(
            "SELECT DATABASE() AS database_name, CONCAT_WS(' ', @@hostname, @@port) AS location"
                .to_owned(),
        ),
        Dialect::Sqlite => Some(
            "SELECT file AS database_name FROM pragma_database_list WHERE name = 'main'".to_owned(),
        ),
        Dialect::Other => None,
    }
}

impl<E> Session<E> {
    /// Returns `None` for a database in memory, which nothing can continue.
    pub(crate) async fn identify_database(&mut self) -> Result<Option<String>, Error<E>> {
        let name = retry!(self, self.try_identify_database())?;
        self.instance.known().consumer.clone_from(&name);
        Ok(name)
    }

    async fn try_identify_database(&mut self) -> Result<Option<String>, Setback<E>> {
        let layout = self.layout().await?;
        self.begin(Mode::Autocommit).await?;
        let rows = match location_query(self.options()) {
            Some(sql) => self.query(IDENTIFY, sql).await?,
            None => Rows::default(),
        };
        let is_in_memory = self.options().dialect == Dialect::Sqlite && rows.text(0).is_none();
        let id = if is_in_memory { None } else { Some(self.database_id(layout).await?) };
        // The first call follows the start of a feed, which has checked both.
        if self.instance.known().is_identified {
            let server = self.server().await?;
            let has_lost_events = self.has_lost_events(layout).await?;
            for feed in self.instance.known().feeds.started.values_mut() {
                feed.note_server(server);
                feed.must_restart |= has_lost_events;
            }
        }
        self.release().await;
        self.instance.known().is_identified = true;
        let database = rows.text(0).unwrap_or("sql");
        let place = match self.options().planted.has(MarksBug::CloneSharesConsumer) {
            true => (String::new(), "sql"),
            false => (format!("{database} {}", rows.text(1).unwrap_or_default()), database),
        };
        Ok(id.map(|id| consumer_name(id, &place.0, place.1)))
    }

    /// Reads the random id, and inserts it if there is none.
    async fn database_id(&mut self, layout: Layout) -> Result<u64, Setback<E>> {
        let row = rows_for("database id").next().expect("the rows of a key don't end");
        if let Some(stored) = self.read(layout, row).await? {
            return Ok(stored.mark.count());
        }
        let id = (self.instance.known().random.bits() >> 2).cast_signed();
        let insert = Purpose::Insert { partition: row, mark: layout.encode(id) };
        let setback = match self.execute(IDENTIFY, layout, insert).await {
            Ok(_) => Setback::transient("the database's id vanished after it was inserted"),
            // Another instance may have inserted the row first.
            Err(setback @ Setback::Final(_)) => setback,
            Err(transient) => return Err(transient),
        };
        Ok(self.read(layout, row).await?.ok_or(setback)?.mark.count())
    }
}

/// `database` is a name, or the path of a file.
fn consumer_name(id: u64, location: &str, database: &str) -> String {
    let name = Path::new(database).file_stem().unwrap_or_default().to_string_lossy();
    let is_plain = |letter: &char| letter.is_ascii_alphanumeric() || "_-".contains(*letter);
    let name = String::from_iter(name.chars().filter(is_plain).take(LONGEST_NAME));
    let hash = stable_hash(id.to_le_bytes().into_iter().chain(location.bytes()));
    format!("database.{name}.{:012x}", hash >> 16)
}
