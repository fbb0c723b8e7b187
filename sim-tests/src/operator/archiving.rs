//! Archives records before they are trimmed, if there is an archive.

use std::time::Duration;

use madsim::time::timeout;
use waltz_archive::{ArchiveObject, LogName, ObjectSource, ObjectWriter};
use waltz_client::{FeedOptions, Mark, PartitionId};
use waltz_core::id::TransactionId;

use super::Operator;
use crate::archive::Archive;

/// Records per archive object: few, so that readers cross object boundaries.
const OBJECT_RECORDS: u64 = 8;

/// After so long the operator gives up: nothing is trimmed then.
const TIMEOUT: Duration = Duration::from_secs(10);

impl Operator {
    /// Has everything up to a mark in the archive, verified there. Whether it is.
    pub(super) async fn archive(
        &self,
        archive: &Archive,
        partition: PartitionId,
        to: Mark,
    ) -> bool {
        let archived = timeout(TIMEOUT, self.upload(archive, partition, to)).await;
        let reason = match archived {
            Ok(Ok(())) => return true,
            Ok(Err(reason)) => reason,
            Err(_) => "it takes too long".to_owned(),
        };
        self.note(partition, format_args!("an archive up to {to}, and has none: {reason}"));
        false
    }

    async fn upload(
        &self,
        archive: &Archive,
        partition: PartitionId,
        to: Mark,
    ) -> Result<(), String> {
        let client = self.lock().client.clone().ok_or("there is no client yet")?;
        let creation = self.history.creation(partition).ok_or("there is no log yet")?;
        let log = LogName { partition, creation };
        let objects = archive.list(log, TransactionId::FIRST).await;
        let next = end(objects.map_err(|error| error.to_string())?);
        let options = FeedOptions::new().until_now();
        let mut feed = client.feed_with(partition, Mark::before(next), options);
        let mut writer = ObjectWriter::new(log, next);
        let mut first = next;
        while to.includes(writer.next()) {
            let next = feed.next().await.ok_or("the log ends")?;
            let next = next.map_err(|error| error.to_string())?;
            writer.push(&next.view());
            let following = writer.next();
            if following.0 - first.0 == OBJECT_RECORDS || !to.includes(following) {
                let next = ObjectWriter::new(log, following);
                let full = std::mem::replace(&mut writer, next);
                archive.finish(log, full).await?;
                first = following;
            }
        }
        Ok(())
    }
}

/// The first record after the contiguous archive objects at the start of the log.
fn end(mut objects: Vec<ArchiveObject>) -> TransactionId {
    objects.sort_unstable();
    objects.iter().fold(TransactionId::FIRST, |next, object| match object.first <= next {
        true => next.max(TransactionId(object.last.0 + 1)),
        false => next,
    })
}
