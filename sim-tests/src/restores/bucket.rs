//! The simulated store as an [`ObjectStore`], so that the production [`Archive`] runs on it.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryFutureExt, TryStreamExt};
use madsim::time::sleep;
use object_store::path::Path;
use object_store::{
    CopyOptions, Error, GetOptions, GetResult, GetResultPayload, ListResult, MultipartUpload,
    ObjectMeta, ObjectStore, PutMode, PutMultipartOptions, PutOptions, PutPayload, PutResult,
    Result,
};
use waltz_archive::Archive;
use waltz_core::time::WallTime;
use waltz_runtime_sim::{SimStore, StoreError};

use super::Scene;

/// The file with a copy of the newest restore point.
const NEWEST: &str = "newest.catalog";
/// Within this time a cluster publishes another restore point, and a follower copies it.
pub(super) const SLOW_READ: Duration = Duration::from_millis(1_500);
/// So many of 256 conditional writes are refused without an effect.
const CONFLICTS: u8 = 50;
const UNLISTED_MANIFESTS: usize = 3;

/// How one process's view of the store is behind.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Lag {
    /// The newest restore point arrives [`SLOW_READ`] after the store has read it.
    Reads,
    /// Listings leave out the last [`UNLISTED_MANIFESTS`] manifests.
    Listings,
}

/// An archive in the simulated store.
#[derive(Debug, Clone)]
pub(super) struct Folder {
    name: String,
    archive: Archive,
    bucket: Arc<Bucket>,
}

impl Folder {
    pub(super) fn new(scene: &Scene, name: &str) -> Self {
        let store = scene.world.store().clone();
        let has_conditions = scene.one_in(2);
        let bucket = Bucket { store, has_conditions, published: Arc::default(), lag: None };
        Self::in_bucket(scene, name.to_owned(), Arc::new(bucket))
    }

    fn in_bucket(scene: &Scene, name: String, bucket: Arc<Bucket>) -> Self {
        let archive = Archive::in_store(bucket.clone(), name.as_str().into(), madsim::rand::random);
        Self { name, archive: archive.with_planted(scene.planted), bucket }
    }

    /// Opens the archive, as a new process does.
    pub(super) fn open(&self) -> Archive {
        self.archive.reopened()
    }

    /// An empty folder to which this archive is moved. It must get all restore points that are published so far.
    pub(super) fn new_place(&self, scene: &Scene) -> Self {
        let published = Arc::new(Mutex::new(self.published()));
        let bucket = Bucket { published, ..Bucket::clone(&self.bucket) };
        Self::in_bucket(scene, scene.unique("moved"), Arc::new(bucket))
    }

    /// Adds the restore points that `source` got while it moved here, up to the one that the move has published. A
    /// delayed write may add a later one to the closed archive, but not to this one.
    pub(super) fn inherit_points(&self, source: &Self) {
        let mut published = self.bucket.published.lock().expect("a panic ends the run");
        let newest = published.last().copied();
        published.extend(source.published().into_iter().filter(|time| Some(*time) <= newest));
    }

    /// Opens the archive for a process whose view of the store is behind that of the others.
    pub(super) fn open_with_lag(&self, scene: &Scene, lag: Lag) -> Archive {
        let bucket = Bucket { lag: Some(lag), ..Bucket::clone(&self.bucket) };
        Self::in_bucket(scene, self.name.clone(), Arc::new(bucket)).archive
    }

    /// The restore points before this time are no longer checked.
    pub(super) fn forget_before(&self, first: WallTime) {
        self.bucket.published.lock().expect("a panic ends the run").retain(|time| *time >= first);
    }

    /// A delayed write may have put an older `newest.catalog` back just before the cluster was lost. Restores to later
    /// times are then refused, so those points no longer count as published.
    pub(super) async fn forget_withdrawn_points(&self) -> anyhow::Result<()> {
        let newest = self.archive.newest_catalog().await?.map(|newest| newest.time);
        self.bucket
            .published
            .lock()
            .expect("a panic ends the run")
            .retain(|time| Some(*time) <= newest);
        Ok(())
    }

    /// All restore points that were ever published here.
    pub(super) fn published(&self) -> BTreeSet<WallTime> {
        self.bucket.published.lock().expect("a panic ends the run").clone()
    }
}

#[derive(Debug, Clone)]
struct Bucket {
    store: SimStore,
    /// Whether it supports conditional writes.
    has_conditions: bool,
    published: Arc<Mutex<BTreeSet<WallTime>>>,
    lag: Option<Lag>,
}

impl fmt::Display for Bucket {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("the simulated store")
    }
}

