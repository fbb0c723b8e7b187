//! The remedies for a change that a read model refuses: a repair, or a skip of that change alone.
//!
//! The decisions of many callers share a transaction, so skipping a whole one would lose valid changes. When a transaction
//! fails, the next attempts therefore apply the changes of its atomic group one at a time, and the integration puts the name
//! of the failing change in front of its error. Only such an attempt yields a remedy, so a single failure justifies no repair.

use std::time::Duration;

use bytes::Bytes;
use waltz_core_client::read_model::SkippedChange;
use waltz_protocol::id::{Mark, PartitionId, TransactionId};
use waltz_protocol::planted::Planted;
use waltz_protocol::query::Query;

use super::resolved::{Place, ReadModelStep, repairs_of_resolved, steps_of_resolved};
use super::resolver::ERASURE;
use crate::connection::client::Client;
use crate::entities::error::EntityError;
use crate::entities::format::{self, Entry, REPAIR};
use crate::entities::kind::Kind;
use crate::reading::history::HistoryOptions;
use crate::values::error::CallbackError;
use crate::values::planted::ClientBug;
use crate::values::remedy::{Remedy, names_change};
use crate::values::stall::Stall;
use crate::values::transaction::Transaction;

/// How often a repair looks whether the read model has reached its transaction.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Whether a transaction may be the cause of a stall at `stall`. That is its own id, or the first of its atomic group.
pub(super) fn is_suspect(transaction: &Transaction, stall: Option<TransactionId>) -> bool {
    stall.is_some_and(|id| {
        id == transaction.id() || transaction.group().is_some_and(|group| *group.start() == id)
    })
}

/// Returns the change of a resolved transaction that an error names first.
fn blamed_change(resolved: &Transaction, error: &str) -> Option<Place> {
    let content = (resolved.partition(), resolved.event(), resolved.data_at_hand());
    let named = steps_of_resolved([content]).ok()?.into_iter().filter_map(|step| {
        let ReadModelStep::Changes(run) = step else { return None };
        run.suspect.and_then(|name| Some((error.find(&name)?, name)))
    });
    Place::of_name(&named.min()?.1)
}

impl Client {
    /// Returns the remedy for a transaction that the read model has rejected, and the newest repair that was applied in its
    /// place. `skip_group` is the value that would skip its atomic group. The stall still is that of the previous attempt.
    pub(crate) fn read_model_remedy(
        &self,
        failed: &Transaction,
        resolved: &Transaction,
        error: &CallbackError,
        skip_group: Option<String>,
    ) -> (Option<Remedy>, Mark) {
        let (partition, id) = (failed.partition(), failed.id());
        let stall = self.shared.standstills.failure(partition).map(|(id, _)| id);
        let remedy = match failed.event() {
            Some(ERASURE) => Some(Remedy::Handle),
            // The error of a repair that has come too late asks for a rebuild.
            Some(REPAIR) => None,
            _ => is_suspect(failed, stall).then(|| {
                let log = self.shared.watches.place(partition).log;
                let change = blamed_change(resolved, &error.to_string()).zip(log);
                let skip_change = change.map(|(Place { id, index }, log)| {
                    SkippedChange { partition, id, index, log }.to_string()
                });
                Remedy::Repair { id, skip: skip_change.or(skip_group) }
            }),
        };
        let repairs = repairs_of_resolved([resolved.event()]).into_iter();
        (remedy, repairs.map(|(_, repair)| repair.mark()).max().unwrap_or(Mark::NONE))
    }

    /// Waits until the read model has reached a transaction. Returns its stall, if it keeps rejecting that transaction.
    async fn rejection_of(&self, transaction: &Transaction) -> Option<Stall> {
        let partition = transaction.partition();
        let deadline = self.clock.now() + self.mount_timeout;
        while self.shared.marks.of(partition).is_none_or(|mark| !mark.includes(transaction.id()))
            && self.clock.now() < deadline
        {
            match self.shared.standstills.get(partition) {
                Some(stall @ Stall { remedy: Some(_), .. }) => {
                    return is_suspect(transaction, Some(stall.id)).then_some(stall);
                }
                // The caller may be outside of any runtime, so the driver keeps the time.
                _ => self.pause(POLL_INTERVAL).await.ok()?,
            }
        }
        None
    }
}

/// Whether the read model needs this repair, although the entity is not blocked. Its function may refuse a change that the
/// entity accepts, or the entity may have started from a later snapshot. Or the transaction belongs to no entity, and has to
/// be skipped.
pub(in crate::entities) async fn needs_repair(
    kind: &Kind,
    partition: PartitionId,
    key: &str,
    id: TransactionId,
    changes: &[Bytes],
) -> Result<bool, EntityError> {
    let Kind { owner, has_read_model, planted, .. } = kind;
    if !has_read_model || !owner.searched_end(partition).await?.includes(id) {
        return Ok(false);
    }
    let name = kind.name(key);
    let only = HistoryOptions::new().after(Mark::before(id)).upto(id.mark());
    let found = owner.history_with(partition, &Query::new(), only).await?.transactions;
    let Some(transaction) = found.first() else { return Ok(false) };
    let of_entity = Query::new().lock(name.lock());
    let is_concerned = match transaction.matches(&of_entity) {
        true if name.has_unnamed_change(transaction) => true,
        true => {
            !matches!(
                name.entry(transaction, Planted::NONE),
                Ok(Entry::Claim(_) | Entry::Repair(..))
            ) && format::named_keys(name.kind, transaction).contains(&key)
                && !planted.has(ClientBug::RepairIgnoresReadModel)
        }
        false => changes.is_empty() && format::lacks_keys(name.kind, transaction),
    };
    if !is_concerned {
        return Ok(false);
    }
    let Some(Stall { remedy: Some(Remedy::Repair { skip, .. }), newest_repair, .. }) =
        owner.rejection_of(transaction).await
    else {
        return Ok(false);
    };
    // The stall outlasts its repair by a moment. A second repair would replace changes that are in use by then, unless the
    // read model has got the first one and refuses a change again.
    let later = HistoryOptions::new().after(id.mark());
    let repairs = owner.history_with(partition, &name.repairs(), later).await?.transactions;
    let replaces_it = |repair: &&Transaction| matches!(name.entry(repair, Planted::NONE), Ok(Entry::Repair(replaced, _)) if replaced == id);
    let has_failed = |repair: &Transaction| {
        newest_repair.includes(repair.id()) && skip.as_deref().is_some_and(names_change)
    };
    if !repairs.iter().rfind(replaces_it).is_none_or(has_failed)
        && !planted.has(ClientBug::EntityRepairsTwice)
    {
        return Ok(false);
    }
    if transaction.matches(&of_entity) {
        // A repair makes the entity's snapshots useless. This fails if nothing else has the beginning of its history.
        owner.history_with(partition, &of_entity, HistoryOptions::new().limit(1)).await?;
    }
    Ok(true)
}
