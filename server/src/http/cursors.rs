//! Remembers for a moment where pages have ended, with their feeds. The next page then opens no connection.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::{Instant, sleep_until};
use waltz_client::{Feed, Mark, PartitionId};

use super::callers::lock;

/// How long a cursor waits for the next page.
const KEPT_FOR: Duration = Duration::from_secs(1);
/// How many cursors a caller keeps. Each feed has a connection, and holds what it has read ahead.
const MOST: usize = 8;

/// The cursors of one caller, by their positions.
#[derive(Debug, Default)]
pub(super) struct Cursors(Mutex<BTreeMap<(PartitionId, Mark), Cursor>>);

/// The end of a page.
#[derive(Debug)]
pub(super) struct Cursor {
    /// `None` after the first page, and if the rest of the log was too short for a feed.
    pub(super) feed: Option<Feed>,
    expires: Instant,
}

impl Cursors {
    pub(super) fn take(&self, partition: PartitionId, mark: Mark) -> Option<Cursor> {
        lock(&self.0).remove(&(partition, mark))
    }

    /// The next transaction of `feed` has to be the one after `mark`.
    pub(super) fn keep(self: &Arc<Self>, partition: PartitionId, mark: Mark, feed: Option<Feed>) {
        let mut cursors = lock(&self.0);
        if cursors.len() >= MOST {
            return;
        }
        let expires = Instant::now() + KEPT_FOR;
        cursors.insert((partition, mark), Cursor { feed, expires });
        let this = self.clone();
        tokio::spawn(async move {
            sleep_until(expires).await;
            lock(&this.0).retain(|_, cursor| cursor.expires > expires);
        });
    }
}
