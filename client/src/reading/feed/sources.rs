//! `Sources`, the callbacks of a feed's own driver. They route each transaction to its partition's `Source`, and search
//! the backlog of a feed that has a query.

use std::collections::BTreeMap;
use std::future::ready;
use std::sync::{Arc, Mutex};

use tokio::sync::mpsc;
use waltz_core_client::{Answer, Failure, FeedStart, LogFork, Partitions, Start, Unanswered};
use waltz_protocol::id::{CreationId, Mark, PartitionId};
use waltz_protocol::search::Search;

use super::source::{Batch, Source, lock};
use super::{Feed, FeedOptions};
use crate::connection::channel::call::{FeedSink, Question, ask};
use crate::connection::channel::queue::WeakCallSender;
use crate::connection::dynamic::{AnyCallbacks, Boxed, Done, Fed};
use crate::reading::search::page;
use crate::values::callbacks::check_within;
use crate::values::error::{CallbackError, FeedError};
use crate::values::transaction::Transaction;

/// The callbacks of a feed's own machine.
pub(crate) struct Sources(Mutex<Open>);

struct Open {
    sources: BTreeMap<PartitionId, Arc<Source>>,
    /// Creates feeds for further partitions. `None` if the set of partitions is fixed, or the feed has ended.
    newcomers: Option<Newcomers>,
}

/// Adds newly discovered partitions to a `FeedAll`.
pub(super) struct Newcomers {
    pub(super) options: FeedOptions,
    /// The call queue of the feed's driver.
    pub(super) calls: WeakCallSender,
    /// Sends new feeds to the `FeedAll`. The number of partitions bounds the queue.
    pub(super) joined: mpsc::UnboundedSender<Result<Feed, FeedError>>,
}

impl Newcomers {
    /// Begins a partition at its first transaction. `None`: the feed was dropped.
    fn join(&self, partition: PartitionId) -> Option<Arc<Source>> {
        let start = Start::After(Mark::NONE);
        let (feed, source) =
            Feed::new(partition, start, self.options.clone(), self.calls.upgrade()?);
        self.joined.send(Ok(feed)).ok()?;
        Some(source)
    }
}

impl Sources {
    pub(super) fn new(
        sources: BTreeMap<PartitionId, Arc<Source>>,
        newcomers: Option<Newcomers>,
    ) -> Arc<Self> {
        Arc::new(Self(Mutex::new(Open { sources, newcomers })))
    }

    /// Where a partition's transactions go. `None`: nobody wants them any more.
    fn of(&self, partition: PartitionId) -> Option<Arc<Source>> {
        let Open { sources, newcomers } = &mut *lock(&self.0);
        if let Some(source) = sources.get(&partition) {
            return Some(source.clone());
        }
        let source = newcomers.as_ref()?.join(partition)?;
        sources.insert(partition, source.clone());
        Some(source)
    }

    /// Sends a partition's matches to the reader. If the search fails, the mount that follows streams the rest.
    async fn search(
        &self,
        calls: &WeakCallSender,
        partition: PartitionId,
        search: &Search,
    ) -> Option<()> {
        let source = self.of(partition)?;
        loop {
            let FeedStart { start: Start::After(after), log } = source.start() else { return None };
            let search = Search { after, ..search.clone() };
            let found = page(&calls.upgrade()?, partition, &search, log, true).await.ok()?;
            source.follow(found.log);
            if !found.transactions.is_empty() {
                source.take(Batch::Found(found.transactions)).await;
            }
            if !source.pass(found.mark) || found.mark == found.newest {
                return Some(());
            }
        }
    }

    /// Checks that the requested partitions exist, and with `until_now` ends the feed at the current end of the log.
    /// The partitions in `backlog` are mounted only after they were searched.
    async fn watch(
        self: Arc<Self>,
        calls: WeakCallSender,
        backlog: Option<(Search, Partitions)>,
        until_now: bool,
    ) {
        let asked: Vec<_> = lock(&self.0).sources.keys().copied().collect();
        let question = async |question| match calls.upgrade() {
            Some(calls) => ask(&calls, question).await,
            None => Err(Unanswered::Closed),
        };
        match question(Question::Describe { formed: true }).await {
            Ok(Answer::Cluster(view)) => {
                let is_known = |asked| view.partitions.iter().any(|known| known.partition == asked);
                if let Some(unknown) = asked.into_iter().find(|asked| !is_known(*asked)) {
                    return self.end(Some(FeedError::UnknownPartition(unknown)));
                }
                if let Some((search, partitions)) = backlog {
                    let known = view.partitions.iter().map(|known| known.partition);
                    for partition in known.filter(|known| partitions.contains(*known)) {
                        self.search(&calls, partition, &search).await;
                    }
                    if let Err(why) = question(Question::Choose(partitions)).await {
                        return self.end(Some(why.into()));
                    }
                }
            }
            Ok(other) => unreachable!("expected a cluster view, got {other:?}"),
            Err(why) => return self.end(Some(why.into())),
        }
        if until_now {
            // For a feed, a flush completes when all committed transactions were sent to the reader.
            let flushed = question(Question::Flush).await;
            if let Err(Unanswered::Broken(partition, Failure::Forked(fork))) = &flushed {
                self.on_fork(*partition, fork);
            }
            self.end(flushed.err().map(FeedError::from));
        }
    }
}

