//! One turn of the archiver for one partition: uploads the transactions that are not archived yet, then advances the
//! retention hold.

use std::fmt::Display;
use std::time::Duration;

use waltz_client::errors::FeedError;
use waltz_client::operator::Lineage;
use waltz_client::{Feed, FeedOptions, Start};
use waltz_core::id::{IdRange, Mark, PartitionId, TransactionId};
use waltz_core::io::{Level, Report};
use waltz_core::log::archiving::{ARCHIVE_HOLD, Listing};
use waltz_core::record::Run;
use waltz_core::time::Time;
use waltz_runtime::{Runtime, Timer};

use super::batch::Round;
use super::{Archiver, Failure, Followed, Reporter};
use crate::format::object::{ArchiveObject, LogName, ObjectWriter};
use crate::planted::ArchiveBug;
use crate::read::resolver::Resolver;
use crate::store::objects::ObjectSource;
use crate::write::tail::Tail;
use crate::write::writer::{check_own, store, wait_until_listed};

/// A turn ends after so many objects, so that a partition that is far behind holds up no other.
const MAX_OBJECTS: usize = 4;
/// A feed that gives nothing for so long has no server.
const TIMEOUT: Duration = Duration::from_secs(20);
/// A partition is busy if it fills an object within this time.
const BUSY_WITHIN: Duration = Duration::from_secs(16);

pub(super) fn of_store(error: impl Display) -> Failure {
    Failure::Store(error.to_string())
}

fn of_cluster(error: impl Display) -> Failure {
    Failure::Cluster(error.to_string())
}

/// Reads all that the records of a log have.
fn whole(log: LogName) -> FeedOptions {
    FeedOptions::new().log(log.creation)
}

impl<R: Runtime, S: ObjectSource> Archiver<R, S> {
    pub(super) async fn pass(
        &self,
        followed: &mut Followed,
        round: &Round<'_>,
        report: &impl Reporter,
    ) -> Result<(), Failure> {
        let unlisted_start = round.unlisted_start(followed);
        followed.looks = followed.looks.saturating_sub(1);
        let log = self.log_of(followed).await?;
        if followed.status.open && followed.archived.is_none() {
            // So its lag shows, whatever the store does.
            self.advance(followed, log, followed.status.start).await?;
        }
        if let Some(after) =
            unlisted_start.filter(|after| round.section_after(log, *after).is_none())
        {
            let tail = self.fill(followed, log, after).await?;
            followed.tail = round.collect(followed, log, tail);
            if followed.section.is_some() {
                return Ok(());
            }
        }
        self.store.confirm().await.map_err(of_store)?;
        let listing = self.listing(log, followed.settled).await?;
        followed.listed_at = Some(round.now);
        if followed.status.open {
            self.catch_up(followed, log, &listing, round, report).await?;
        }
        self.compact_objects(followed, log, &listing).await
    }

    /// Which log the session has. Its server says that to every reader.
    async fn log_of(&self, followed: &mut Followed) -> Result<LogName, Failure> {
        let partition = followed.status.partition;
        if followed.log.is_none() {
            let options = FeedOptions::new().until_now();
            let mut feed = self.open(partition, Start::Newest, options).await?;
            self.next_runs(&mut feed).await?;
            followed.log = feed.log();
        }
        let creation = followed.log.ok_or_else(|| of_cluster("its server names no log"))?;
        Ok(LogName { partition: partition.within_log(), creation })
    }

    async fn listing(&self, log: LogName, from: TransactionId) -> Result<Listing, Failure> {
        let objects = self.store.list(log, from).await.map_err(of_store)?;
        Ok(Listing::new(objects.into_iter().map(Into::into), self.config.planted))
    }

