//! `Archive`, the handle to an archive in a local directory or in S3. It opens the store, maps archive objects to paths
//! under one prefix, and reads and writes the archive's id, owner and successor.

pub(crate) mod batches;
pub(crate) mod credentials;
mod deadline;
mod directory;
mod identity;
mod index_files;
pub(crate) mod objects;
pub(crate) mod relocation;
mod requests;
mod retry;
#[cfg_attr(not(feature = "s3"), path = "s3_absent.rs")]
mod s3;
#[cfg(all(test, feature = "s3"))]
mod s3_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::fmt::Display;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Component, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::Bytes;
use object_store::local::LocalFileSystem;
use object_store::path::{Path, PathPart};
use object_store::{ObjectMeta, ObjectStore};
use waltz_core::id::{ArchiveId, TransactionId};
use waltz_core::planted::Planted;
use waltz_core::text::secret::redact;

use crate::error::ArchiveError;
use crate::format::object::{ArchiveObject, LogName};
use crate::format::stream::StreamError;
use crate::statistics::ArchiveStatistics;
use crate::store::batches::BatchCache;
use crate::store::credentials::parse_without_credentials;
use crate::store::deadline::ATTEMPTS;
use crate::store::directory::{Directory, IfExists};
use crate::store::objects::ObjectSource;
use crate::store::requests::of_disk;
use crate::store::retry::Requests;

