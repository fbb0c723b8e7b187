//! One turn of a partition: the archive gets what it lacks, and the consumer advances.

use std::fmt::Display;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use waltz_client::{Feed, FeedOptions, Start, Transaction};
use waltz_core::archiving::{ARCHIVE_CONSUMER, Listing};
use waltz_core::id::{LogId, Mark, PartitionId, TransactionId};
use waltz_core::io::{Level, Report};
use waltz_core::planted::PlantedBug;
use waltz_core::time::Time;
use waltz_runtime::Runtime;

use super::{Archiver, Failure, Followed, Reporter};
use crate::piece::{LogName, Piece, PieceFormat, PieceWriter, SoundPiece};
use crate::piece_store::PieceStore;

/// A turn ends after so many pieces, so that a partition that is far behind holds up no other.
const PIECES: usize = 4;
/// A feed that gives nothing for so long has no server.
const PATIENCE: Duration = Duration::from_secs(20);
/// How often a store is asked whether it lists a new piece.
const LISTINGS: usize = 8;

pub(super) fn of_store(error: impl Display) -> Failure {
    Failure::Store(error.to_string())
}

fn of_cluster(error: impl Display) -> Failure {
    Failure::Cluster(error.to_string())
}

/// The failure that the archive has a record which is not the log's.
pub(super) fn foreign(log: LogName, id: TransactionId) -> Failure {
    Failure::Store(format!(
        "it has another transaction {id} of {log} than this cluster, so a copy of this cluster \
         writes there, too: stop that one, or give this one another archive"
    ))
}

impl<R: Runtime, S: PieceStore> Archiver<R, S> {
    pub(super) async fn pass(
        &self,
        followed: &mut Followed,
        report: &impl Reporter,
    ) -> Result<(), Failure> {
        let log = self.log_of(followed).await?;
        if followed.status.open && followed.archived.is_none() {
            // So its lag shows, whatever the store does.
            self.advance(followed, log, followed.status.start).await?;
        }
        self.store.confirm().await.map_err(of_store)?;
        let listing = self.listing(log, followed.settled).await?;
        if followed.status.open {
            self.catch_up(followed, log, &listing, report).await?;
        }
        self.tidy(followed, log, &listing).await
    }

    /// Which log the session has. Its server says that to every reader.
    async fn log_of(&self, followed: &mut Followed) -> Result<LogName, Failure> {
        let partition = followed.status.partition;
        if followed.log.is_none() {
            let options = FeedOptions::new().headers_only().until_now();
            let mut feed = self.open(partition, Start::Newest, options).await?;
            self.next_batch(&mut feed).await?;
            followed.log = feed.log();
        }
        let creation = followed.log.ok_or_else(|| of_cluster("its server names no log"))?;
        Ok(LogName { partition: partition.within_log(), creation })
    }

    async fn listing(&self, log: LogName, from: TransactionId) -> Result<Listing, Failure> {
        let pieces = self.store.list(log, from).await.map_err(of_store)?;
        Ok(Listing::new(pieces.into_iter().map(Into::into), self.config.planted))
    }

    /// Takes over the pieces that come next, and writes those that nobody has.
    async fn catch_up(
        &self,
        followed: &mut Followed,
        log: LogName,
        listing: &Listing,
        report: &impl Reporter,
    ) -> Result<(), Failure> {
        let (start, committed) = (followed.status.start, followed.status.committed);
        for _ in 0..PIECES {
            let archived = followed.archived.unwrap_or(start);
            if archived >= committed {
                return Ok(());
            }
            if archived < start && listing.after(archived).is_none() {
                let text = format!(
                    "transactions {} to {start} were trimmed by command before they were in the \
                     archive, which has a hole there",
                    archived.next()
                );
                let partition = Some(followed.status.partition);
                self.tell(report, Report { level: Level::Warning, partition, peer: None, text })
                    .await;
                self.advance(followed, log, start).await?;
                continue;
            }
            if self.config.planted.has(PlantedBug::TrimUnarchived) {
                self.advance(followed, log, committed).await?;
            }
            let found = match listing.after(archived) {
                Some(piece) => self.take_over(followed, log, piece.into()).await?,
                None => None,
            };
            let piece = match found {
                Some(piece) => piece,
                None => self.write(followed, log, archived).await?,
            };
            self.store.confirm().await.map_err(of_store)?;
            self.advance(followed, log, piece.last.mark()).await?;
            followed.looks = followed.looks.max(1);
        }
        // More is left, and does not wait.
        followed.due = Time::ZERO;
        Ok(())
    }

