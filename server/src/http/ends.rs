//! Shares the quorum reads of a partition's end among concurrent requests.
//!
//! One commit can wake thousands of long polls, and a server bounds the reads that wait for its quorum. A request may
//! only use a read that began after it arrived, or it could miss an acknowledged append.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};

use tokio::time::Instant;
use waltz_client::errors::FetchError;
use waltz_client::{Client, Mark, PartitionId};

/// When the last read began, and its result. Requests queue for this lock while a read is in flight.
type LastRead = tokio::sync::Mutex<Option<(Instant, Result<Mark, FetchError>)>>;

/// The last read of each partition of one log.
#[derive(Debug, Default)]
pub(super) struct SharedEnds(Mutex<BTreeMap<PartitionId, Arc<LastRead>>>);

impl SharedEnds {
    /// Like [`Client::end_of`].
    pub(super) async fn read(
        &self,
        client: &Client,
        partition: PartitionId,
    ) -> Result<Mark, FetchError> {
        let arrived = Instant::now();
        if partition.0 >= client.partitions() {
            // Requests for unknown partitions must not grow the map.
            return client.end_of(partition).await;
        }
        let slot = self
            .0
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .entry(partition)
            .or_default()
            .clone();
        let mut last = slot.lock().await;
        match &*last {
            Some((began, end)) if *began > arrived => end.clone(),
            _ => {
                let began = Instant::now();
                last.insert((began, client.end_of(partition).await)).1.clone()
            }
        }
    }
}
