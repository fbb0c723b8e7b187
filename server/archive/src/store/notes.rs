//! Reads and writes the metadata objects beside an archive's logs, such as its id, owner, successor and manifests.

use std::fmt::Display;

use bytes::Bytes;
use object_store::ObjectMeta;
use object_store::path::Path;
use waltz_core::id::ArchiveId;

use super::directory::IfExists;
use super::retry::CONFLICT_ATTEMPTS;
use super::{Archive, IDENTITY, OWNER, SUCCESSOR, identity_in};
use crate::error::ArchiveError;
use crate::format::stream::StreamError;
use crate::planted::ArchiveBug;

/// The size limit for metadata objects, such as manifests.
const LONGEST_NOTE: u64 = 64 << 20;

impl Archive {
    /// Which archive it is, wherever it is mounted or copied to. `None`: it is empty, or only 0.1.0 (01b2313) has
    /// written to it, which gave archives no identity.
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

    pub(crate) async fn text(&self, name: &str) -> Result<Option<String>, ArchiveError> {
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

    pub(crate) fn beside(&self, name: &str) -> Path {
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
    pub(crate) async fn create(
        &self,
        name: &str,
        line: impl Display,
    ) -> Result<String, ArchiveError> {
        let object = self.beside(name);
        let bytes = Bytes::from(format!("{line}\n"));
        for attempt in 0..CONFLICT_ATTEMPTS {
            self.put_object(&object, bytes.clone(), IfExists::Stays).await?;
            if self.planted.has(ArchiveBug::ConflictIsWritten) {
                return Ok(line.to_string());
            }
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
}
