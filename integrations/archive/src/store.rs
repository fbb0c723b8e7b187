//! An archive in an object store: pieces below one folder.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read, Seek, SeekFrom};
use std::ops::Range;
use std::path::{Component, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use futures_util::TryStreamExt;
use object_store::local::LocalFileSystem;
use object_store::path::{Path, PathPart};
use object_store::{GetOptions, GetResult, GetResultPayload, ObjectStore, ObjectStoreExt, PutMode};
use url::Url;
use waltz_core::id::{ArchiveId, TransactionId};

use crate::error::ArchiveError;
use crate::piece::{LogName, Piece};
use crate::piece_store::PieceStore;
use crate::s3;
use crate::stream::StreamError;

/// The object that says which archive it is, in 16 hexadecimal digits.
const IDENTITY: &str = "archive-id";
/// The object that names the cluster whose nodes write the archive.
const OWNER: &str = "archive-owner";
/// The object that says when another cluster has taken over from that one.
const SUCCESSOR: &str = "archive-successor";
/// No object beside the pieces is longer.
const LONGEST_NOTE: u64 = 64 << 20;

/// One store, with the patience that reading takes, and with that of writing.
pub(crate) type Stores = (Arc<dyn ObjectStore>, Arc<dyn ObjectStore>);

/// An archive, open. Clones share it.
#[derive(Debug, Clone)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    /// The same store, with the patience that writing takes.
    uploads: Arc<dyn ObjectStore>,
    /// The folder of it.
    folder: Path,
    /// Where that is, for people.
    url: String,
    /// A local one's directory.
    directory: Option<PathBuf>,
    /// Which archive it has to be.
    expected: Option<ArchiveId>,
}

impl Archive {
    /// Names an archive: by a directory or a `file://` address of one, or by `s3://BUCKET/FOLDER`,
    /// whose settings come from the variables `AWS_*`. Nothing is asked of it yet.
    ///
    /// # Errors
    /// When it names none, or settings of it are missing or wrong.
    pub fn open(url: &str) -> Result<Self, ArchiveError> {
        let text = |name: OsString, value: OsString| {
            Some((name.into_string().ok()?, value.into_string().ok()?))
        };
        Self::open_with(url, std::env::vars_os().filter_map(|(name, value)| text(name, value)))
    }