/// The object that says which archive it is, in 16 hexadecimal digits.
const IDENTITY: &str = "archive-id";
/// The object that names the cluster whose nodes write the archive.
const OWNER: &str = "archive-owner";
/// The object that says when another cluster has taken over from that one.
pub(crate) const SUCCESSOR: &str = "archive-successor";
/// The size limit for metadata objects, such as manifests.
const LONGEST_NOTE: u64 = 64 << 20;
/// An open archive. Clones share it.
#[derive(Debug, Clone)]
pub struct Archive {
    store: Arc<dyn ObjectStore>,
    requests: Requests,
    /// The folder of it.
    folder: Path,
    /// Where that is, for people.
    url: String,
    /// A local one's directory.
    directory: Option<PathBuf>,
    /// Which archive it has to be.
    expected: Option<ArchiveId>,
    /// Whether an empty place would mean that the archive is unmounted or removed, rather than not written yet.
    is_in_use: Arc<AtomicBool>,
    batches: Arc<BatchCache>,
    /// Whether the sections of batches count as objects.
    reads_batches: bool,
    /// Draws the id of a new archive, and the names of batches.
    random: fn() -> u64,
    /// The rule that users of this archive break, in simulations.
    pub(crate) planted: Planted,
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
        let wrong = |reason: String| ArchiveError::Url { url: redact(url).into_owned(), reason };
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
        let parsed = parse_without_credentials(url).map_err(wrong)?;
        match parsed.scheme() {
            "file" => {
                let directory = parsed.to_file_path();
                let directory =
                    directory.map_err(|()| wrong("it is not a valid path".to_owned()))?;
                Self::local(directory).map_err(wrong)
            }
            "s3" => {
                let store = s3::connect(&parsed, variables).map_err(wrong)?;
                let folder = Path::from_url_path(parsed.path());
                let folder = folder.map_err(|error| wrong(error.to_string()))?;
                let url = parsed.to_string();
                let requests =
                    Requests { deadlines: Some(Arc::default()), statistics: Arc::default() };
                Ok(Self { requests, url, ..Self::in_store(store, folder, identity::random) })
            }
            other => Err(wrong(format!("the scheme {other:?} is not supported"))),
        }
    }

    fn local(directory: PathBuf) -> Result<Self, String> {
        let folder = Path::from_absolute_path(&directory).map_err(|error| error.to_string())?;
        let store = Arc::new(LocalFileSystem::new());
        let url = directory.display().to_string();
        let directory = Some(directory);
        Ok(Self { url, directory, ..Self::in_store(store, folder, identity::random) })
    }

    /// An archive in a folder of any store. Its requests have no timeout. `random` draws its id if it has none.
    pub fn in_store(store: Arc<dyn ObjectStore>, folder: Path, random: fn() -> u64) -> Self {
        let requests = Requests { deadlines: None, statistics: Arc::default() };
        let (url, planted) = (folder.to_string(), Planted::NONE);
        Self {
            store,
            requests,
            folder,
            url,
            directory: None,
            expected: None,
            is_in_use: Arc::default(),
            batches: Arc::default(),
            reads_batches: true,
            random,
            planted,
        }
    }

    /// The same archive, whose users break this rule in a simulation.
    #[must_use]
    pub fn with_planted(self, planted: Planted) -> Self {
        Self { planted, ..self }
    }

    /// The same archive, which counts its stalled requests in `statistics`.
    #[must_use]
    pub fn counting_in(mut self, statistics: Arc<ArchiveStatistics>) -> Self {
        self.requests.statistics = statistics;
        self
    }

    /// The same archive, whose small requests time out after `latency` at first.
    #[cfg(all(test, feature = "s3"))]
    pub(crate) fn with_latency(mut self, latency: std::time::Duration) -> Self {
        self.requests.deadlines = Some(Arc::new(crate::store::deadline::Deadlines::new(latency)));
        self
    }

    /// The same, which [confirms](ObjectSource::confirm) that it has this identity, and that nobody has taken over.
    /// A directory without this identity is neither written nor listed.
    #[must_use]
    pub fn expecting(self, identity: ArchiveId) -> Self {
        Self { expected: Some(identity), ..self }
    }

    /// The same archive, of which the caller knows that it is written. Its readers don't take an empty place for a gap.
    #[must_use]
    pub fn in_use(self) -> Self {
        Self { is_in_use: Arc::new(true.into()), ..self }
    }

    /// Where it is, for people.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// Lists the archive objects of all logs, with their sizes in bytes.
    ///
    /// # Errors
    /// When the listing fails.
    pub async fn logs(
        &self,
    ) -> Result<BTreeMap<LogName, BTreeMap<ArchiveObject, u64>>, ArchiveError> {
        let batches = self.visible_batches().await?;
        let mut logs = self.list_in(&self.folder, None).await?;
        for section in batches.iter().flat_map(|batch| &batch.sections) {
            logs.entry(section.log).or_default().insert(section.object, section.bytes());
        }
        Ok(logs)
    }

    /// One log's objects, with their lengths in bytes. They may overlap.
    ///
    /// # Errors
    /// When the store can't tell.
    pub async fn pieces(&self, log: LogName) -> Result<BTreeMap<ArchiveObject, u64>, ArchiveError> {
        self.objects_from(log, TransactionId::FIRST).await
    }

    /// One log's objects that begin with this id or later, in batches and in its folder.
    async fn objects_from(
        &self,
        log: LogName,
        from: TransactionId,
    ) -> Result<BTreeMap<ArchiveObject, u64>, ArchiveError> {
        let batches = self.visible_batches().await?;
        let after =
            (from > TransactionId::FIRST).then(|| self.of_log(log).join(format!("{:020}", from.0)));
        let mut objects =
            self.list_in(&self.of_log(log), after.as_ref()).await?.remove(&log).unwrap_or_default();
        let sections = batches.iter().flat_map(|batch| batch.sections_of(log));
        objects.extend(
            sections.filter(|one| one.object.first >= from).map(|one| (one.object, one.bytes())),
        );
        Ok(objects)
    }

    /// The objects in a folder; of those whose names come after another, if one is given.
    async fn list_in(
        &self,
        folder: &Path,
        after: Option<&Path>,
    ) -> Result<BTreeMap<LogName, BTreeMap<ArchiveObject, u64>>, ArchiveError> {
        let mut logs = BTreeMap::<_, BTreeMap<_, _>>::new();
        let named = |object: ObjectMeta| Some((self.named(&object.location)?, object.size));
        for ((log, name), bytes) in self.select(folder, after, usize::MAX, named).await? {
            logs.entry(log).or_default().insert(name, bytes);
        }
        Ok(logs)
    }

    /// Fails if the bucket or directory does not exist or can't be listed.
    pub(crate) async fn check_listable(&self) -> Result<(), ArchiveError> {
        self.is_empty().await.map(drop)
    }

    async fn is_empty(&self) -> Result<bool, ArchiveError> {
        Ok(self.select(&self.folder, None, 1, |_| Some(())).await?.is_empty())
    }

    /// Parses a path as the name of an archive object.
    fn named(&self, object: &Path) -> Option<(LogName, ArchiveObject)> {
        let parts: Vec<PathPart<'_>> = object.prefix_match(&self.folder)?.collect();
        let [partition, creation, file] = &parts[..] else {
            return None;
        };
        let log = LogName::parse(partition.as_ref(), creation.as_ref())?;
        Some((log, ArchiveObject::parse(file.as_ref())?))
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
                self.check_listable().await?;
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
        self.create(IDENTITY, ArchiveId((self.random)())).await?;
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
        self.create(SUCCESSOR, when).await.map(drop)
    }

    async fn text(&self, name: &str) -> Result<Option<String>, ArchiveError> {
        let bytes = self.note(name).await?;
        Ok(bytes.map(|bytes| String::from_utf8_lossy(&bytes).trim().to_owned()))
    }

    /// An object beside the logs, if it is there.
    pub(crate) async fn note(&self, name: &str) -> Result<Option<Bytes>, ArchiveError> {
        match self.required_note(name).await {
            Ok(bytes) => Ok(Some(bytes)),
            Err(ArchiveError::Missing { .. }) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// An object beside the logs that has to be there.
    pub(crate) async fn required_note(&self, name: &str) -> Result<Bytes, ArchiveError> {
        self.fetch(&self.beside(name), Some(0..LONGEST_NOTE)).await
    }

    /// Writes or replaces a metadata object.
    pub(crate) async fn put_note(&self, name: &str, bytes: Bytes) -> Result<(), ArchiveError> {
        self.put_object(&self.beside(name), bytes, IfExists::Replaced).await
    }

    pub(crate) async fn remove_note(&self, name: &str) -> Result<(), ArchiveError> {
        self.delete(&self.beside(name)).await
    }

    /// The names of the objects in a folder beside the logs.
    pub(crate) async fn notes(&self, folder: &str) -> Result<Vec<String>, ArchiveError> {
        let name = |object: ObjectMeta| object.location.filename().map(str::to_owned);
        self.select(&self.beside(folder), None, usize::MAX, name).await
    }

    fn beside(&self, name: &str) -> Path {
        name.split('/').fold(self.folder.clone(), Path::join)
    }

    /// Says that the nodes of this cluster write it, unless it has an owner.
    ///
    /// # Errors
    /// When the store takes nothing.
    pub async fn own(&self, cluster: &str) -> Result<(), ArchiveError> {
        self.create(OWNER, cluster).await.map(drop)
    }

    /// Writes a line into an object beside the logs, unless there is one of this name. Returns the line that the object
    /// has afterwards.
    ///
    /// Only that read shows who has won. S3 also refuses the write while another one is in flight, which may then fail.
    async fn create(&self, name: &str, line: impl Display) -> Result<String, ArchiveError> {
        let (object, bytes) = (self.beside(name), Bytes::from(format!("{line}\n")));
        for attempt in 0..ATTEMPTS {
            self.put_object(&object, bytes.clone(), IfExists::Stays).await?;
            match self.text(name).await? {
                Some(stored) => return Ok(stored),
                None => self.requests.back_off(attempt).await,
            }
        }
        let reason = "it keeps reporting a conflicting write, and has no such object";
        let source = object_store::Error::Generic { store: "archive", source: reason.into() };
        Err(self.failed("write", &object, source))
    }

    async fn read_identity(&self) -> Result<ArchiveId, ArchiveError> {
        let object = self.folder.clone().join(IDENTITY);
        let bytes = self.fetch(&object, None).await?;
        identity_in(&bytes).ok_or_else(|| {
            let reason = "it must contain the archive's id as 16 hexadecimal digits".to_owned();
            let source = StreamError::Damaged { offset: 0, reason };
            ArchiveError::Damaged { object: self.shown(&object), source }
        })
    }

    /// The location of an archive object, for messages.
    pub fn place(&self, log: LogName, object: ArchiveObject) -> String {
        self.shown(&self.holder(log, object))
    }

    /// The location of the batch that contains these records, or else of their own object.
    fn holder(&self, log: LogName, object: ArchiveObject) -> Path {
        self.batch_with(log, object).unwrap_or_else(|| self.object(log, object))
    }

    fn of_log(&self, log: LogName) -> Path {
        let [partition, creation] = log.folders();
        self.folder.clone().join(partition).join(creation)
    }

    fn object(&self, log: LogName, object: ArchiveObject) -> Path {
        self.of_log(log).join(object.file_name())
    }

    /// A local one's directory, if it is there and is the expected archive. A listing would only be empty if not.
    fn in_place(&self) -> Result<Option<Directory>, ArchiveError> {
        let Some(path) = &self.directory else { return Ok(None) };
        let failed = |why: io::Error| match why.kind() {
            ErrorKind::NotFound | ErrorKind::NotADirectory => ArchiveError::Absent(path.clone()),
            _ => self.failed("open", &self.folder, of_disk(why)),
        };
        let directory = Directory::open(path).map_err(failed)?;
        if let Some(expected) = self.expected
            && identity_in(&directory.read(IDENTITY, 64).map_err(failed)?) != Some(expected)
        {
            return Err(ArchiveError::Replaced { url: self.url.clone(), expected });
        }
        Ok(Some(directory))
    }

    /// An object's name within the folder.
    fn below(&self, object: &Path) -> String {
        let parts: Vec<_> = object.prefix_match(&self.folder).into_iter().flatten().collect();
        parts.iter().map(AsRef::as_ref).collect::<Vec<_>>().join("/")
    }

    fn shown(&self, object: &Path) -> String {
        [self.url.trim_end_matches('/'), &self.below(object)].join("/")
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

fn identity_in(bytes: &[u8]) -> Option<ArchiveId> {
    let digits = std::str::from_utf8(bytes).ok()?.trim();
    u64::from_str_radix(digits, 16).ok().filter(|_| digits.len() == 16).map(ArchiveId)
}

impl ObjectSource for Archive {
    type Error = ArchiveError;

    async fn list(
        &self,
        log: LogName,
        from: TransactionId,
    ) -> Result<Vec<ArchiveObject>, ArchiveError> {
        let objects = self.objects_from(log, from).await?;
        self.is_in_use.fetch_or(!objects.is_empty(), Ordering::Relaxed);
        Ok(objects.into_keys().collect())
    }

    async fn get(
        &self,
        log: LogName,
        object: ArchiveObject,
        range: Option<Range<u64>>,
    ) -> Result<Bytes, ArchiveError> {
        match self.get_batched(log, object).await {
            Ok(Some(bytes)) => {
                let Range { start, end } = range.unwrap_or(0..u64::MAX);
                let within = |offset: u64| offset.min(bytes.len() as u64) as usize;
                Ok(bytes.slice(within(start)..within(end)))
            }
            Ok(None) => self.fetch(&self.object(log, object), range).await,
            Err(error) => self.fetch(&self.object(log, object), range).await.map_err(|_| error),
        }
    }

    async fn put(
        &self,
        log: LogName,
        object: ArchiveObject,
        bytes: Bytes,
    ) -> Result<(), ArchiveError> {
        self.put_object(&self.object(log, object), bytes, IfExists::Replaced).await
    }

    async fn remove(&self, log: LogName, object: ArchiveObject) -> Result<(), ArchiveError> {
        self.delete(&self.object(log, object)).await
    }

    async fn confirm(&self) -> Result<(), ArchiveError> {
        let Some(expected) = self.expected else { return Ok(()) };
        let url = self.url.clone();
        if self.identity().await? != Some(expected) {
            return Err(ArchiveError::Replaced { url, expected });
        }
        let taken_over = self.successor().await?;
        taken_over.map_or(Ok(()), |when| Err(ArchiveError::TakenOver { url, when }))
    }

    async fn confirm_gap(&self) -> Result<(), ArchiveError> {
        self.successor().await?;
        let missing = match self.required_note(IDENTITY).await {
            Err(missing @ ArchiveError::Missing { .. }) => missing,
            read => return read.map(drop),
        };
        // 0.1.0 (01b2313) wrote archives without an id.
        let is_gone = self.is_in_use.load(Ordering::Relaxed) && self.is_empty().await?;
        if is_gone || self.is_incoming().await? { Err(missing) } else { Ok(()) }
    }

    fn damaged(&self, log: LogName, object: ArchiveObject, source: StreamError) -> ArchiveError {
        ArchiveError::Damaged { object: self.place(log, object), source }
    }

    fn is_object_error(error: &ArchiveError) -> bool {
        error.is_of_object()
    }
}
