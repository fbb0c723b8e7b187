//! Keeps a database from starting while its log has erasures or repairs that it has neither declared nor ignored.
//!
//! A partition is searched once, before its first feed. What arrives later is passed like any undeclared event, and the
//! marks table records that.

use std::collections::BTreeSet;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use waltz_core_client::{ERASURE, Events, REPAIR};
use waltz_protocol::cluster::{ENTITY_HOLD, ERASURE_CONSUMER};
use waltz_protocol::id::PartitionId;

use crate::connection::client::Client;
use crate::connection::dynamic::Done;

/// A feed must not depend on another partition, so it waits only this long for the answer about a consumer.
const CONSUMER_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
struct Checked(Mutex<BTreeSet<PartitionId>>);

pub(crate) async fn check(client: Client, events: &Events, partition: PartitionId) -> Done {
    let checked = client.shared.extensions.get::<Checked>();
    let partitions = || checked.0.lock().unwrap_or_else(PoisonError::into_inner);
    if partitions().contains(&partition) {
        return Ok(());
    }
    let sources = [(ERASURE, PartitionId(0), ERASURE_CONSUMER), (REPAIR, partition, ENTITY_HOLD)];
    for (event, home, consumer) in sources.into_iter().filter(|it| events.is_silent_on(it.0)) {
        // A search makes the server index the partition, which a log without a vault or entities is spared.
        let held = client.within(CONSUMER_TIMEOUT, client.held_mark(home, consumer)).await;
        if !matches!(held, Ok(Some(Ok(Some(_))))) {
            continue;
        }
        match client.retained_events(partition, event, (event == ERASURE).then_some(1)).await {
            Ok(found) => found
                .transactions
                .iter()
                .try_for_each(|one| events.check_found(event, one.label("kind")))?,
            Err(error) => {
                tracing::warn!(%partition, event, %error, "the log can't be searched for an event that the database has not declared");
            }
        }
    }
    partitions().insert(partition);
    Ok(())
}