    /// The same, with these variables instead of the environment's.
    ///
    /// # Errors
    /// When it names none, or settings of it are missing or wrong.
    pub fn open_with(
        url: &str,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, ArchiveError> {
        let wrong = |reason: String| ArchiveError::Url { url: url.to_owned(), reason };
        if url.is_empty() {
            return Err(wrong("it is empty".to_owned()));
        }
        if !url.contains("://") {
            let mut directory =
                std::path::absolute(url).map_err(|error| wrong(error.to_string()))?;
            // The store's names have no such parts.
            if directory.components().any(|part| part == Component::ParentDir) {
                let resolved = directory.canonicalize();
                directory = resolved.map_err(|_| ArchiveError::Absent(directory))?;
            }
            return Self::local(directory).map_err(wrong);
        }
        let parsed = Url::parse(url).map_err(|error| wrong(error.to_string()))?;
        match parsed.scheme() {
            "file" => {
                let directory = parsed.to_file_path();
                let directory = directory.map_err(|()| wrong("it is no path".to_owned()))?;
                Self::local(directory).map_err(wrong)
            }
            "s3" => {
                let (store, uploads) = s3::connect(&parsed, variables).map_err(wrong)?;
                let folder = Path::from_url_path(parsed.path());
                let folder = folder.map_err(|error| wrong(error.to_string()))?;
                let url = parsed.to_string();
                Ok(Self { store, uploads, folder, url, directory: None, expected: None })
            }
            other => Err(wrong(format!("archives of {other:?} are not known"))),
        }
    }

    fn local(directory: PathBuf) -> Result<Self, String> {
        let folder = Path::from_absolute_path(&directory).map_err(|error| error.to_string())?;
        // What was uploaded may be trimmed: it has to be on the disk.
        let store = Arc::new(LocalFileSystem::new().with_fsync(true));
        let url = directory.display().to_string();
        let directory = Some(directory);
        Ok(Self { uploads: store.clone(), store, folder, url, directory, expected: None })
    }

    /// The same, which [confirms](PieceStore::confirm) that it has this identity, and that nobody has taken over.
    #[must_use]
    pub fn expecting(self, identity: ArchiveId) -> Self {
        Self { expected: Some(identity), ..self }
    }

    /// Where it is, for people.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// All logs with pieces in it, and those pieces with their lengths in bytes.
    ///
    /// # Errors
    /// When the store can't tell.
    pub async fn logs(&self) -> Result<BTreeMap<LogName, BTreeMap<Piece, u64>>, ArchiveError> {
        self.list_in(&self.folder, None).await
    }

    /// One log's pieces, with their lengths in bytes. They may overlap.
    ///
    /// # Errors
    /// When the store can't tell.
    pub async fn pieces(&self, log: LogName) -> Result<BTreeMap<Piece, u64>, ArchiveError> {
        let mut logs = self.list_in(&self.of_log(log), None).await?;
        Ok(logs.remove(&log).unwrap_or_default())
    }

    /// The pieces in a folder; of those whose names come after another, if one is given.
    async fn list_in(
        &self,
        folder: &Path,
        after: Option<&Path>,
    ) -> Result<BTreeMap<LogName, BTreeMap<Piece, u64>>, ArchiveError> {
        self.require_directory()?;
        let mut logs = BTreeMap::<_, BTreeMap<_, _>>::new();
        let mut objects = match after {
            Some(after) => self.store.list_with_offset(Some(folder), after),
            None => self.store.list(Some(folder)),
        };
        while let Some(object) =
            objects.try_next().await.map_err(|source| self.failed("list", folder, source))?
        {
            if let Some((log, piece)) = self.named(&object.location) {
                logs.entry(log).or_default().insert(piece, object.size);
            }
        }
        Ok(logs)
    }

    /// The piece that an object is by its name, if it is one.
    fn named(&self, object: &Path) -> Option<(LogName, Piece)> {
        let parts: Vec<PathPart<'_>> = object.prefix_match(&self.folder)?.collect();
        let [partition, creation, file] = &parts[..] else {
            return None;
        };
        let log = LogName::parse(partition.as_ref(), creation.as_ref())?;
        Some((log, Piece::parse(file.as_ref())?))
    }

    /// Which archive it is, wherever it is mounted or copied to. `None`: it is empty, or was only written to by
    /// releases that gave archives no identity.
    ///
    /// # Errors
    /// When the store can't tell.
    pub async fn identity(&self) -> Result<Option<ArchiveId>, ArchiveError> {
        match self.read_identity().await {
            Ok(identity) => Ok(Some(identity)),
            Err(ArchiveError::Missing { .. }) => {
                // A bucket that is not there is another matter.
                let mut objects = self.store.list(Some(&self.folder));
                let first = objects.try_next().await;
                first.map_err(|source| self.failed("list", &self.folder, source))?;
                Ok(None)
            }
            Err(error) => Err(error),
        }
    }

    /// Which archive it is. One without an identity gets one now.
    ///
    /// # Errors
    /// When the store can't tell, or takes nothing.
    pub async fn identify(&self) -> Result<ArchiveId, ArchiveError> {
        if let Some(identity) = self.identity().await? {
            return Ok(identity);
        }
        let identity = getrandom::u64().expect("the operating system provides random numbers");
        self.create(IDENTITY, format!("{}\n", ArchiveId(identity))).await?;
        self.read_identity().await
    }

    /// The name of the cluster whose nodes write it, if those of any do.
    ///
    /// # Errors
    /// When the store can't tell.
    pub async fn owner(&self) -> Result<Option<String>, ArchiveError> {
        self.text(OWNER).await
    }

    /// Says that another cluster goes on from what the archive has. The owner's nodes write no more.
    ///
    /// # Errors
    /// When the store takes nothing.
    pub async fn take_over(&self, when: &str) -> Result<(), ArchiveError> {
        self.create(SUCCESSOR, format!("{when}\n")).await
    }

    async fn text(&self, name: &str) -> Result<Option<String>, ArchiveError> {
        let bytes = self.note(name).await?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned()))
    }

    /// An object beside the logs, if it is there.
    pub(crate) async fn note(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        match self.fetch(&self.beside(name), Some(0..LONGEST_NOTE)).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(ArchiveError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Writes an object beside the logs, in place of a former one.
    pub(crate) async fn put_note(&self, name: &str, bytes: Bytes) -> Result<(), ArchiveError> {
        self.put_object(&self.beside(name), bytes).await
    }

    /// The names of the objects in a folder beside the logs.
    pub(crate) async fn notes(&self, folder: &str) -> Result<Vec<String>, ArchiveError> {
        self.require_directory()?;
        let folder = self.beside(folder);
        let objects: Vec<_> = (self.store.list(Some(&folder)).try_collect().await)
            .map_err(|source| self.failed("list", &folder, source))?;
        Ok(objects.iter().filter_map(|one| one.location.filename().map(str::to_owned)).collect())
    }

    fn beside(&self, name: &str) -> Path {
        name.split('/').fold(self.folder.clone(), Path::join)
    }

    async fn put_object(&self, object: &Path, bytes: Bytes) -> Result<(), ArchiveError> {
        self.require_directory()?;
        let written = self.uploads.put(object, bytes.into()).await;
        written.map(drop).map_err(|source| self.failed("write", object, source))
    }

    /// Says that the nodes of this cluster write it, unless it has an owner.
    ///
    /// # Errors
    /// When the store takes nothing.
    pub async fn own(&self, cluster: &str) -> Result<(), ArchiveError> {
        self.create(OWNER, format!("{cluster}\n")).await
    }

    /// Writes an object beside the logs, unless there is one of this name.
    async fn create(&self, name: &str, text: String) -> Result<(), ArchiveError> {
        self.require_directory()?;
        let object = self.folder.clone().join(name);
        let created =
            self.uploads.put_opts(&object, text.clone().into(), PutMode::Create.into()).await;
        match created {
            Err(error) if self.can_not_create(&error) => {
                let written = self.uploads.put(&object, text.into()).await;
                written.map_err(|source| self.failed("write", &object, source))?;
            }
            // Somebody else was first.
            Ok(_) | Err(object_store::Error::AlreadyExists { .. }) => {}
            Err(source) => return Err(self.failed("write", &object, source)),
        }
        Ok(())
    }

    async fn fetch(&self, object: &Path, range: Option<Range<u64>>) -> Result<Bytes, ArchiveError> {
        self.require_directory()?;
        let failed = |source| self.failed("read", object, source);
        let options = GetOptions { range: range.clone().map(Into::into), ..GetOptions::default() };
        match self.store.get_opts(object, options).await {
            Ok(GetResult { payload: GetResultPayload::File(file, _), range, .. }) => {
                let read = tokio::task::spawn_blocking(move || read_part(file, range)).await;
                let read = read.unwrap_or_else(|ended| Err(ended.into()));
                let store = "directory";
                read.map_err(|why| {
                    failed(object_store::Error::Generic { store, source: why.into() })
                })
            }
            Ok(found) => found.bytes().await.map_err(failed),
            // Stores refuse a range that begins beyond the object. That is for its reader to judge.
            Err(source @ object_store::Error::Generic { .. }) if is_beyond(&source) => {
                range.map(|_| Bytes::new()).ok_or_else(|| failed(source))
            }
            Err(source) => Err(failed(source)),
        }
    }

    async fn read_identity(&self) -> Result<ArchiveId, ArchiveError> {
        let object = self.folder.clone().join(IDENTITY);
        let bytes = self.fetch(&object, None).await?;
        let digits = std::str::from_utf8(&bytes).unwrap_or_default().trim();
        let number = (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok()).flatten();
        number.map(ArchiveId).ok_or_else(|| {
            let reason = "it is to say which archive this is, in 16 hexadecimal digits".to_owned();
            let source = StreamError::Damaged { offset: 0, reason };
            ArchiveError::Damaged { object: self.shown(&object), source }
        })
    }

    /// Whether an error says that the store can't write an object only where there is none: some file systems
    /// can't, and some servers.
    fn can_not_create(&self, error: &object_store::Error) -> bool {
        use object_store::Error::{AlreadyExists, NotImplemented, NotSupported};
        match error {
            AlreadyExists { .. } => false,
            NotImplemented { .. } | NotSupported { .. } => true,
            error => self.directory.is_some() || error.to_string().contains("NotImplemented"),
        }
    }

    /// Where a piece is, for people.
    pub fn place(&self, log: LogName, piece: Piece) -> String {
        self.shown(&self.object(log, piece))
    }

    fn of_log(&self, log: LogName) -> Path {
        let [partition, creation] = log.folders();
        self.folder.clone().join(partition).join(creation)
    }

    fn object(&self, log: LogName, piece: Piece) -> Path {
        self.of_log(log).join(piece.file_name())
    }

    /// A store without folders lists nothing where a directory is missing; that is not the same.
    fn require_directory(&self) -> Result<(), ArchiveError> {
        match &self.directory {
            Some(directory) if !directory.is_dir() => Err(ArchiveError::Absent(directory.clone())),
            _ => Ok(()),
        }
    }

    fn shown(&self, object: &Path) -> String {
        let below: Vec<_> = object.prefix_match(&self.folder).into_iter().flatten().collect();
        let below = below.iter().map(AsRef::as_ref).collect::<Vec<_>>().join("/");
        [self.url.trim_end_matches('/'), &below].join("/")
    }

    fn failed(
        &self,
        action: &'static str,
        object: &Path,
        source: object_store::Error,
    ) -> ArchiveError {
        ArchiveError::of_store(self.directory.is_some(), action, self.shown(object), source)
    }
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
        false => Err(io::ErrorKind::UnexpectedEof.into()),
    }
}