impl FeedSink for Sources {
    fn end(&self, error: Option<FeedError>) {
        let Open { sources, newcomers } = &mut *lock(&self.0);
        for source in sources.values() {
            source.end(error.clone());
        }
        if let (Some(Newcomers { joined, .. }), Some(error)) = (newcomers.take(), error) {
            // A feed that was dropped wants no reason.
            let _ = joined.send(Err(error));
        }
    }

    fn task(
        self: Arc<Self>,
        calls: WeakCallSender,
        backlog: Option<(Search, Partitions)>,
        until_now: bool,
    ) -> Boxed<'static, ()> {
        Box::pin(self.watch(calls, backlog, until_now))
    }
}

impl AnyCallbacks for Sources {
    fn feed_start(&self, partition: PartitionId) -> Boxed<'_, Result<FeedStart, CallbackError>> {
        let start = self.of(partition).map(|source| source.start());
        Box::pin(ready(Ok(start.unwrap_or(FeedStart::from(Start::Newest)))))
    }

    fn follow(&self, partition: PartitionId, log: CreationId) -> Boxed<'_, Done> {
        if let Some(source) = self.of(partition) {
            source.follow(log);
        }
        Box::pin(ready(Ok(())))
    }

    fn follow_fork<'a>(&'a self, partition: PartitionId, fork: &'a LogFork) -> Boxed<'a, Done> {
        Box::pin(async move {
            check_within(self.feed_start(partition).await?.start, fork.shared)?;
            self.follow(partition, fork.log).await
        })
    }

    fn apply<'a>(&'a self, fed: Fed<'a>, _: &'a mut Vec<Transaction>) -> Boxed<'a, (usize, Done)> {
        Box::pin(async move {
            if let Some(source) = self.of(fed.partition) {
                source.take(Batch::Fed(fed.runs.to_vec(), fed.loader.cloned())).await;
            }
            (fed.runs.iter().map(|run| run.count as usize).sum(), Ok(()))
        })
    }

    fn on_fork(&self, partition: PartitionId, fork: &LogFork) {
        if let Some(source) = self.of(partition) {
            source.forked(*fork);
        }
    }

    fn on_feed_end(&self, partition: PartitionId, error: &FeedError) {
        if let Some(source) = self.of(partition) {
            source.end(Some(error.clone()));
        }
    }

    fn uncaught_exception(&self, _: &Transaction, error: &CallbackError) {
        unreachable!("a source never fails to apply, but got: {error}");
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::cluster::{ClusterView, PartitionView};
    use waltz_protocol::id::{Generation, ReplicaSet, SetVersion, TransactionId};

    use super::*;
    use crate::connection::channel::call::Call;
    use crate::connection::channel::queue::call_queue;

    const P: PartitionId = PartitionId(0);

    /// The flush that finds the log's end may fail before the callbacks learn of the fork.
    #[tokio::test]
    async fn a_feed_until_now_tells_the_fork_that_its_question_was_answered_with() {
        let mark = Mark::at(TransactionId(2));
        let fork = LogFork { former: CreationId(7), log: CreationId(8), shared: Mark::NONE };
        let (calls, mut asked) = call_queue();
        let weak = calls.downgrade();
        let options = FeedOptions::new().log(fork.former).until_now();
        let (mut feed, source) = Feed::new(P, Start::After(mark), options, calls);
        let sources = Sources::new(BTreeMap::from([(P, source)]), None);
        let driver = async {
            for _ in 0..2 {
                std::future::poll_fn(|cx| asked.poll(cx)).await;
                let Some(Call::Ask { question, done }) = asked.next() else {
                    panic!("it asks for the cluster, and for the log's end");
                };
                let answer = match question {
                    Question::Flush => Err(Unanswered::Broken(P, Failure::Forked(fork))),
                    _ => Ok(Answer::Cluster(cluster())),
                };
                assert!(done.send(answer).is_ok(), "it waits for the answer");
            }
        };
        tokio::join!(sources.watch(weak, None, true), driver);
        let ended = feed.next().await.expect("it says why it ends");
        assert!(matches!(ended, Err(FeedError::OtherLog { .. })), "{ended:?}");
        assert_eq!(feed.fork(), Some(fork));
    }

    fn cluster() -> ClusterView {
        let generation = Generation(1);
        let version = SetVersion(1);
        let replicas = ReplicaSet(Vec::new());
        let partition = PartitionView { partition: P, generation, owner: None, version, replicas };
        ClusterView { partitions: vec![partition], nodes: Vec::new() }
    }
}
