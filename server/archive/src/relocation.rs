//! Moves an archive to another bucket or directory while its cluster runs.
//!
//! Invariant: the new place gets the archive's id only once it has every transaction that counts as archived. Writers
//! check `archive-successor` after each write and before they advance their retention hold. So the move copies most
//! objects first, then writes `moved to URL` into that object, and then copies the rest. Meanwhile the object
//! `archive-incoming` in the new place has the id, so that an interrupted move can go on. The first writer that is
//! started with the new address removes it.

use std::collections::BTreeMap;
use std::path::PathBuf;

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures_util::{StreamExt, stream};
use object_store::ObjectMeta;

use crate::manifest::publisher::stored_newest;
use crate::manifest::{NEWEST, name_of};
use crate::planted::ArchiveBug;
use crate::store::{Archive, IDENTITY, OWNER, SUCCESSOR};
use crate::{ArchiveError, Progress};

const INCOMING: &str = "archive-incoming";
const MOVED_TO: &str = "moved to ";
/// Each copy has one object in memory.
const CONCURRENT_COPIES: usize = 8;
/// Writes that were in flight may still change the archive shortly after it was closed.
const MAX_PASSES: usize = 16;
/// So many of the last manifests are copied whether or not the store lists them.
const RECENT_MANIFESTS: usize = 32;

/// The names of objects, with their sizes.
type Names = BTreeMap<String, u64>;

impl Archive {
    /// Returns the time at which another cluster took over, if any. Fails if the archive has moved.
    pub(crate) async fn successor(&self) -> Result<Option<String>, ArchiveError> {
        let text = self.text(SUCCESSOR).await?;
        match text.as_ref().and_then(|text| text.strip_prefix(MOVED_TO)) {
            Some(to) => Err(ArchiveError::Moved { url: self.url().to_owned(), to: to.to_owned() }),
            None => Ok(text),
        }
    }

    /// Copies the archive to an empty place, and stops all archiving here. It removes nothing.
    ///
    /// # Errors
    /// When `target` is not empty, this archive is closed already, or a store fails. The call can be repeated.
    pub async fn move_to(&self, target: &Self, progress: Progress<'_>) -> anyhow::Result<()> {
        let id = self
            .identity()
            .await?
            .with_context(|| format!("{} has no `{IDENTITY}`: check the address", self.url()))?;
        let source = self.clone().expecting(id);
        if source.has_moved_to(target).await? && target.identity().await? == Some(id) {
            return Ok(());
        }
        ensure!(
            !self.contains(target),
            "{} is inside {}, and would be removed with it: name a folder outside of it",
            target.url(),
            self.url()
        );
        let occupied = || format!("{} is not empty: name a new folder", target.url());
        let incoming = match target.is_empty().await? {
            true => Some(target.create(INCOMING, id).await?),
            false => target.text(INCOMING).await?,
        };
        ensure!(incoming == Some(id.to_string()) && target.identity().await?.is_none(), occupied());
        source.copy_missing(target, progress).await?;
        if !self.planted.has(ArchiveBug::MoveWithoutFence) && !source.has_moved_to(target).await? {
            source.create(SUCCESSOR, format!("{MOVED_TO}{}", target.url())).await?;
            ensure!(
                source.has_moved_to(target).await?,
                "{} has lost its `{SUCCESSOR}`",
                self.url()
            );
        }
        for _ in 0..MAX_PASSES {
            // The restore point is read first, so that all of its objects are listed after it.
            let newest = source.note(NEWEST).await?;
            if source.copy_missing(target, progress).await? == source.names().await? {
                if !self.planted.has(ArchiveBug::MoveOnlyListed) {
                    source.copy_recent_manifests(target).await?;
                }
                if let Some(newest) = newest {
                    target.put_checked(NEWEST, newest).await?;
                }
                ensure!(target.create(IDENTITY, id).await? == id.to_string(), occupied());
                return Ok(());
            }
        }
        bail!(
            "{} keeps changing: stop the commands that write to it, and run this one again",
            self.url()
        )
    }

