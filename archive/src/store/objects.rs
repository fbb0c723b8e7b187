//! The store of an archive: it lists, reads, writes and removes pieces.

use std::fmt;
use std::future::Future;
use std::ops::Range;

use bytes::Bytes;
use waltz_core::id::TransactionId;

use crate::format::object::{ArchiveObject, LogName};
use crate::format::stream::StreamError;
use crate::format::verified::VerifiedObject;

/// Where pieces are.
pub trait ObjectSource: Send + Sync + 'static {
    /// Why it can't be asked, or a piece is not sound.
    type Error: fmt::Display + Send;

    /// The pieces of one log that begin with this id or later. They may overlap.
    fn list(
        &self,
        log: LogName,
        from: TransactionId,
    ) -> impl Future<Output = Result<Vec<ArchiveObject>, Self::Error>> + Send;

    /// A piece's bytes within a range, as far as it has any; without a range all of them.
    fn get(
        &self,
        log: LogName,
        piece: ArchiveObject,
        range: Option<Range<u64>>,
    ) -> impl Future<Output = Result<Bytes, Self::Error>> + Send;

    /// Stores a piece, in place of one with the same ids.
    fn put(
        &self,
        log: LogName,
        piece: ArchiveObject,
        bytes: Bytes,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Removes a piece, if it is there.
    fn remove(
        &self,
        log: LogName,
        piece: ArchiveObject,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// Makes sure that it is still the archive that it was, and not an empty directory in its place.
    fn confirm(&self) -> impl Future<Output = Result<(), Self::Error>> + Send;

    /// The error that a piece is not sound.
    fn damaged(&self, log: LogName, piece: ArchiveObject, source: StreamError) -> Self::Error;

    /// Whether an error tells of one piece, and not of the store: it is missing or damaged.
    fn is_of_piece(error: &Self::Error) -> bool;

    /// Reads a piece, and verifies all of it.
    fn read(
        &self,
        log: LogName,
        piece: ArchiveObject,
    ) -> impl Future<Output = Result<VerifiedObject, Self::Error>> + Send {
        async move {
            let sound = VerifiedObject::verify(log, piece, self.get(log, piece, None).await?);
            sound.map_err(|source| self.damaged(log, piece, source))
        }
    }

    /// Writes a piece, then reads it back and verifies it.
    fn write(
        &self,
        log: LogName,
        piece: ArchiveObject,
        bytes: Bytes,
    ) -> impl Future<Output = Result<(), Self::Error>> + Send {
        async move {
            self.put(log, piece, bytes).await?;
            let checked = VerifiedObject::check(log, piece, &self.get(log, piece, None).await?);
            checked.map_err(|source| self.damaged(log, piece, source))
        }
    }
}
