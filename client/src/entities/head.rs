//! Reads the end of an entity's history: its version, its open claims, and a transaction that blocks it.

use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;
use waltz_protocol::search::Order;

use super::walk::Walk;
use crate::connection::client::Client;
use crate::entities::cursor::{Advance, Cursor};
use crate::entities::format::{Name, Rule};
use crate::entities::model::fault_of;
use crate::values::error::FeedError;

/// How many of an entity's newest transactions are searched for claims and obstacles. Older claims are not respected.
const WINDOW: usize = 32;
/// The window also ends once its transactions have this size.
const WINDOW_BYTES: usize = 128 << 10;
/// The window of a reader that needs only the version, which is nearly always among the last few transactions.
const VERSION_WINDOW: usize = 3;

/// The end of one entity's history, up to a mark.
pub(super) struct Head {
    /// The newest transaction that changes, repairs or blocks the entity.
    pub(super) version: Mark,
    /// It stands at the newest transaction that has changed the entity's lock, and has the claims.
    pub(super) cursor: Cursor,
    /// A transaction near the end that blocks the entity, with [`blocking`]'s text.
    pub(super) obstacle: Option<(TransactionId, String)>,
    /// Set if the search for the version has ended at a trimmed part.
    trimmed: Option<FeedError>,
}

impl Head {
    pub(super) async fn read(
        client: &Client,
        partition: PartitionId,
        name: Name<'_>,
        upto: Mark,
    ) -> Result<Self, FeedError> {
        Self::read_window(client, partition, name, upto, WINDOW).await
    }

    /// Returns only the `version`, which needs fewer transactions than the claims do.
    pub(super) async fn read_version(
        client: &Client,
        partition: PartitionId,
        name: Name<'_>,
        upto: Mark,
    ) -> Result<Mark, FeedError> {
        Ok(Self::read_window(client, partition, name, upto, VERSION_WINDOW).await?.version)
    }

    async fn read_window(
        client: &Client,
        partition: PartitionId,
        name: Name<'_>,
        upto: Mark,
        length: usize,
    ) -> Result<Self, FeedError> {
        let query = Query::new().lock(name.lock());
        let mut walk =
            Walk::new(client, partition, query, (Mark::NONE, upto), Order::NewestFirst, length);
        let (mut window, mut rule, mut newest) = (Vec::new(), Rule::default(), None);
        let mut bytes = 0;
        loop {
            let has_room = window.len() < length && bytes < WINDOW_BYTES;
            if newest.is_some() && !has_room {
                break;
            }
            let Some(transaction) = walk.next().await? else { break };
            bytes += transaction.fed_bytes();
            rule = walk.rule_for(name, &transaction).await?;
            // A repair is an obstacle to a cursor that knows none.
            let advance = Cursor::default().examine(name, &transaction, rule);
            let is_version =
                newest.is_none() && (!advance.changes.is_empty() || advance.obstacle.is_some());
            if is_version {
                newest = Some((transaction.id(), transaction.req_id().client));
            }
            if is_version || has_room {
                window.push(transaction);
            }
        }
        window.reverse();
        let mut cursor = Cursor::default();
        cursor.restart(name, &window);
        let advance = cursor.advance(name, &window, rule, false, Planted::NONE);
        let version = newest.map_or(Mark::NONE, |(id, _)| id.mark());
        (cursor.version, cursor.author) = (version, newest.map(|(_, author)| author));
        let is_uncertain = newest.is_none() && walk.trimmed > Mark::NONE;
        let trimmed = FeedError::Trimmed { partition, client: Mark::NONE, start: walk.trimmed };
        Ok(Self {
            version,
            cursor,
            obstacle: blocking(&advance),
            trimmed: is_uncertain.then_some(trimmed),
        })
    }

    /// Fails if the entity may have had changes that are gone.
    pub(super) fn certain_version(&self) -> Result<Mark, FeedError> {
        self.trimmed.clone().map_or(Ok(self.version), Err)
    }
}

/// Returns the first transaction that no program can read, with the reason and the remedy.
pub(super) fn blocking(advance: &Advance) -> Option<(TransactionId, String)> {
    let mut changes = advance.changes.iter().zip(&advance.origins);
    let not_json = changes
        .find_map(|(change, id)| Some((*id, format!("it is not JSON: {}", fault_of(change)?))));
    let (id, reason) = not_json.or_else(|| advance.obstacle.clone())?;
    Some((id, format!("{reason}; an admin can skip or replace it with `waltz entity repair`")))
}
