//! The pages of an entity's changes.
//!
//! A reading keeps the version of its first page, and ignores all later changes and repairs. So its pages together are
//! exactly the entity at that version. Each page reads the entity's repairs, which are rare, and its own transactions.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;
use std::time::SystemTime;

use bytes::Bytes;
use futures_util::future::try_join_all;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::search::Order;

use super::decisions::Context;
use super::{
    CONCURRENT_SEARCHES, DEFAULT_PAGE, EntityId, InspectError, Inspector, MAX_PAGE, MOST_EXAMINED,
    NOT_A_CURSOR, check_limit, cursor_parts,
};
use crate::connection::client::Client;
use crate::entities::cursor::Cursor;
use crate::entities::format::{self, Entry, Name, Rule};
use crate::entities::head::{Head, blocking};
use crate::entities::walk::Walk;
use crate::values::error::FeedError;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

/// A page ends once its transactions have this size.
const PAGE_BYTES: usize = 1 << 20;
/// It also ends once it has read so much of its entries' atomic groups.
const GROUP_BYTES: usize = 16 << 20;

/// Selects a page of an entity's changes. By default it has the oldest 100 entries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct PageOptions {
    /// Whether the page begins with the newest entry. The changes within an entry keep their order.
    pub newest_first: bool,
    /// The most entries, from 1 to [`MAX_PAGE`].
    pub limit: usize,
    /// A version that the reader already has. Only later changes are returned.
    pub after: Mark,
    /// The [`ChangePage::next`] of the previous page.
    pub cursor: Option<ChangeCursor>,
}

impl Default for PageOptions {
    fn default() -> Self {
        Self { newest_first: false, limit: DEFAULT_PAGE, after: Mark::NONE, cursor: None }
    }
}

/// The rest of a reading of changes. It converts to and from a short text.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ChangeCursor {
    after: Mark,
    upto: Mark,
    version: Mark,
}

impl fmt::Display for ChangeCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{}", self.after.count(), self.upto.count(), self.version.count())
    }
}

impl FromStr for ChangeCursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let [after, upto, version] = cursor_parts(text)?.map(|it| Mark::before(TransactionId(it)));
        match after < upto && upto <= version {
            true => Ok(Self { after, upto, version }),
            false => Err(NOT_A_CURSOR.to_owned()),
        }
    }
}

/// A part of an entity's history.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct ChangePage {
    /// The entity's partition, unless [`Inspector::locate`] finds none.
    pub partition: Option<PartitionId>,
    /// The entity's version when the first page was read.
    pub version: Mark,
    /// One entry for each transaction that has changed or blocks the entity.
    pub entries: Vec<ChangeEntry>,
    /// Set unless this is the last page. Any page may be short or empty.
    pub next: Option<ChangeCursor>,
    /// Set if the history is incomplete, because the log is trimmed up to this transaction and no archive has that part.
    pub trimmed: Option<TransactionId>,
}

/// An entity's own changes in one transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ChangeEntry {
    /// The transaction.
    pub id: TransactionId,
    /// Its commit time.
    pub time: Option<SystemTime>,
    /// The JSON of each change that counts, exactly as it is stored. Encrypted values stay encrypted.
    pub changes: Vec<String>,
    /// The decision's other entities. The log does not name those of a type that the decision has only read.
    pub others: Vec<EntityId>,
    /// Set if `changes` come from a repair.
    pub repair: Option<Repair>,
    /// Why no program can read this transaction, and the remedy. The entity has no state from here on, and `changes` is
    /// empty. A change that is JSON, and that only the application refuses, is not recognized.
    pub unreadable: Option<String>,
}

/// The newest repair of a transaction.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Repair {
    /// The repair's own transaction.
    pub id: TransactionId,
    /// Its commit time.
    pub time: Option<SystemTime>,
    /// The reason that was given for it.
    pub reason: String,
    /// The entity's original changes, which need not be JSON. Bytes that are not UTF-8 are replaced.
    pub replaced: Vec<String>,
}

/// Turns an entity's transactions into entries, as of one version.
pub(super) struct Resolver<'a> {
    name: Name<'a>,
    cursor: Cursor,
    repairs: BTreeMap<TransactionId, Transaction>,
    /// The end of the part of the log that is gone.
    trimmed: Mark,
}

impl<'a> Resolver<'a> {
    /// Reads the repairs in a range.
    pub(super) async fn read(
        client: &Client,
        partition: PartitionId,
        name: Name<'a>,
        range: (Mark, Mark),
    ) -> Result<Self, FeedError> {
        let mut walk =
            Walk::new(client, partition, name.repairs(), range, Order::OldestFirst, MAX_PAGE);
        let mut repairs = Vec::new();
        while let Some(repair) = walk.next().await? {
            repairs.push(repair);
        }
        let mut cursor = Cursor::default();
        cursor.restart(name, &repairs);
        let repairs = repairs.into_iter().map(|repair| (repair.id(), repair)).collect();
        Ok(Self { name, cursor, repairs, trimmed: walk.trimmed })
    }

    /// Fails if one of the repairs replaces a transaction up to a mark.
    fn expect_unrepaired(&self, upto: Mark) -> Result<(), InspectError> {
        for (&repair, transaction) in &self.repairs {
            if let Ok(Entry::Repair(replaced, _)) = self.name.entry(transaction, Planted::NONE)
                && upto.includes(replaced)
            {
                return Err(InspectError::Repaired { replaced, repair });
            }
        }
        Ok(())
    }

