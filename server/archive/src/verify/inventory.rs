//! The inventory of an archive: it lists the objects, reads the manifests, and has `audit.rs` compare the two.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::{StreamExt, stream};
use serde::Serialize;
use waltz_core::id::{Mark, TransactionId};

use crate::format::blocks::{HEAD_BYTES, Index};
use crate::read::resolver::Resolver;
use crate::store::objects::Objects;
use crate::verify::audit::{Manifests, ManifestsBuilder, RestoreWindow};
use crate::{
    Archive, ArchiveError, ArchiveObject, Finding, Gap, GapCause, LogName, ObjectSource,
    VerifiedObject,
};

/// How many manifests are read at a time.
const CONCURRENT_READS: usize = 8;
/// How often the objects are listed again while their gaps change.
const MAX_RELISTINGS: usize = 8;

/// All objects of an archive, log by log.
#[derive(Debug)]
pub struct Inventory {
    logs: Objects,
    manifests: Manifests,
    /// The errors of the manifests that could not be read.
    unreadable: Vec<ArchiveError>,
    /// Whether nodes write the archive.
    has_owner: bool,
    gaps: Vec<Gap>,
    /// The damaged objects, once all objects were read.
    unsound: Option<BTreeSet<(LogName, ArchiveObject)>>,
}

/// The summary of one partition's folder in an archive listing.
#[derive(Debug, Serialize)]
pub struct LogLine {
    /// Its last name, if a manifest has it.
    pub log: Option<String>,
    /// The times at which a restore has it, if there are any.
    #[serde(skip)]
    pub window: Option<RestoreWindow>,
    /// Its partition.
    pub partition: u32,
    /// Its identity.
    pub creation: String,
    /// The first id.
    pub first: u64,
    /// The last one.
    pub last: u64,
    /// How many objects it has.
    pub objects: usize,
    /// How many bytes they have.
    pub bytes: u64,
    /// How many records are there once more, in objects that overlap.
    pub doubles: u64,
    /// How many of the objects are damaged, if they were read.
    pub unsound: Option<usize>,
    /// The ids between first and last that no object has, or no valid one if they were read.
    pub missing: Vec<(u64, u64)>,
}

impl Inventory {
    /// Lists an archive.
    ///
    /// # Errors
    /// When the store can't be asked.
    pub async fn take(archive: &Archive) -> Result<Self, ArchiveError> {
        let archive = &archive.reopened();
        archive.check_listable().await?;
        // Nodes write objects before the manifest that counts them, so the manifests are read first.
        let has_owner = archive.owner().await?.is_some();
        let (manifests, unreadable) = read_manifests(archive).await?;
        let (logs, gaps) = list_objects(archive, &manifests).await?;
        Ok(Self { logs, manifests, unreadable, has_owner, gaps, unsound: None })
    }

    /// The times to which the archive can be restored, if it has a restore point.
    pub fn window(&self) -> Option<RestoreWindow> {
        self.manifests.window()
    }

    /// The errors of the manifests that could not be read.
    pub fn unreadable_manifests(&self) -> &[ArchiveError] {
        &self.unreadable
    }

    /// Reads every object, and returns all that is damaged or missing. Calls `checked` after each object.
    ///
    /// # Errors
    /// When the store does not answer, which says nothing about its objects.
    pub async fn audit(
        &mut self,
        archive: &Archive,
        checked: impl Fn(),
    ) -> Result<Vec<Finding>, ArchiveError> {
        let damaged = self.verify(archive, checked).await?;
        let errors = self.unreadable.iter().chain(&damaged);
        let mut findings: Vec<_> = errors.map(|it| Finding::Unreadable(it.to_string())).collect();
        if self.unreadable.is_empty() {
            findings.extend(self.manifests.missing(self.has_owner, &self.logs));
            findings.extend(self.manifests.lost());
        }
        findings.extend(self.check_identity(archive).await?);
        findings.extend(self.gaps.iter().cloned().map(Finding::Gap));
        for folder in archive.tombstones().await?.keys().filter(|it| self.logs.contains_key(it)) {
            tracing::warn!(
                "{folder} still has objects of a pruned log: run `waltz archive prune --yes` again"
            );
        }
        Ok(findings)
    }

    /// 0.1.0 (01b2313) wrote no `archive-id`, but also no owner, no manifests and no compressed objects.
    async fn check_identity(&self, archive: &Archive) -> Result<Option<Finding>, ArchiveError> {
        match archive.identity().await {
            Ok(Some(_)) => return Ok(None),
            Ok(None) => {}
            Err(error) if error.is_of_object() => {
                return Ok(Some(Finding::Unreadable(error.to_string())));
            }
            Err(error) => return Err(error),
        }
        if self.has_owner || !self.manifests.is_empty() {
            return Ok(Some(Finding::NoIdentity));
        }
        for (log, objects) in &self.logs {
            let Some(last) = objects.keys().next_back() else { continue };
            match archive.get(*log, *last, Some(0..HEAD_BYTES)).await {
                Ok(head) if matches!(Index::parse(*log, *last, &head), Ok(Some(_))) => {
                    return Ok(Some(Finding::NoIdentity));
                }
                Err(error) if !error.is_of_object() => return Err(error),
                _ => {}
            }
        }
        Ok(self.logs.is_empty().then_some(Finding::NoArchive))
    }

