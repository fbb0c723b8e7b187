//! `Inspector`, through which commands and HTTP routes read and change entities without the application's code.
//!
//! It has no rule of its own about which changes are an entity's: it passes each transaction to the `Cursor` that builds
//! the entity's state. It keeps no states, and finds all that it reads through the index.
//!
//! | file | contents |
//! |---|---|
//! | `writing.rs` | appends on condition of versions, and repairs |
//! | `changes.rs`, `keys.rs` | the pages of an entity's changes, and of a kind's keys |
//! | `decisions.rs` | what else belongs to the decision of a change |
//! | `contents.rs` | the records of any transaction, with their owners |

mod changes;
mod contents;
mod decisions;
mod error;
mod keys;
mod writing;

use std::collections::BTreeMap;
use std::fmt;

pub use changes::{ChangeCursor, ChangeEntry, ChangePage, PageOptions, Repair};
pub use contents::{Contents, OwnedRecord, Owner};
pub use error::InspectError;
pub use keys::{KeyCursor, KeyOptions, KeyPage};
use serde::Serialize;
use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::query::Query;
use waltz_protocol::search::Order;
pub use writing::{Appended, Write};

use super::format::{self, Name};
use super::head::Head;
pub use super::layout::RecordedLayout;
use super::layout::{recorded_kinds, recorded_layout};
use super::placement::find_partition;
use super::walk::Walk;
use crate::connection::client::Client;
use crate::values::error::FeedError;

/// The most entries or keys in a page, and the most entities in an append.
pub const MAX_PAGE: usize = 1000;
const DEFAULT_PAGE: usize = 100;
/// A page ends after it has examined this many transactions, even if it is not full.
const MOST_EXAMINED: usize = 10_000;
/// How many searches one call has in flight.
const CONCURRENT_SEARCHES: usize = 16;

/// The kind and the key of an entity. It is displayed as `KIND=KEY`.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct EntityId {
    /// The name of its type in the log.
    pub kind: String,
    /// Its key.
    pub key: String,
}

impl EntityId {
    /// Names an entity.
    pub fn new(kind: impl Into<String>, key: impl Into<String>) -> Self {
        Self { kind: kind.into(), key: key.into() }
    }

    fn name(&self) -> Name<'_> {
        Name { kind: &self.kind, key: &self.key }
    }
}

impl fmt::Display for EntityId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.kind, self.key)
    }
}

/// Reads, changes and repairs the entities of a client's log as JSON, without the code of their types.
///
/// An entity's *version* is the mark of its last change or repair, or [`Mark::NONE`]. Claims, snapshots and decisions that
/// only read the entity leave it as it is. Reads need no mounted partition.
///
/// ```
/// # use waltz_client::Client;
/// use waltz_client::operator::entities::{EntityId, Inspector, PageOptions, Write};
///
/// # async fn example(client: Client) -> Result<(), Box<dyn std::error::Error>> {
/// let (inspector, entity) = (Inspector::new(&client), EntityId::new("seat", "12"));
/// let page = inspector.changes(&entity, PageOptions::default()).await?;
/// if page.version.id().is_none() {
///     let sale = Write { entity, version: page.version, changes: vec![r#""Ada""#.into()] };
///     inspector.append(&[sale], None, None).await?;
/// }
/// # Ok(())
/// # }
/// ```
#[derive(Debug, Clone)]
pub struct Inspector {
    pub(crate) client: Client,
}

impl Inspector {
    /// Inspectors of one client share their state, so creating one costs nothing.
    pub fn new(client: &Client) -> Self {
        Self { client: client.clone() }
    }

    /// Returns the kinds that have been written, with their layouts.
    ///
    /// # Errors
    /// When partition 0 can't be read.
    pub async fn kinds(&self) -> Result<BTreeMap<String, RecordedLayout>, InspectError> {
        Ok(recorded_kinds(&self.client).await?)
    }

    /// Returns a kind's layout for reading. Version 0.1.1 recorded none, and a trim may have removed the record. The entities
    /// may then be in any partition.
    async fn layout(&self, kind: &str) -> Result<RecordedLayout, InspectError> {
        let client = &self.client;
        if let Some(layout) = recorded_layout(client, kind).await? {
            return Ok(layout);
        }
        let partitions = client.all_partitions().await.map_err(FeedError::of_request)?;
        for &partition in &partitions {
            let range = (Mark::NONE, client.searched_end(partition).await?);
            let query = Query::new().event(kind);
            let mut walk = Walk::new(client, partition, query, range, Order::OldestFirst, 1);
            let first = walk.next().await?;
            let has_change = first.is_some_and(|it| !format::changed_keys(kind, &it).is_empty());
            if has_change || walk.trimmed > Mark::NONE {
                let partitions = partitions.len() as u32;
                return Ok(RecordedLayout { partitions, home: None, example: None });
            }
        }
        Err(InspectError::UnknownKind(kind.to_owned()))
    }

    /// Returns an entity's partition. `None` if the type's home is a function and the entity has no history.
    ///
    /// # Errors
    /// When the log has no such kind, or can't be read. A search for the partition fails where the log is trimmed.
    pub async fn locate(&self, entity: &EntityId) -> Result<Option<PartitionId>, InspectError> {
        let layout = self.layout(&entity.kind).await?;
        Ok(find_partition(&self.client, &entity.kind, &entity.key, &layout).await?)
    }

    /// Returns an entity's version.
    ///
    /// # Errors
    /// As for [`Self::locate`], and when the entity's last change may have been trimmed.
    pub async fn version(&self, entity: &EntityId) -> Result<Mark, InspectError> {
        let Some(partition) = self.locate(entity).await? else { return Ok(Mark::NONE) };
        let end = self.client.searched_end(partition).await?;
        Ok(Head::read(&self.client, partition, entity.name(), end).await?.certain_version()?)
    }
}

fn check_limit(limit: usize) -> Result<(), InspectError> {
    match limit {
        1..=MAX_PAGE => Ok(()),
        _ => Err(InspectError::Invalid(format!("the limit is {limit}; use 1 to {MAX_PAGE}"))),
    }
}

/// Reads the three numbers of a cursor.
fn cursor_parts(text: &str) -> Result<[u64; 3], String> {
    let parts: Option<Vec<u64>> = text.splitn(3, '-').map(|part| part.parse().ok()).collect();
    parts.and_then(|parts| parts.try_into().ok()).ok_or_else(|| NOT_A_CURSOR.to_owned())
}

const NOT_A_CURSOR: &str = "this is not a cursor; pass the `next` of the previous page as it is";
