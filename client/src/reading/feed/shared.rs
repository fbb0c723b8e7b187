//! Feeds of several partitions that are read independently, and share one connection per server.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use tokio::sync::oneshot;
use waltz_core_client::Partitions;
use waltz_protocol::id::{CreationId, Mark, PartitionId};

use super::source::lock;
use super::{Feed, FeedOptions, Sources};
use crate::connection::channel::call::{Begun, Call, Question};
use crate::connection::channel::queue::call_queue;

/// One of the feeds of [`Client::shared_feeds`](crate::Client::shared_feeds). Dropping it unmounts its partition.
#[derive(Debug)]
pub struct SharedFeed {
    /// The partition's transactions.
    pub feed: Feed,
    mounted: Arc<Mutex<BTreeSet<PartitionId>>>,
}

impl SharedFeed {
    pub(crate) fn begin(
        starts: &BTreeMap<PartitionId, (Mark, CreationId)>,
        options: &FeedOptions,
    ) -> (Vec<Self>, Begun) {
        let (calls, receiver) = call_queue();
        let mounted = Arc::new(Mutex::new(starts.keys().copied().collect()));
        let open = |(&partition, &(mark, log)): (&PartitionId, &(Mark, CreationId))| {
            let (feed, source) =
                Feed::new(partition, mark.into(), options.clone().log(log), calls.clone());
            (Self { feed, mounted: Arc::clone(&mounted) }, (partition, source))
        };
        let (feeds, sources) = starts.iter().map(open).unzip();
        let sources = Sources::new(sources, None);
        let partitions = starts.keys().copied().collect();
        (feeds, Begun::new(sources, partitions, options, receiver, calls.downgrade()))
    }
}

impl Drop for SharedFeed {
    fn drop(&mut self) {
        let mut mounted = lock(&self.mounted);
        mounted.remove(&self.feed.partition);
        let question = Question::Choose(Partitions::Only(mounted.clone()));
        // A driver that is gone has nothing mounted.
        let _ = self.feed.calls.send(Call::Ask { question, done: oneshot::channel().0 });
    }
}
