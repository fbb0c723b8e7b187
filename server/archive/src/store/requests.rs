//! Lists, reads, writes and removes single objects, in a directory or over the network.

use std::fs::File;
use std::io::{self, ErrorKind, Read, Seek, SeekFrom};
use std::ops::Range;

use bytes::Bytes;
use futures_util::stream::{self, BoxStream};
use futures_util::{StreamExt, TryStreamExt};
use object_store::path::Path;
use object_store::{GetOptions, GetResult, GetResultPayload, ObjectMeta, ObjectStoreExt, PutMode};

use super::Archive;
use super::directory::IfExists;
use crate::ArchiveError;
use crate::stream::StreamError;

/// About the size of one page of a listing.
const PAGE_BYTES: u64 = 512 << 10;

impl Archive {
    /// The folder that `mkfs` creates in the root of a volume, and that only root may read. It is no part of an archive,
    /// and a directory that has nothing else counts as empty.
    pub const LOST_AND_FOUND: &str = "lost+found";

    /// Lists a folder, and returns the first `limit` values that `pick` makes of its objects.
    pub(crate) async fn select<T>(
        &self,
        folder: &Path,
        after: Option<&Path>,
        limit: usize,
        pick: impl Fn(ObjectMeta) -> Option<T>,
    ) -> Result<Vec<T>, ArchiveError> {
        let pick = &pick;
        let listed = self.requests.send("list", self.shown(folder), |attempt| async move {
            let mut objects = match after {
                Some(after) => self.store.list_with_offset(Some(folder), after),
                None if self.directory.is_some() && *folder == self.folder => self.list_directory(),
                None => self.store.list(Some(folder)),
            };
            let mut picked = Vec::new();
            while picked.len() < limit {
                match attempt.step(PAGE_BYTES, objects.try_next()).await? {
                    Ok(Some(object)) => picked.extend(pick(object)),
                    Ok(None) => break,
                    Err(error) => return Ok(Err(error)),
                }
            }
            Ok(Ok(picked))
        });
        let listed = listed.await?;
        // The listing of a directory counts only if the directory is still mounted at its end.
        self.in_place()?;
        listed.map_err(|source| self.failed("list", folder, source))
    }

