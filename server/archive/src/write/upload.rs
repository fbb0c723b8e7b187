//! Uploads the beginning of a log to an archive, and reads all of it back before it is trimmed.

use std::fmt;
use std::pin::pin;
use std::time::Duration;

use anyhow::{Context, bail, ensure};
use futures_util::future::{Either, select};
use serde::Serialize;
use waltz_client::errors::FeedError;
use waltz_client::tools::silence::silence;
use waltz_client::{Client, FeedOptions, Mark, TransactionId};

use super::tail::Tail;
use super::writer::{check_own, store, wait_until_listed};
use crate::read::resolver::Resolver;
use crate::{
    Archive, ArchiveError, LogName, ObjectSource, PIECE_BYTES, Packer, Progress, VerifiedObject,
};

/// The pause before a store is asked again whether it lists a new object.
const BETWEEN_LISTINGS: Duration = Duration::from_millis(500);

/// An upload of one partition to an archive, up to a given transaction.
#[derive(Debug)]
pub struct Upload<'a> {
    /// Reads the log.
    pub client: &'a Client,
    /// Where it goes.
    pub archive: &'a Archive,
    /// Whose log it is.
    pub log: LogName,
    /// What was trimmed of it.
    pub start: Mark,
    /// The last transaction that is to be there.
    pub to: TransactionId,
    /// Whether the archive may lack what lies between its end and the log's start.
    pub accept_gap: bool,
    /// How long the log's server may take to answer.
    pub timeout: Duration,
}

/// The result of an upload. Everything that it counts was read back and verified.
#[derive(Debug, Default, PartialEq, Eq, Serialize)]
pub struct Archived {
    /// Records that are there and were not before.
    pub records: u64,
    /// The bytes of their objects.
    pub bytes: u64,
    /// Records that were there and were read again.
    pub found: u64,
}

impl fmt::Display for Archived {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { records, bytes, found } = self;
        write!(
            f,
            "{records} transactions written ({bytes} bytes), {found} found there, all read back and \
             verified"
        )
    }
}

impl Upload<'_> {
    /// Has everything from the log's start on up to the last one in the archive, verified there.
    ///
    /// # Errors
    /// When something can't be read or written, or the archive would have a hole.
    pub async fn run(&self, progress: Progress<'_>) -> anyhow::Result<Archived> {
        if self.start.includes(self.to) {
            return Ok(Archived::default());
        }
        let objects = Resolver::of(self.log, self.archive.pieces(self.log).await?.into_keys());
        self.look_for_gap(&objects)?;
        let next = self.verified(&objects, progress).await?;
        let found = next.0 - self.start.count();
        let written =
            if next > self.to { Archived::default() } else { self.write(next, progress).await? };
        // If the archive has moved meanwhile, the new place may lack these objects.
        self.archive.successor().await?;
        Ok(Archived { found, ..written })
    }

    /// What was trimmed and is not in the archive stays unreadable; a hole has to be wanted.
    fn look_for_gap(&self, objects: &Resolver) -> anyhow::Result<()> {
        let Some(trimmed) = self.start.id() else { return Ok(()) };
        let partition = self.log.partition.0;
        let Some(last) = objects.end().id() else {
            tracing::warn!(
                "transactions up to {trimmed} of partition {partition} were trimmed before: the \
                 archive begins with {}",
                self.start.next()
            );
            return Ok(());
        };
        ensure!(
            last >= trimmed || self.accept_gap,
            "transactions {} to {trimmed} of partition {partition} were trimmed and are not in {}, \
             which ends with {last}: it would have a hole, where readers are told that the log starts \
             behind it; pass --accept-gap to continue, or name another archive",
            last.0 + 1,
            self.archive.url()
        );
        Ok(())
    }

    /// The first transaction after the log's start that no intact object holds.
    async fn verified(
        &self,
        objects: &Resolver,
        progress: Progress<'_>,
    ) -> anyhow::Result<TransactionId> {
        let mut next = self.start.next();
        while next <= self.to {
            let Some(object) = self.intact(objects, next).await? else { break };
            let last = object.piece().last.min(self.to);
            let own = self.while_served(self.client.fetch(self.log.partition, last)).await?;
            let own = own.with_context(|| format!("transaction {last} can't be read"))?;
            check_own(self.log, &object, last, Some(own.req_id()))
                .with_context(|| format!("{} can't be used", self.archive.url()))?;
            next = last.next();
            self.report(next, progress);
        }
        Ok(next)
    }

    /// An intact object that holds a transaction.
    async fn intact(
        &self,
        objects: &Resolver,
        id: TransactionId,
    ) -> Result<Option<VerifiedObject>, ArchiveError> {
        for object in objects.holding(id) {
            match self.archive.read(self.log, object).await {
                Err(error) if error.is_of_object() => {
                    tracing::warn!("{error}; its records are written again");
                }
                read => return read.map(Some),
            }
        }
        Ok(None)
    }

    /// Writes the transactions from an id on, whatever the archive has, and reads them back.
    ///
    /// # Errors
    /// When something can't be read or written, or is not what was written.
    pub async fn write(
        &self,
        next: TransactionId,
        progress: Progress<'_>,
    ) -> anyhow::Result<Archived> {
        let Self { client, archive, log, to, .. } = *self;
        let after = Mark::before(next);
        let options = FeedOptions::new().until_now().log(log.creation);
        let feed = client.feed_with(log.partition, after, options);
        let mut tail = Tail::new(log, after, feed, PIECE_BYTES as u64, Packer::default());
        let mut archived = Archived::default();
        loop {
            self.fill(&mut tail).await?;
            let object = tail.cut();
            ensure!(
                !object.is_inside_group(),
                "transactions {to} and {} belong to one atomic group; choose an id that ends a group",
                to.next()
            );
            let Some((name, bytes)) = object.end() else { return Ok(archived) };
            assert!(name.last <= to, "an upload ends where it was told to");
            let archive = &archive.without_batches();
            store(archive, (log, name), &bytes).await?;
            wait_until_listed(archive, (log, name), name.first, (client.clock(), BETWEEN_LISTINGS))
                .await?;
            archived.bytes += bytes.len() as u64;
            archived.records += name.count();
            self.report(tail.next(), progress);
        }
    }

    /// Reads until the next object is full, or has the last transaction.
    async fn fill(&self, tail: &mut Tail) -> anyhow::Result<()> {
        while !tail.is_full() && tail.next() <= self.to {
            match self.while_served(tail.grow(Some(self.to.mark()))).await? {
                Err(FeedError::Closed) => {
                    let partition = self.log.partition.0;
                    let end = Mark::before(tail.next());
                    bail!("the log of partition {partition} ends with {end}, before {}", self.to)
                }
                Err(error @ FeedError::Trimmed { .. }) => {
                    return Err(error)
                        .context("the log was trimmed meanwhile; run the command again");
                }
                grown => grown.context("could not read the log to its end")?,
            }
        }
        Ok(())
    }

    /// Waits for a read, unless the partition's server stops answering.
    async fn while_served<T>(&self, read: impl Future<Output = T>) -> anyhow::Result<T> {
        let silent = silence(self.client, self.log.partition, self.timeout);
        match select(pin!(read), pin!(silent)).await {
            Either::Left((read, _)) => Ok(read),
            Either::Right((why, _)) => bail!(why),
        }
    }

    fn report(&self, next: TransactionId, progress: Progress<'_>) {
        progress(next.0 - self.start.count(), self.to.0 + 1 - self.start.count());
    }
}