    /// The folders that have objects.
    pub fn folders(&self) -> impl Iterator<Item = LogName> {
        self.logs.keys().copied()
    }

    /// How many objects there are.
    pub fn pieces(&self) -> u64 {
        self.logs.values().map(|objects| objects.len() as u64).sum()
    }

    /// Reads all objects, one after another, and returns their errors.
    ///
    /// # Errors
    /// When the store fails, which says nothing about its objects.
    pub async fn verify(
        &mut self,
        archive: &Archive,
        checked: impl Fn(),
    ) -> Result<Vec<ArchiveError>, ArchiveError> {
        let archive = &archive.reopened();
        let mut errors = damaged_batches(archive).await?;
        let mut unsound = BTreeSet::new();
        for (log, objects) in &self.logs {
            let mut furthest = None;
            for object in objects.keys() {
                let read = read_or_joined(archive, *log, *object).await;
                match read.and_then(|read| compare(archive, *log, read, &mut furthest)) {
                    Ok(()) => {}
                    Err(error) if error.is_of_object() => {
                        unsound.insert((*log, *object));
                        errors.push(error);
                    }
                    Err(error) => return Err(error),
                }
                checked();
            }
        }
        self.unsound = Some(unsound);
        // A damaged section is found once in its batch and once in its partition.
        let mut seen = BTreeSet::new();
        errors.retain(|error| seen.insert(error.to_string()));
        Ok(errors)
    }

    /// The logs, for people and programs.
    pub fn lines(&self) -> Vec<LogLine> {
        self.logs.iter().filter_map(|(log, objects)| self.line(*log, objects)).collect()
    }

    fn line(&self, log: LogName, objects: &BTreeMap<ArchiveObject, u64>) -> Option<LogLine> {
        let is_corrupt = |object: &ArchiveObject| {
            self.unsound.as_ref().is_some_and(|unsound| unsound.contains(&(log, *object)))
        };
        let first = objects.keys().next()?.first.0;
        let last = objects.keys().map(|p| p.last.0).max()?;
        let intact = objects.keys().filter(|object| !is_corrupt(object));
        let absent = missing(log, first, last, objects.keys());
        let absent: u64 = absent.iter().map(|(first, last)| last - first + 1).sum();
        let stored = objects.keys().map(ArchiveObject::count).fold(0, u64::saturating_add);
        Some(LogLine {
            log: self.manifests.log_name(log).map(str::to_owned),
            window: self.manifests.window_of(log),
            doubles: stored - (last - first + 1 - absent),
            partition: log.partition.0,
            creation: log.creation.to_string(),
            first,
            last,
            objects: objects.len(),
            bytes: objects.values().sum(),
            unsound: self
                .unsound
                .is_some()
                .then(|| objects.keys().filter(|p| is_corrupt(p)).count()),
            missing: missing(log, first, last, intact),
        })
    }
}

/// Checks all batches, also the sections that have an intact copy elsewhere.
async fn damaged_batches(archive: &Archive) -> Result<Vec<ArchiveError>, ArchiveError> {
    let mut listing = archive.list_batches().await?;
    for batch in listing.batches {
        let bytes = match archive.get_part(&batch, 0..batch.bytes()).await {
            Err(ArchiveError::Missing { .. }) => continue,
            read => read?,
        };
        let damages = batch.sections.iter().filter_map(|section| section.cut(&bytes, 0).err());
        listing.damaged.extend(damages.map(|source| archive.damaged_batch(batch.name, source)));
    }
    Ok(listing.damaged)
}

/// Checks an object against the earlier one that reaches furthest, and takes its place if it reaches further.
fn compare(
    archive: &Archive,
    log: LogName,
    object: VerifiedObject,
    furthest: &mut Option<VerifiedObject>,
) -> Result<(), ArchiveError> {
    if let Some(earlier) = furthest {
        object
            .check_agrees(earlier)
            .map_err(|source| archive.damaged(log, object.piece(), source))?;
    }
    *furthest = furthest.take().into_iter().chain([object]).max_by_key(|one| one.piece().last);
    Ok(())
}

/// Reads an object. Where a node has merged it with others since it was listed, reads the object that has its records
/// now.
async fn read_or_joined(
    archive: &Archive,
    log: LogName,
    mut object: ArchiveObject,
) -> Result<VerifiedObject, ArchiveError> {
    loop {
        let missing = match archive.read(log, object).await {
            Err(missing @ ArchiveError::Missing { .. }) => missing,
            read => return read,
        };
        let is_around = |one: &ArchiveObject| {
            *one != object && one.contains(object.first) && one.contains(object.last)
        };
        object = archive.pieces(log).await?.into_keys().find(is_around).ok_or(missing)?;
    }
}