    /// Lists all of a local archive, without entering [`Self::LOST_AND_FOUND`].
    fn list_directory(&self) -> BoxStream<'_, object_store::Result<ObjectMeta>> {
        let top = stream::once(self.store.list_with_delimiter(Some(&self.folder)));
        let all = top.map_ok(|mut top| {
            top.common_prefixes.retain(|folder| folder.filename() != Some(Self::LOST_AND_FOUND));
            let nested =
                stream::iter(top.common_prefixes).flat_map(|folder| self.store.list(Some(&folder)));
            stream::iter(top.objects).map(Ok).chain(nested)
        });
        all.try_flatten().boxed()
    }

    pub(super) async fn put_object(
        &self,
        object: &Path,
        bytes: Bytes,
        former: IfExists,
    ) -> Result<(), ArchiveError> {
        let written = match self.in_place()? {
            Some(directory) => {
                self.requests.statistics.requested("write");
                let path = self.below(object);
                on_disk(move || directory.write(&path, &bytes, former)).await
            }
            None => self.upload(object, bytes, former).await?,
        };
        written.map_err(|source| self.failed("write", object, source))
    }

    async fn upload(
        &self,
        object: &Path,
        bytes: Bytes,
        former: IfExists,
    ) -> Result<object_store::Result<()>, ArchiveError> {
        if former == IfExists::Stays {
            match self.send_put(object, &bytes, PutMode::Create).await? {
                Ok(()) | Err(object_store::Error::AlreadyExists { .. }) => return Ok(Ok(())),
                Err(error) if !can_not_create(&error) => return Ok(Err(error)),
                Err(_) => {}
            }
        }
        self.send_put(object, &bytes, PutMode::Overwrite).await
    }

    pub(super) async fn send_put(
        &self,
        object: &Path,
        bytes: &Bytes,
        mode: PutMode,
    ) -> Result<object_store::Result<()>, ArchiveError> {
        let put = || self.store.put_opts(object, bytes.clone().into(), mode.clone().into());
        let length = bytes.len() as u64;
        let sent = self.requests.send("write", self.shown(object), |it| it.upload(length, put()));
        Ok(sent.await?.map(drop))
    }

    /// Removes an object, if it exists.
    pub(super) async fn delete(&self, object: &Path) -> Result<(), ArchiveError> {
        let delete = || self.store.delete(object);
        match self.requests.send("remove", self.shown(object), |it| it.step(0, delete())).await? {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(source) => Err(self.failed("remove", object, source)),
        }
    }

    pub(crate) async fn fetch(
        &self,
        object: &Path,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, ArchiveError> {
        let failed =
            |source| self.in_place().err().unwrap_or_else(|| self.failed("read", object, source));
        let options = GetOptions { range: range.clone().map(Into::into), ..GetOptions::default() };
        let options = &options;
        let fetched = self.requests.send("read", self.shown(object), |attempt| async move {
            match attempt.step(0, self.store.get_opts(object, options.clone())).await? {
                Ok(GetResult { payload: GetResultPayload::File(file, _), range, .. }) => {
                    Ok(on_disk(move || read_part(file, range)).await)
                }
                Ok(found) => attempt.download(found).await,
                Err(error) => Ok(Err(error)),
            }
        });
        match fetched.await? {
            Ok(bytes) => Ok(bytes),
            // Stores refuse a range that begins beyond the object. That is for its reader to judge.
            Err(source @ object_store::Error::Generic { .. }) if is_beyond(&source) => {
                range.map(|_| Bytes::new()).ok_or_else(|| failed(source))
            }
            Err(source) => Err(failed(source)),
        }
    }

    /// Reads a new object back, and removes it if it is damaged.
    pub(crate) async fn check_written(
        &self,
        object: &Path,
        bytes: &Bytes,
    ) -> Result<(), ArchiveError> {
        if self.fetch(object, None).await? == bytes {
            return Ok(());
        }
        self.delete(object).await?;
        let source = StreamError::Damaged {
            offset: 0,
            reason: "the store returns other bytes than were written".to_owned(),
        };
        Err(ArchiveError::Damaged { object: self.shown(object), source })
    }
}

/// Whether a server says that it can't write an object only where there is none.
pub(super) fn can_not_create(error: &object_store::Error) -> bool {
    use object_store::Error::{NotImplemented, NotSupported};
    matches!(error, NotImplemented { .. } | NotSupported { .. })
        || error.to_string().contains("NotImplemented")
}

pub(super) async fn on_disk<T: Send + 'static>(
    work: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> object_store::Result<T> {
    let done = tokio::task::spawn_blocking(work).await;
    done.unwrap_or_else(|ended| Err(ended.into())).map_err(of_disk)
}

pub(super) fn of_disk(why: io::Error) -> object_store::Error {
    object_store::Error::Generic { store: "directory", source: why.into() }
}

/// Whether a store says that an object ends before the range that was asked for.
fn is_beyond(error: &object_store::Error) -> bool {
    let text = format!("{error:?}");
    ["InvalidRange", "RangeNotSatisfiable", "StartTooLarge"].iter().any(|sign| text.contains(sign))
}

/// The store's own way fills the memory first, byte by byte where it is built unoptimized.
fn read_part(mut file: File, range: Range<u64>) -> io::Result<Bytes> {
    let length = range.end - range.start;
    let mut bytes = Vec::new();
    bytes.try_reserve_exact(usize::try_from(length).unwrap_or(usize::MAX))?;
    file.seek(SeekFrom::Start(range.start))?;
    match file.take(length).read_to_end(&mut bytes)? as u64 == length {
        true => Ok(bytes.into()),
        false => Err(ErrorKind::UnexpectedEof.into()),
    }
}
