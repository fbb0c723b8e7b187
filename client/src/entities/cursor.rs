//! The state machine that tracks one entity's position in the log. It does no I/O and knows no state type: it takes
//! transactions, and returns the changes to apply.

use std::collections::BTreeMap;

use bytes::Bytes;
use waltz_entities::{Claim, Claims};
use waltz_protocol::id::{ClientId, CreationId, Mark, TransactionId};
use waltz_protocol::planted::Planted;

use super::format::{self, Entry, Mention, Name, Rule};
use crate::connection::watches::FeedPlace;
use crate::reading::history::HistoryOptions;
use crate::values::planted::ClientBug;
use crate::values::transaction::Transaction;

/// The cost of reading a transaction, as a number of bytes that is added to its size.
const TRANSACTION_COST: usize = 256;
/// A snapshot is written when the history after the last one costs this much to read, plus four times that snapshot.
const SNAPSHOT_COST: usize = 256 << 10;

#[derive(Debug, Default)]
pub(super) struct Cursor {
    /// The state has every change up to this mark.
    pub(super) mark: Mark,
    /// The last transaction that changed the entity's lock.
    pub(super) changed_at: Mark,
    /// The last change that the cursor has passed, and the client that has appended it.
    pub(super) version: Mark,
    pub(super) author: Option<ClientId>,
    pub(super) claims: Claims,
    /// The log that was read.
    pub(super) log: Option<CreationId>,
    /// The beginning of the feed that has seen all changes after the mark; none if one was missed.
    fed_since: Option<u64>,
    /// For each repaired transaction, its repair and the changes that replace its own.
    repairs: BTreeMap<TransactionId, (TransactionId, Vec<Bytes>)>,
    /// The newest repair in `repairs`.
    repaired_at: Mark,
    /// The cost of reading the changes since the last snapshot.
    cost: usize,
    pub(super) snapshot_bytes: usize,
}

/// The result of [`Cursor::advance`].
#[derive(Debug, Default)]
pub(super) struct Advance {
    pub(super) changes: Vec<Bytes>,
    /// The transaction of each change.
    pub(super) origins: Vec<TransactionId>,
    /// The transaction after these changes at which the cursor stopped, and why. See [`Cursor::restart`].
    pub(super) obstacle: Option<(TransactionId, String)>,
}

impl Cursor {
    /// Options for searches in the log that was read so far.
    pub(super) fn history_options(&self) -> HistoryOptions {
        self.log.into_iter().fold(HistoryOptions::new(), HistoryOptions::log)
    }

    /// Whether the history has to be read before the feed can keep the entity current.
    pub(super) fn lacks_history(&self, feed: FeedPlace) -> bool {
        self.fed_since != Some(feed.beginnings) || self.log != feed.log
    }

    /// Notes that the history was read to its end while the feed was watched.
    pub(super) fn join(&mut self, feed: FeedPlace) {
        self.fed_since = Some(feed.beginnings);
    }

    /// Returns whether the feed continues the state, given the newest change that the watch did not keep.
    pub(super) fn follows(&mut self, feed: FeedPlace, missed: Mark, planted: Planted) -> bool {
        if missed > self.mark && !planted.has(ClientBug::EntityIgnoresGap)
            || self.lacks_history(feed)
        {
            self.fed_since = None;
        }
        self.fed_since.is_some()
    }

