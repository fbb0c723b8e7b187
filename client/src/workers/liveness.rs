//! Tells which members of a roster are dead. Only a live member evicts others, so the last processes stay in the roster.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::StreamExt;
use waltz_protocol::id::TransactionId;
use waltz_workers::queue::format::MemberId;
use waltz_workers::queue::roster::Roster;

use super::WorkerError;
use super::status::unless_trimmed;
use super::store::Store;

/// Returns the members whose clients have no connection to the partition's server, or none if that server can't tell.
pub(super) async fn dead_members(
    store: &Store<'_>,
    roster: &Roster,
) -> Result<BTreeSet<MemberId>, WorkerError> {
    let newest =
        roster.members.values().map(|it| TransactionId(it.heard.count().saturating_sub(1)));
    let mut records = store.fetch_all(newest.collect());
    let mut clients = BTreeMap::new();
    for member in roster.members.keys() {
        if let Some(record) = records.next().await.map_or(Ok(None), unless_trimmed)? {
            clients.insert(*member, record.req_id().client);
        }
    }
    if clients.is_empty() {
        return Ok(BTreeSet::new());
    }
    let among = clients.values().copied().collect();
    let Ok(Some(connected)) = store.client.mounted_clients(store.partition, among).await else {
        return Ok(BTreeSet::new());
    };
    // A member whose newest record was trimmed has no known client. It counts as dead if all others are.
    let is_dead = |member: &MemberId| {
        clients.get(member).map_or(connected.is_empty(), |client| !connected.contains(client))
    };
    Ok(roster.members.keys().copied().filter(is_dead).collect())
}
