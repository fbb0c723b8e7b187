//! Errors from validating the header of a journal segment.

use thiserror::Error;

/// Why a file is not a segment of this journal.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum HeaderError {
    /// The file does not begin with a segment's magic number.
    #[error("it is not a segment, or its first and its last block are damaged")]
    Magic,
    /// The format version is not one that this program reads.
    #[error(
        "its format version is {0} and this program reads versions 3 to 6; run the program that wrote it"
    )]
    Version(u32),
    /// The header is corrupt.
    #[error("its header is damaged (checksum {found:08x}, computed {computed:08x})")]
    Checksum {
        /// The stored checksum.
        found: u32,
        /// The checksum computed from the bytes that were read.
        computed: u32,
    },
    /// The declared segment size is invalid.
    #[error("its header declares an invalid segment size of {0} bytes")]
    Layout(u32),
    /// The segment belongs to another cluster, node or disk, or has unexpected segment numbers.
    #[error(
        "its header has {what} {found}, expected {expected}; check that the configuration and the \
         data directory match"
    )]
    Foreign {
        /// The name of the field that differs.
        what: &'static str,
        /// The value in the header.
        found: String,
        /// The expected value.
        expected: String,
    },
}

impl HeaderError {
    /// Whether the error indicates corruption. Otherwise the file belongs to another journal or program version.
    pub fn is_damage(&self) -> bool {
        matches!(self, Self::Magic | Self::Checksum { .. } | Self::Layout(_))
    }
}