/// The ids from `first` to `last` that none of the objects holds.
fn missing<'a>(
    log: LogName,
    first: u64,
    last: u64,
    objects: impl Iterator<Item = &'a ArchiveObject>,
) -> Vec<(u64, u64)> {
    let held = Resolver::of(log, objects.copied());
    let gaps = held.missing(Mark::before(TransactionId(first)), TransactionId(last).mark());
    gaps.into_iter().map(|ids| (ids.first.0, ids.last.0)).collect()
}

/// Reads all manifests. Also returns the errors of those that are damaged.
async fn read_manifests(archive: &Archive) -> Result<(Manifests, Vec<ArchiveError>), ArchiveError> {
    let mut unreadable = Vec::new();
    let mut skip_damaged = |read| match read {
        Err(error) if ArchiveError::is_of_object(&error) => {
            unreadable.push(error);
            Ok(None)
        }
        read => read,
    };
    let mut builder = ManifestsBuilder::new(skip_damaged(archive.newest_catalog().await)?);
    let listed = archive.catalogs().await?;
    builder.set_horizon(listed.horizon);
    let times = stream::iter(listed.times);
    let mut manifests = times.map(|time| archive.catalog(time)).buffered(CONCURRENT_READS);
    while let Some(read) = manifests.next().await {
        if let Some(manifest) = skip_damaged(read.map(Some))? {
            builder.add(manifest);
        }
    }
    Ok((builder.finish(), unreadable))
}

/// Lists the objects and finds their gaps. A listing is not a snapshot: during a compaction it can miss both the
/// new object and the ones that it replaces. So a gap counts only if the next listing has it too.
async fn list_objects(
    archive: &Archive,
    manifests: &Manifests,
) -> Result<(Objects, Vec<Gap>), ArchiveError> {
    let list = async || {
        let objects = archive.logs().await?;
        // A log is marked as pruned before its objects are removed, so the markers are read last.
        let pruned = archive.catalogs().await?.pruned;
        let tombstones = archive.tombstones().await?;
        let gaps = manifests.gaps(&objects, &pruned, &tombstones);
        Ok::<_, ArchiveError>((objects, gaps))
    };
    let mut listed = list().await?;
    let mut previous = Vec::new();
    for _ in 0..MAX_RELISTINGS {
        if listed.1.iter().all(|gap| gap.cause != GapCause::Lost || previous.contains(gap)) {
            break;
        }
        (_, previous) = std::mem::replace(&mut listed, list().await?);
    }
    Ok(listed)
}

#[cfg(all(test, feature = "s3"))]
mod tests {
    use waltz_s3_server::S3Server;

    use super::*;
    use crate::testing::{LOG, test_object};

    #[test]
    fn what_no_object_has_is_told() {
        let of = |ranges: &[(u64, u64)]| {
            let name = |(first, last): &(u64, u64)| test_object(*first..last + 1).0;
            missing(LOG, 5, 20, ranges.iter().map(name).collect::<Vec<_>>().iter())
        };
        assert_eq!(of(&[(5, 20)]), []);
        assert_eq!(of(&[(5, 9), (7, 12), (8, 8), (13, 20)]), []);
        assert_eq!(of(&[(5, 9), (12, 18)]), [(10, 11), (19, 20)]);
        assert_eq!(of(&[]), [(5, 20)]);
    }

    #[tokio::test]
    async fn objects_that_are_compacted_during_verification_are_valid() {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
        for (name, bytes) in [0..4, 2..9].map(test_object) {
            archive.write(LOG, name, bytes).await.unwrap();
        }
        let mut inventory = Inventory::take(&archive).await.unwrap();
        assert_eq!(inventory.lines()[0].doubles, 2);
        archive.remove(LOG, test_object(0..4).0).await.unwrap();
        assert_eq!(inventory.verify(&archive, || {}).await.unwrap().len(), 1, "it is lost");
        let (name, bytes) = test_object(0..9);
        archive.write(LOG, name, bytes).await.unwrap();
        assert!(inventory.verify(&archive, || {}).await.unwrap().is_empty());
    }

    #[tokio::test]
    async fn an_unavailable_store_does_not_make_objects_count_as_corrupt() {
        let mut server = S3Server::start().unwrap();
        let folder = server.directory("backups").join("partition-3/creation-00000000000000c5");
        std::fs::create_dir_all(&folder).unwrap();
        for (first, last) in [(0, 9), (10, 19)] {
            std::fs::write(folder.join(format!("{first:020}-{last:020}.waltz")), "no piece")
                .unwrap();
        }
        let archive = Archive::open_with("s3://backups", server.variables()).unwrap();
        let mut inventory = Inventory::take(&archive).await.unwrap();
        server.stop();
        let error = inventory.verify(&archive, || {}).await.unwrap_err();
        assert!(matches!(error, ArchiveError::Unreachable { .. }), "{error:?}");
        assert_eq!(inventory.lines()[0].unsound, None);
        server.restart().unwrap();
        let errors = inventory.verify(&archive, || {}).await.unwrap();
        assert!(errors.iter().all(|error| matches!(error, ArchiveError::Damaged { .. })));
        assert_eq!((errors.len(), inventory.lines()[0].unsound), (2, Some(2)));
    }
}
