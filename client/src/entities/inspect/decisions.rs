//! Finds what else belongs to a decision: its other entities, and the transactions that it has attached.

use std::collections::BTreeSet;

use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::query::Query;
use waltz_protocol::search::Order;

use super::EntityId;
use super::contents::named_entities;
use crate::connection::client::Client;
use crate::entities::format::Name;
use crate::entities::walk::Walk;
use crate::values::error::FeedError;
use crate::values::transaction::Transaction;

/// How many transactions of a group are searched for entities. A decision has those of its entities first.
const SEARCHED_MEMBERS: u64 = 32;

/// The other entities of the decision that has changed an entity.
pub(super) struct Context {
    pub(super) others: Vec<EntityId>,
    /// The size of the other transactions that were read for it.
    pub(super) read_bytes: usize,
}

/// A transaction of the group without its data, which may be large.
struct Member {
    id: TransactionId,
    entities: Vec<EntityId>,
}

impl Member {
    fn of(name: Name<'_>, transaction: &Transaction) -> Self {
        let owners = named_entities(transaction, Some(name.kind)).into_iter();
        Self {
            id: transaction.id(),
            entities: owners.filter_map(|(_, it)| Some(EntityId::new(it.kind?, it.key))).collect(),
        }
    }
}

impl Context {
    pub(super) async fn read(
        client: &Client,
        name: Name<'_>,
        change: &Transaction,
    ) -> Result<Self, FeedError> {
        let (mut members, mut read_bytes) = (vec![Member::of(name, change)], 0);
        if let Some(group) = change.group() {
            let (after, end) = (Mark::before(*group.start()), group.end().mark());
            let middle = end.min(Mark::before(TransactionId(after.count() + SEARCHED_MEMBERS)));
            let (partition, step) = (change.partition(), SEARCHED_MEMBERS as usize);
            let mut walk = Walk::new(
                client,
                partition,
                Query::new(),
                (after, middle),
                Order::OldestFirst,
                step,
            );
            while let Some(member) = walk.next().await? {
                read_bytes += member.fed_bytes();
                members.extend((member.id() != change.id()).then(|| Member::of(name, &member)));
            }
        }
        Ok(Self { read_bytes, ..Self::of(name, members) })
    }

    /// Takes the transaction of the change, and then the rest of its group in the log's order.
    fn of(name: Name<'_>, mut members: Vec<Member>) -> Self {
        // A decision has one transaction for each kind. Any other group is a batch of unrelated transactions.
        let kinds = Vec::from_iter(members.iter().filter_map(|it| Some(&it.entities.last()?.kind)));
        if BTreeSet::from_iter(&kinds).len() < kinds.len() {
            members.truncate(1);
        }
        members.sort_by_key(|it| it.id);
        let mut others = Vec::from_iter(members.into_iter().flat_map(|it| it.entities));
        others.retain(|other| other.kind != name.kind || other.key != name.key);
        Self { others, read_bytes: 0 }
    }
}

#[cfg(feature = "workers")]
impl super::Inspector {
    /// Returns those of the `ids` that are a transaction of the entity, or follow one in its atomic group. The flag is set
    /// if it has given up before the oldest ids.
    pub(crate) async fn attached(
        &self,
        entity: &EntityId,
        partition: waltz_protocol::id::PartitionId,
        mut ids: BTreeSet<TransactionId>,
    ) -> Result<(BTreeSet<TransactionId>, bool), FeedError> {
        const MOST_SEARCHES: usize = 200;
        const STEP: usize = 16;
        let query = Query::new().lock(entity.name().exact_lock());
        let mut attached = BTreeSet::new();
        // Each search settles the newest remaining id, and all ids back to the oldest transaction that it finds.
        for _ in 0..MOST_SEARCHES {
            let Some(newest) = ids.last() else { break };
            let range = (Mark::NONE, newest.mark());
            let mut walk =
                Walk::new(&self.client, partition, query.clone(), range, Order::NewestFirst, STEP);
            for _ in 0..STEP {
                let Some(own) = walk.next().await? else { return Ok((attached, false)) };
                let last = own.group().map_or(own.id(), |group| *group.end());
                attached.extend(ids.split_off(&own.id()).into_iter().filter(|id| *id <= last));
            }
        }
        Ok((attached, !ids.is_empty()))
    }
}