    /// Lists all objects of a partition, including those in batches and those from before its log forked.
    async fn objects_of(
        &self,
        partition: PartitionId,
        log: LogName,
        round: &Round<'_>,
    ) -> Result<Resolver, Failure> {
        let lineages = self.client.lineages(Some(partition)).await.map_err(of_cluster)?;
        let known = lineages.partitions.into_iter().next();
        let lineage = known.map_or_else(|| Lineage::unforked(log.creation), |(_, lineage)| lineage);
        let mut objects = Resolver::default();
        let from = TransactionId::FIRST;
        for (creation, shared) in lineage.names() {
            let log = LogName { creation, ..log };
            let listed = match round.batching {
                Some(batching) => batching.archive.list(log, from).await.map_err(of_store)?,
                None => self.store.list(log, from).await.map_err(of_store)?,
            };
            objects.add(log, shared, listed);
        }
        Ok(objects)
    }

    /// Takes over the objects that come next, and writes those that nobody has.
    async fn catch_up(
        &self,
        followed: &mut Followed,
        log: LogName,
        listing: &Listing,
        round: &Round<'_>,
        report: &impl Reporter,
    ) -> Result<(), Failure> {
        let start = followed.status.start;
        let committed = followed.status.committed;
        followed.tail.take_if(|_| followed.archived.unwrap_or(start) >= committed);
        for written in 0..MAX_OBJECTS {
            let archived = followed.archived.unwrap_or(start);
            // The rest of a busy partition begins its next object.
            let may_wait = followed.tail.is_some() && !followed.lacks(self.config.sizes.bytes);
            if archived >= committed || written > 0 && may_wait {
                return Ok(());
            }
            if archived < start && listing.after(archived).is_none() {
                let partition = followed.status.partition;
                for IdRange { first, last } in
                    self.objects_of(partition, log, round).await?.missing(archived, start)
                {
                    let text = format!(
                        "transactions {first} to {last} were trimmed by command before they were in \
                         the archive, which has a hole there"
                    );
                    let partition = Some(partition);
                    self.tell(
                        report,
                        Report { level: Level::Warning, partition, peer: None, text },
                    )
                    .await;
                }
                self.advance(followed, log, start).await?;
                continue;
            }
            if self.config.planted.has(ArchiveBug::TrimUnarchived) {
                self.advance(followed, log, committed).await?;
            }
            if let Some((batches, object)) = round.section_after(log, archived) {
                // It is only checked. Its writer may still withdraw it, so its transactions are written again.
                self.take_over(batches, followed, log, object).await?;
            }
            let found = match listing.after(archived) {
                Some(object) => self.take_over(&self.store, followed, log, object.into()).await?,
                None => None,
            };
            let object = match found {
                Some(object) => Some(object),
                None => self.write(followed, log, archived, round).await?,
            };
            let Some(object) = object else { return Ok(()) };
            self.store.confirm().await.map_err(of_store)?;
            self.advance(followed, log, object.last.mark()).await?;
            followed.looks = followed.looks.max(1);
        }
        // More is left, and does not wait.
        followed.due = Time::ZERO;
        Ok(())
    }

    /// An object that the consumer has not passed, if it is valid. Its writer may have died before it read it back.
    async fn take_over<T: ObjectSource>(
        &self,
        store: &T,
        followed: &Followed,
        log: LogName,
        object: ArchiveObject,
    ) -> Result<Option<ArchiveObject>, Failure> {
        let verified = match store.read(log, object).await {
            Err(error) if T::is_object_error(&error) => return Ok(None),
            read => read.map_err(of_store)?,
        };
        let id = object.last.min(followed.status.committed.id().unwrap_or(object.last));
        if !followed.status.start.includes(id) {
            let partition = followed.status.partition;
            let after = Mark::before(id).into();
            let mut feed = self.open(partition, after, whole(log).until_now()).await?;
            let runs = self.next_runs(&mut feed).await?;
            let own = runs.iter().flat_map(Run::records).next();
            let own = own.ok_or_else(|| of_cluster(format_args!("its log ends before {id}")))?;
            check_own(log, &verified, id, Some(own.req_id())).map_err(of_store)?;
        }
        Ok(Some(ArchiveObject { last: id, ..object }))
    }