    /// Whether the archive is moving or has moved here, and nothing has written to it at this address yet.
    ///
    /// # Errors
    /// When the store can't be read.
    pub async fn is_incoming(&self) -> Result<bool, ArchiveError> {
        Ok(self.note(INCOMING).await?.is_some())
    }

    /// Records that a writer uses this address.
    pub(crate) async fn finish_move(&self) -> Result<(), ArchiveError> {
        if self.is_incoming().await?
            && let Err(error) = self.remove_note(INCOMING).await
        {
            // Commands need no right to delete.
            tracing::warn!(
                "{error}. `waltz admin cluster verify --archive` fails until it is removed"
            );
        }
        Ok(())
    }

    /// Whether another archive is in a subfolder of this one.
    fn contains(&self, other: &Self) -> bool {
        let place = |archive: &Self| {
            let resolved = archive.directory.as_ref().and_then(|path| path.canonicalize().ok());
            resolved.unwrap_or_else(|| PathBuf::from(archive.url()))
        };
        let own = place(self);
        let other = place(other);
        other != own && other.starts_with(own)
    }

    /// Fails if the archive has moved elsewhere, or another cluster has taken over from it.
    async fn has_moved_to(&self, target: &Self) -> Result<bool, ArchiveError> {
        match self.successor().await {
            Err(ArchiveError::Moved { to, .. }) if to == target.url() => Ok(true),
            Ok(Some(when)) => Err(ArchiveError::TakenOver { url: self.url().to_owned(), when }),
            open => open.map(|_| false),
        }
    }

    /// Copies the latest manifests. A manifest is valid before the store lists it, so each is found through the next
    /// one.
    async fn copy_recent_manifests(&self, target: &Self) -> Result<(), ArchiveError> {
        let mut times = self.catalogs().await?.times;
        if let Some(newest) = stored_newest(self).await? {
            times.extend(newest.previous.into_iter().chain([newest.time]));
        }
        for _ in 0..RECENT_MANIFESTS {
            let Some(time) = times.pop_last() else { break };
            match self.catalog(time).await {
                Err(error) if error.is_of_object() => continue,
                read => times.extend(read?.previous),
            }
            target.put_checked(&name_of(time), self.required_note(&name_of(time)).await?).await?;
        }
        Ok(())
    }

    /// All objects that a move copies by their names.
    async fn names(&self) -> Result<Names, ArchiveError> {
        let pick = |object: ObjectMeta| {
            let name = self.below(&object.location);
            let is_own = ["batches/", "cluster/", "partition-", "pruned/", OWNER]
                .iter()
                .any(|start| name.starts_with(start));
            (is_own && name != NEWEST).then_some((name, object.size))
        };
        Ok(self.select(&self.folder, None, usize::MAX, pick).await?.into_iter().collect())
    }

    /// Copies the objects that `target` lacks, and returns the source listing that was used.
    async fn copy_missing(
        &self,
        target: &Self,
        progress: Progress<'_>,
    ) -> Result<Names, ArchiveError> {
        let wanted = self.names().await?;
        let present = target.names().await?;
        let missing: Vec<_> = wanted
            .iter()
            .filter(|(name, size)| present.get(*name) != Some(size))
            .map(|(name, _)| name.clone())
            .collect();
        let copy = async |name: &String| match self.fetch(&self.beside(name), None).await {
            // Compaction has replaced it, and the next listing has the replacement.
            Err(ArchiveError::Missing { .. }) => Ok(()),
            read => target.put_checked(name, read?).await,
        };
        let mut copies =
            stream::iter(&missing).map(copy).buffer_unordered(CONCURRENT_COPIES).enumerate();
        while let Some((index, copied)) = copies.next().await {
            copied?;
            progress(index as u64 + 1, missing.len() as u64);
        }
        Ok(wanted)
    }

    async fn put_checked(&self, name: &str, bytes: Bytes) -> Result<(), ArchiveError> {
        self.put_note(name, bytes.clone()).await?;
        self.check_written(&self.beside(name), &bytes).await
    }
}