    /// Moves over the next transactions that changed the entity's lock. A read model can't get a change that does not name
    /// its key, so with one such a change blocks the entity too.
    pub(super) fn advance(
        &mut self,
        name: Name<'_>,
        transactions: &[Transaction],
        rule: Rule,
        has_read_model: bool,
        planted: Planted,
    ) -> Advance {
        let mut advance = Advance::default();
        for transaction in transactions {
            let id = transaction.id();
            if self.mark.includes(id) {
                continue;
            }
            let entry = match rule.mention(name, transaction) {
                Some(Mention::Tag) if !planted.has(ClientBug::EntityAppliesTag) => {
                    Ok(Entry::Changes(Vec::new()))
                }
                Some(Mention::Lock) => Err(format::UNDECLARED.to_owned()),
                _ => name.entry(transaction, planted),
            };
            let lease = if let Ok(Entry::Claim(lease)) = entry { Some(lease) } else { None };
            let is_unnamed = || !format::named_keys(name.kind, transaction).contains(&name.key);
            match (self.repairs.get(&id), entry) {
                (Some((_, changes)), _) => advance.changes.extend_from_slice(changes),
                (_, Ok(Entry::Changes(own)))
                    if has_read_model && !own.is_empty() && is_unnamed() =>
                {
                    advance.obstacle =
                        Some((id, format!("{}, which the read model needs", format::NO_KEY)));
                    break;
                }
                (_, Ok(Entry::Changes(own))) => {
                    advance.changes.extend(own.into_iter().map(|(_, data)| data))
                }
                (_, Ok(Entry::Repair(replaced, _)))
                    if !self.repaired_at.includes(id)
                        && !planted.has(ClientBug::EntityIgnoresRepair) =>
                {
                    advance.obstacle = Some((id, format!("it repairs transaction {replaced}")));
                    break;
                }
                (_, Ok(Entry::Repair(..) | Entry::Claim(_))) => {}
                (_, Err(reason)) => {
                    advance.obstacle = Some((id, reason));
                    break;
                }
            }
            let client = transaction.req_id().client;
            let has_changes = advance.changes.len() > advance.origins.len();
            match lease {
                Some(lease) => {
                    self.claims.on_claim(Claim { id, client: format::claimant(transaction), lease })
                }
                None => self.claims.on_transaction(client, has_changes),
            }
            if has_changes {
                (self.version, self.author) = (id.mark(), Some(client));
            }
            advance.origins.resize(advance.changes.len(), id);
            self.changed(id.mark(), transaction.fed_bytes());
        }
        advance
    }

    /// Like [`Self::advance`] over a single transaction, for a reader that takes transactions in any order.
    pub(super) fn examine(
        &mut self,
        name: Name<'_>,
        transaction: &Transaction,
        rule: Rule,
    ) -> Advance {
        self.mark = Mark::NONE;
        self.advance(name, std::slice::from_ref(transaction), rule, false, Planted::NONE)
    }

    /// Takes all repairs of the entity after an obstacle. If one is new, the cursor returns to the log's beginning and
    /// the state has to be rebuilt. Otherwise the entity is blocked, and the result is `false`.
    pub(super) fn restart(&mut self, name: Name<'_>, repairs: &[Transaction]) -> bool {
        let mut restarted = Self { log: self.log, ..Self::default() };
        for repair in repairs {
            if let Ok(Entry::Repair(replaced, changes)) = name.entry(repair, Planted::NONE) {
                restarted.repairs.insert(replaced, (repair.id(), changes));
                restarted.repaired_at = repair.id().mark();
            }
        }
        let is_new = restarted.repaired_at > self.repaired_at;
        *self = restarted;
        is_new
    }

    /// The transaction that holds the changes which count for transaction `id`: its repair, or else itself.
    pub(super) fn source_of(&self, id: TransactionId) -> TransactionId {
        self.repairs.get(&id).map_or(id, |(repair, _)| *repair)
    }

    /// Whether a snapshot of the state at a mark includes all known repairs.
    pub(super) fn accepts_snapshot(&self, mark: Mark) -> bool {
        mark >= self.repaired_at
    }

    /// Notes that the state includes the change at a mark, of so many bytes, and all before it.
    pub(super) fn changed(&mut self, mark: Mark, bytes: usize) {
        self.mark = mark;
        self.changed_at = mark;
        self.cost += bytes + TRANSACTION_COST;
    }

    /// Notes that the state includes a decision of this client, whose transaction has so many bytes of changes.
    pub(super) fn committed(
        &mut self,
        id: TransactionId,
        client: ClientId,
        bytes: usize,
        has_changes: bool,
    ) {
        self.changed(id.mark(), bytes);
        if has_changes {
            (self.version, self.author) = (id.mark(), Some(client));
        }
        self.claims.on_transaction(client, true);
    }

    /// Returns whether a snapshot should be written now, and if so counts it as written.
    pub(super) fn take_snapshot_turn(&mut self) -> bool {
        let is_due = self.cost >= SNAPSHOT_COST + 4 * self.snapshot_bytes;
        if is_due {
            self.cost = 0;
        }
        is_due
    }
}