    /// Writes the next object after a mark. Returns `None` if it is left for the batch.
    async fn write(
        &self,
        followed: &mut Followed,
        log: LogName,
        mut after: Mark,
        round: &Round<'_>,
    ) -> Result<Option<ArchiveObject>, Failure> {
        if self.config.planted.has(ArchiveBug::ResumeAtLogEnd) && followed.failing.is_some() {
            after = after.max(Mark::before(TransactionId(followed.status.committed.count() - 1)));
        }
        let tail = self.fill(followed, log, after).await?;
        let Some(mut tail) = round.collect(followed, log, tail) else { return Ok(None) };
        let writer = tail.cut();
        let now = self.runtime.timer().now();
        let filled = writer.unpacked_bytes() as f64 / self.config.sizes.bytes as f64;
        let took = followed.cut_at.replace(now).map(|former| now.since(former));
        let is_busy = took.is_some_and(|took| took <= BUSY_WITHIN.mul_f64(filled));
        followed.tail = is_busy.then_some(tail);
        let object = self.store_object(followed, log, writer).await?;
        followed.record_bytes = followed.bytes[&object] / object.count();
        let from = followed.settled.min(object.first);
        let pause = self.config.pause();
        let listed =
            wait_until_listed(&self.store, (log, object), from, (self.client.clock(), pause));
        listed.await.map_err(of_store)?;
        Ok(Some(object))
    }

    /// Reads the records of the next object: up to what is committed, or until it is full.
    async fn fill(
        &self,
        followed: &mut Followed,
        log: LogName,
        after: Mark,
    ) -> Result<Tail, Failure> {
        let mut tail = match followed.tail.take().filter(|tail| tail.begins(log, after)) {
            Some(tail) => tail,
            None => {
                let feed = self.open(followed.status.partition, after.into(), whole(log)).await?;
                Tail::new(log, after, feed, self.config.sizes.bytes, self.packer.clone())
            }
        };
        while !tail.is_full() && followed.status.committed.includes(tail.next()) {
            self.in_time(tail.grow(None)).await?;
        }
        Ok(tail)
    }

    /// Writes an object and reads it back.
    pub(super) async fn store_object(
        &self,
        followed: &mut Followed,
        log: LogName,
        writer: ObjectWriter,
    ) -> Result<ArchiveObject, Failure> {
        let unpacked = writer.unpacked_bytes();
        let (object, bytes) = writer.end().ok_or_else(|| of_cluster("its server sent no data"))?;
        store(&self.store, (log, object), &bytes).await.map_err(of_store)?;
        self.statistics.written(bytes.len());
        followed.bytes.insert(object, unpacked);
        Ok(object)
    }

    pub(super) async fn advance(
        &self,
        followed: &mut Followed,
        log: LogName,
        to: Mark,
    ) -> Result<(), Failure> {
        let partition = followed.status.partition;
        let advanced = self.client.advance_consumer_of(partition, log.creation, ARCHIVE_HOLD, to);
        advanced.await.map_err(of_cluster)?;
        followed.archived = followed.archived.max(Some(to));
        Ok(())
    }

    async fn open(
        &self,
        partition: PartitionId,
        after: Start,
        options: FeedOptions,
    ) -> Result<Feed, Failure> {
        self.client.feed_of_any_log(partition, after, options).await.map_err(of_cluster)
    }

    /// The next records of a feed; none at its end.
    async fn next_runs(&self, feed: &mut Feed) -> Result<Vec<Run>, Failure> {
        self.in_time(async { feed.next_runs().await.unwrap_or(Ok(Vec::new())) }).await
    }

    async fn in_time<T>(
        &self,
        read: impl Future<Output = Result<T, FeedError>>,
    ) -> Result<T, Failure> {
        let read = self.client.clock().timeout(TIMEOUT, read).await;
        read.ok_or_else(|| of_cluster("its server does not answer"))?.map_err(of_cluster)
    }
}