    /// A piece that the consumer has not passed, if it is sound. Its writer may have died before it read it back.
    async fn take_over(
        &self,
        followed: &Followed,
        log: LogName,
        piece: Piece,
    ) -> Result<Option<Piece>, Failure> {
        let sound = match self.store.read(log, piece).await {
            Err(error) if S::is_of_piece(&error) => return Ok(None),
            read => read.map_err(of_store)?,
        };
        let id = piece.last.min(followed.status.committed.id().unwrap_or(piece.last));
        if !followed.status.start.includes(id) {
            let mut feed = self.feed(followed, log, Mark::before(id)).await?;
            let own = self.next_batch(&mut feed).await?.into_iter().next();
            let own = own.ok_or_else(|| of_cluster(format_args!("its log ends before {id}")))?;
            if Some(own.req_id()) != sound.attempt(id) {
                return Err(foreign(log, id));
            }
        }
        Ok(Some(Piece { last: id, ..piece }))
    }

    /// Writes the next piece after a mark.
    async fn write(
        &self,
        followed: &mut Followed,
        log: LogName,
        mut after: Mark,
    ) -> Result<Piece, Failure> {
        if self.config.planted.has(PlantedBug::ResumeAtLogEnd) && followed.failing.is_some() {
            after = after.max(Mark::before(TransactionId(followed.status.committed.count() - 1)));
        }
        let mut feed = self.feed(followed, log, after).await?;
        let mut writer = PieceWriter::new(PieceFormat::Compressed, log, after.next());
        'full: loop {
            let batch = self.next_batch(&mut feed).await?;
            if batch.is_empty() {
                break;
            }
            for transaction in batch {
                assert_eq!(transaction.id(), writer.next(), "a feed leaves nothing out");
                writer.push(&transaction.record().await.map_err(of_cluster)?);
                if writer.plain_bytes() >= self.config.sizes.bytes {
                    break 'full;
                }
            }
        }
        drop(feed);
        let (piece, bytes) = writer.end().ok_or_else(|| of_cluster("its server gave nothing"))?;
        let sound = self.store_piece(followed, log, piece, bytes).await?;
        followed.record_bytes = sound.plain_bytes() / piece.count();
        // Readers find pieces by listing them.
        for _ in 0..LISTINGS {
            let listed = self.listing(log, followed.settled.min(piece.first)).await?;
            if listed.after(Mark::before(piece.first)).is_some_and(|one| one.last >= piece.last) {
                return Ok(piece);
            }
            self.sleep(self.config.pause()).await;
        }
        Err(of_store(format_args!("the store has taken {log}/{piece}, and does not list it")))
    }

    /// Writes a piece and reads it back.
    pub(super) async fn store_piece(
        &self,
        followed: &mut Followed,
        log: LogName,
        piece: Piece,
        bytes: Bytes,
    ) -> Result<SoundPiece, Failure> {
        let sound = self.store.write(log, piece, bytes).await.map_err(of_store)?;
        self.statistics.written(sound.bytes());
        followed.bytes.insert(piece, sound.plain_bytes());
        Ok(sound)
    }

    async fn advance(
        &self,
        followed: &mut Followed,
        log: LogName,
        to: Mark,
    ) -> Result<(), Failure> {
        let partition = followed.status.partition;
        let advanced =
            self.client.advance_consumer_of(partition, log.creation, ARCHIVE_CONSUMER, to);
        advanced.await.map_err(of_cluster)?;
        followed.archived = followed.archived.max(Some(to));
        Ok(())
    }

    /// Reads a log from a mark to its end.
    async fn feed(&self, followed: &Followed, log: LogName, after: Mark) -> Result<Feed, Failure> {
        let options = FeedOptions::new().until_now().log(log.creation).needs_labels();
        self.open(followed.status.partition, after.into(), options).await
    }

    /// A named log is read by the name that it has now.
    async fn open(
        &self,
        partition: PartitionId,
        after: Start,
        options: FeedOptions,
    ) -> Result<Feed, Failure> {
        if partition.log() == LogId::DEFAULT {
            return Ok(self.client.feed_with(partition, after, options));
        }
        let mut logs = self.client.logs().await.map_err(of_cluster)?.into_iter();
        let (_, log) = logs
            .find(|(id, _)| *id == partition.log())
            .ok_or_else(|| of_cluster("its log is deleted"))?;
        Ok(self.client.log(log.name).feed_with(partition.within_log(), after, options))
    }

    /// The next transactions of a feed; none at its end.
    async fn next_batch(&self, feed: &mut Feed) -> Result<Vec<Transaction>, Failure> {
        match select(pin!(feed.next_batch()), pin!(self.sleep(PATIENCE))).await {
            Either::Left((batch, _)) => batch.unwrap_or(Ok(Vec::new())).map_err(of_cluster),
            Either::Right(_) => Err(of_cluster("its server does not answer")),
        }
    }
}