    /// Returns a transaction's entry without its other entities, if it has an entry.
    pub(super) fn entry(&mut self, transaction: &Transaction, rule: Rule) -> Option<ChangeEntry> {
        let id = transaction.id();
        let advance = self.cursor.examine(self.name, transaction, rule);
        let unreadable = blocking(&advance).map(|(_, reason)| reason);
        let source = Some(self.cursor.source_of(id)).filter(|source| *source != id);
        let repair = source.map(|source| &self.repairs[&source]).map(|repair| Repair {
            id: repair.id(),
            time: repair.time(),
            reason: format::reason_of(repair),
            replaced: match self.name.entry(transaction, Planted::NONE) {
                Ok(Entry::Changes(own)) => own.iter().map(|(_, data)| text_of(data)).collect(),
                _ => Vec::new(),
            },
        });
        let changes: Vec<_> =
            advance.changes.iter().filter(|_| unreadable.is_none()).map(text_of).collect();
        (!changes.is_empty() || repair.is_some() || unreadable.is_some()).then(|| ChangeEntry {
            id,
            time: transaction.time(),
            changes,
            others: Vec::new(),
            repair,
            unreadable,
        })
    }
}

fn text_of(data: &Bytes) -> String {
    String::from_utf8_lossy(data).into_owned()
}

impl Inspector {
    /// Returns a page of an entity's own changes, with its repairs resolved. Its cost depends neither on the length of
    /// the log nor on that of the entity's history. A page ends after about 1 MiB.
    ///
    /// # Errors
    /// As for [`Self::locate`]. [`InspectError::Repaired`] if a reader that has [`PageOptions::after`] has to start over.
    pub async fn changes(
        &self,
        entity: &EntityId,
        options: PageOptions,
    ) -> Result<ChangePage, InspectError> {
        self.changes_in(self.locate(entity).await?, entity, options).await
    }

    /// Like [`Self::changes`], for a caller that has the result of [`Self::locate`].
    #[doc(hidden)]
    pub async fn changes_in(
        &self,
        partition: Option<PartitionId>,
        entity: &EntityId,
        options: PageOptions,
    ) -> Result<ChangePage, InspectError> {
        check_limit(options.limit)?;
        let (client, name) = (&self.client, entity.name());
        let Some(partition) = partition else { return Ok(ChangePage::default()) };
        let end = client.searched_end(partition).await?;
        let newest = options.cursor.map_or(options.after, |it| it.version.max(options.after));
        if newest > end {
            return Err(FeedError::AheadOfLog { partition, client: newest, log: end }.into());
        }
        let ChangeCursor { after, upto, version } = match options.cursor {
            Some(cursor) => cursor,
            None => {
                let version = Head::read_version(client, partition, name, end).await?;
                ChangeCursor { after: options.after, upto: version, version }
            }
        };
        // This search also finds out whether the log is trimmed, for which an empty range would not do.
        let is_to_end =
            version == Mark::NONE || client.planted.has(ClientBug::InspectorResolvesNewerRepair);
        let repaired_upto = if is_to_end { end } else { version };
        let mut resolver =
            Resolver::read(client, partition, name, (options.after, repaired_upto)).await?;
        resolver.expect_unrepaired(options.after)?;

        let order = if options.newest_first { Order::NewestFirst } else { Order::OldestFirst };
        let query = Query::new().lock(name.lock());
        let mut walk = Walk::new(client, partition, query, (after, upto), order, options.limit + 1);
        let (mut found, mut bytes) = (Vec::new(), 0);
        for _ in 0..MOST_EXAMINED {
            let Some(transaction) = walk.next().await? else { break };
            let rule = walk.rule_for(name, &transaction).await?;
            if let Some(entry) = resolver.entry(&transaction, rule) {
                let changes = entry.changes.iter().map(String::len).sum();
                bytes += transaction.fed_bytes().max(changes);
                found.push((transaction, entry));
            }
            if found.len() == options.limit || bytes >= PAGE_BYTES {
                break;
            }
        }
        let (mut described, mut read_bytes, mut rest) = (0, 0, walk.rest());
        while described < found.len() && read_bytes < GROUP_BYTES {
            // As many searches run at once as the limit has room for, if the groups are like the earlier ones.
            let room = (GROUP_BYTES - read_bytes).saturating_mul(described) / read_bytes.max(1);
            let end = found.len().min(described + room.clamp(1, CONCURRENT_SEARCHES));
            let some = &mut found[described..end];
            let reads = Vec::from_iter(some.iter().map(|(it, _)| Context::read(client, name, it)));
            let contexts = try_join_all(reads).await?;
            for ((_, entry), context) in some.iter_mut().zip(contexts) {
                entry.others = context.others;
                read_bytes += context.read_bytes;
            }
            described = end;
        }
        if let Some((next, _)) = found.split_off(described).first() {
            rest = Some(match order {
                Order::OldestFirst => (Mark::before(next.id()), upto),
                Order::NewestFirst => (after, next.id().mark()),
            });
        }
        Ok(ChangePage {
            partition: Some(partition),
            version,
            entries: found.into_iter().map(|(_, entry)| entry).collect(),
            next: rest.map(|(after, upto)| ChangeCursor { after, upto, version }),
            trimmed: resolver.trimmed.max(walk.trimmed).id(),
        })
    }
}
