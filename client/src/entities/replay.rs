//! Reads an entity's whole history at once, without snapshots, to examine it change by change.

use bytes::Bytes;
use waltz_protocol::id::{CreationId, Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;

use super::cursor::{Advance, Cursor};
use super::error::EntityError;
use super::kind::Kind;
use super::model::Model;
use super::registration::rule_for;
use crate::connection::client::Client;

/// An entity's changes with their repairs, up to the first transaction that can't be read.
pub(super) struct WholeHistory {
    pub(super) log: CreationId,
    pub(super) cursor: Cursor,
    pub(super) changes: Vec<Bytes>,
    /// The transaction of each change.
    pub(super) origins: Vec<TransactionId>,
}

impl WholeHistory {
    pub(super) async fn read(
        client: &Client,
        kind: &Kind,
        partition: PartitionId,
        key: &str,
    ) -> Result<Self, EntityError> {
        let name = kind.name(key);
        let history = client.history(partition, &Query::new().lock(name.lock())).await?;
        let mut cursor = Cursor::default();
        cursor.restart(name, &history.transactions);
        let rule = rule_for(client, name, &history.transactions, cursor.history_options()).await?;
        let Advance { changes, origins, .. } =
            cursor.advance(name, &history.transactions, rule, kind.has_read_model, Planted::NONE);
        Ok(Self { log: history.log, cursor, changes, origins })
    }
}

/// Explains why the cached state of an entity, whose last change is at `changed_at`, can't be copied. Returns `Ok` if
/// the entity has changed since, and can be copied again.
///
/// # Errors
/// [`EntityError::Unreadable`] names a change before which the state could be copied, so that a repair can replace it.
pub(super) async fn explain_failed_copy(
    kind: &Kind,
    partition: PartitionId,
    key: &str,
    (changed_at, error): (Mark, EntityError),
) -> Result<(), EntityError> {
    let model = &*kind.model;
    let WholeHistory { cursor, changes, origins, .. } =
        WholeHistory::read(&kind.client, kind, partition, key).await?;
    let Some(mut reason) = failure_after(model, &changes).await? else {
        return if cursor.changed_at > changed_at { Ok(()) } else { Err(error) };
    };
    if let Some(reason) = failure_after(model, &[]).await? {
        return Err(EntityError::Application(reason));
    }
    let (mut good, mut bad) = (0, changes.len());
    while bad - good > 1 {
        let middle = good.midpoint(bad);
        match failure_after(model, &changes[..middle]).await? {
            Some(earlier) => (bad, reason) = (middle, earlier),
            None => good = middle,
        }
    }
    let id = *origins.get(good).ok_or(error)?;
    Err(EntityError::Unreadable {
        partition,
        id,
        reason: format!("the state after it can't be copied: {reason}"),
    })
}

/// Returns why the state after these changes can't be built or copied, if so.
async fn failure_after(
    model: &dyn Model,
    changes: &[Bytes],
) -> Result<Option<String>, EntityError> {
    let mut state = model.initial().await?;
    if let Some(rejected) = model.apply(Some(&mut state), changes, None, false).await? {
        return Ok(Some(rejected.reason));
    }
    match model.copy(&state).await {
        Err(EntityError::Application(reason)) => Ok(Some(reason)),
        copied => copied.map(|_| None),
    }
}