impl PieceStore for Archive {
    type Error = ArchiveError;

    async fn list(&self, log: LogName, from: TransactionId) -> Result<Vec<Piece>, ArchiveError> {
        let after = self.of_log(log).join(format!("{:020}", from.0));
        let after = Some(&after).filter(|_| from > TransactionId::FIRST);
        let mut logs = self.list_in(&self.of_log(log), after).await?;
        Ok(logs.remove(&log).unwrap_or_default().into_keys().collect())
    }

    async fn get(
        &self,
        log: LogName,
        piece: Piece,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, ArchiveError> {
        self.fetch(&self.object(log, piece), range).await
    }

    async fn put(&self, log: LogName, piece: Piece, bytes: Bytes) -> Result<(), ArchiveError> {
        self.put_object(&self.object(log, piece), bytes).await
    }

    async fn remove(&self, log: LogName, piece: Piece) -> Result<(), ArchiveError> {
        let object = self.object(log, piece);
        match self.store.delete(&object).await {
            Ok(()) | Err(object_store::Error::NotFound { .. }) => Ok(()),
            Err(source) => Err(self.failed("remove", &object, source)),
        }
    }

    async fn confirm(&self) -> Result<(), ArchiveError> {
        let Some(expected) = self.expected else { return Ok(()) };
        let url = self.url.clone();
        if self.identity().await? != Some(expected) {
            return Err(ArchiveError::Replaced { url, expected });
        }
        let taken_over = self.text(SUCCESSOR).await?;
        taken_over.map_or(Ok(()), |when| Err(ArchiveError::TakenOver { url, when }))
    }

    fn damaged(&self, log: LogName, piece: Piece, source: StreamError) -> ArchiveError {
        ArchiveError::Damaged { object: self.place(log, piece), source }
    }

    fn is_of_piece(error: &ArchiveError) -> bool {
        error.is_of_object()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{LOG, piece};

    #[tokio::test]
    async fn what_is_written_is_listed_and_read_back() {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
        assert!(archive.pieces(LOG).await.unwrap().is_empty());
        for ids in [0..10, 10..14, 8..12] {
            let (name, bytes) = piece(ids);
            archive.write(LOG, name, bytes.clone()).await.unwrap();
            let sound = archive.read(LOG, name).await.unwrap();
            assert_eq!((sound.piece(), sound.bytes()), (name, bytes.len()));
        }
        std::fs::write(directory.path().join("notes.txt"), "of somebody else").unwrap();
        let logs = archive.logs().await.unwrap();
        assert_eq!(logs.keys().collect::<Vec<_>>(), [&LOG]);
        let pieces: Vec<_> = logs[&LOG].keys().map(|piece| (piece.first.0, piece.last.0)).collect();
        assert_eq!(pieces, [(0, 9), (8, 11), (10, 13)]);
        let later = archive.list(LOG, TransactionId(8)).await.unwrap();
        assert_eq!(later.len(), 2, "{later:?}");
        let again = Archive::open(Url::from_file_path(directory.path()).unwrap().as_ref());
        assert_eq!(again.unwrap().pieces(LOG).await.unwrap(), logs[&LOG]);
    }

    #[tokio::test]
    async fn a_changed_object_is_named() {
        let directory = tempfile::tempdir().unwrap();
        let archive = Archive::open(directory.path().to_str().unwrap()).unwrap();
        let (name, bytes) = piece(0..3);
        archive.write(LOG, name, bytes).await.unwrap();
        let place = archive.place(LOG, name);
        std::fs::write(&place, b"WALTZARC and something else").unwrap();
        let error = archive.read(LOG, name).await.unwrap_err().to_string();
        assert!(error.contains(&place) && error.contains("version"), "{error}");
        std::fs::write(&place, b"").unwrap();
        assert_eq!(archive.get(LOG, name, Some(0..9)).await.unwrap(), "", "it ends before that");
        std::fs::remove_file(&place).unwrap();
        let error = archive.read(LOG, name).await.unwrap_err().to_string();
        assert!(error.contains(&place), "{error}");
    }

    #[tokio::test]
    async fn a_directory_that_is_not_there_is_no_empty_archive() {
        let directory = tempfile::tempdir().unwrap();
        let absent = directory.path().join("absent");
        let archive = Archive::open(absent.to_str().unwrap()).unwrap();
        assert!(
            matches!(archive.pieces(LOG).await, Err(ArchiveError::Absent(path)) if path == absent)
        );
        let (name, bytes) = piece(0..3);
        assert!(matches!(archive.write(LOG, name, bytes).await, Err(ArchiveError::Absent(_))));
    }

    #[tokio::test]
    async fn a_directory_may_be_named_by_way_of_another_one() {
        let directory = tempfile::tempdir().unwrap();
        for name in ["archive", "beside"] {
            std::fs::create_dir(directory.path().join(name)).unwrap();
        }
        let around = directory.path().join("beside/../archive");
        let archive = Archive::open(around.to_str().unwrap()).unwrap();
        let (name, bytes) = piece(0..3);
        archive.write(LOG, name, bytes).await.unwrap();
        let direct = Archive::open(directory.path().join("archive").to_str().unwrap()).unwrap();
        assert_eq!(direct.pieces(LOG).await.unwrap().len(), 1);
        let absent = directory.path().join("beside/../absent");
        let error = Archive::open(absent.to_str().unwrap()).unwrap_err();
        assert!(matches!(error, ArchiveError::Absent(_)), "{error}");
    }

    #[tokio::test]
    async fn an_archive_gets_one_identity_for_good() {
        let directory = tempfile::tempdir().unwrap();
        let open = || Archive::open(directory.path().to_str().unwrap()).unwrap();
        let (name, bytes) = piece(0..3);
        open().write(LOG, name, bytes).await.unwrap();
        assert_eq!(open().identity().await.unwrap(), None, "a former release has written to it");
        let (one, other) = (open(), open());
        let (one, other) = tokio::join!(one.identify(), other.identify());
        let identity = one.unwrap();
        assert_eq!((other.unwrap(), open().identify().await.unwrap()), (identity, identity));
        assert_eq!(open().identity().await.unwrap(), Some(identity));
        assert_eq!(open().logs().await.unwrap().len(), 1);
        let file = directory.path().join(IDENTITY);
        assert_eq!(std::fs::read_to_string(&file).unwrap(), format!("{identity}\n"));
        std::fs::write(&file, "mine").unwrap();
        let error = open().identify().await.unwrap_err().to_string();
        assert!(error.contains("archive-id") && error.contains("16 hexadecimal"), "{error}");
    }

    #[test]
    fn what_names_no_archive_is_refused() {
        for url in ["", "ftp://host/folder", "s3://", "file://host/folder", "http://["] {
            let error = Archive::open(url).unwrap_err().to_string();
            assert!(
                error.contains(&format!("{url:?}")) && error.contains("s3://BUCKET"),
                "{error}"
            );
        }
    }
}