#[async_trait]
impl ObjectStore for Bucket {
    async fn put_opts(
        &self,
        path: &Path,
        payload: PutPayload,
        options: PutOptions,
    ) -> Result<PutResult> {
        let name = path.as_ref();
        let bytes = Bytes::from(payload);
        if options.mode == PutMode::Overwrite {
            self.store.put(name, bytes.clone()).await.map_err(failed)?;
        } else if !self.has_conditions {
            return unsupported();
        } else if madsim::rand::random::<u8>() < CONFLICTS {
            // S3 answers 409 to a write that races with another request, and `object_store` reports that in this way.
            return Err(Error::AlreadyExists {
                path: name.to_owned(),
                source: "a conflict".into(),
            });
        } else if !self.store.create(name, bytes.clone()).await.map_err(failed)? {
            return Err(Error::AlreadyExists { path: name.to_owned(), source: "it exists".into() });
        }
        if path.filename() == Some(NEWEST) {
            let time = time_of(&bytes).expect("a manifest begins with its time");
            self.published.lock().expect("a panic ends the run").insert(time);
        }
        Ok(PutResult { e_tag: None, version: None, extensions: <_>::default() })
    }

    async fn get_opts(&self, path: &Path, options: GetOptions) -> Result<GetResult> {
        let bytes = self.store.get(path.as_ref()).await.map_err(failed)?;
        if self.lag == Some(Lag::Reads) && path.filename() == Some(NEWEST) {
            sleep(SLOW_READ).await;
        }
        let length = bytes.len() as u64;
        let range = options.range.map_or(Ok(0..length), |range| range.as_range(length));
        let range = range.map_err(|error| Error::Generic { store: "sim", source: error.into() })?;
        let part = bytes.slice(range.start as usize..range.end as usize);
        let payload = GetResultPayload::Stream(stream::iter([Ok(part)]).boxed());
        let (attributes, extensions) = Default::default();
        Ok(GetResult { payload, meta: meta(path.clone()), range, attributes, extensions })
    }

    fn delete_stream(
        &self,
        paths: BoxStream<'static, Result<Path>>,
    ) -> BoxStream<'static, Result<Path>> {
        let store = self.store.clone();
        let remove = move |path: Path| {
            let store = store.clone();
            async move { store.remove(path.as_ref()).await.map(|()| path).map_err(failed) }
        };
        paths.and_then(remove).boxed()
    }

    fn list(&self, folder: Option<&Path>) -> BoxStream<'static, Result<ObjectMeta>> {
        let store = self.store.clone();
        let prefix = folder.map(|folder| format!("{folder}/"));
        let unlisted = if self.lag == Some(Lag::Listings) { UNLISTED_MANIFESTS } else { 0 };
        let listed = async move {
            let mut names = store.list(&prefix.unwrap_or_default()).await.map_err(failed)?;
            let is_manifest =
                |name: &&String| name.ends_with(".catalog") && !name.ends_with(NEWEST);
            let hidden =
                Vec::from_iter(names.iter().rev().filter(is_manifest).take(unlisted).cloned());
            names.retain(|name| !hidden.contains(name));
            Ok(stream::iter(names).map(|name| Ok(meta(Path::parse(name)?))))
        };
        listed.try_flatten_stream().boxed()
    }

    async fn put_multipart_opts(
        &self,
        _: &Path,
        _: PutMultipartOptions,
    ) -> Result<Box<dyn MultipartUpload>> {
        unsupported()
    }

    async fn list_with_delimiter(&self, _: Option<&Path>) -> Result<ListResult> {
        unsupported()
    }

    async fn copy_opts(&self, _: &Path, _: &Path, _: CopyOptions) -> Result<()> {
        unsupported()
    }
}

fn time_of(manifest: &[u8]) -> Option<WallTime> {
    let (_, rest) = std::str::from_utf8(manifest).ok()?.split_once(r#"{"time":"#)?;
    rest.split_once(',')?.0.parse().ok().map(WallTime)
}

/// The archive only prints the sizes of objects, so they are left out.
fn meta(location: Path) -> ObjectMeta {
    ObjectMeta { location, last_modified: <_>::default(), size: 0, e_tag: None, version: None }
}

fn failed(error: StoreError) -> Error {
    match error {
        StoreError::Absent => Error::NotFound { path: String::new(), source: error.into() },
        StoreError::Away | StoreError::Failed => {
            Error::Generic { store: "sim", source: error.into() }
        }
    }
}

fn unsupported<T>() -> Result<T> {
    Err(Error::NotSupported { source: "the simulated store has no such request".into() })
}
