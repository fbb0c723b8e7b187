//! The findings of an archive's verification, divided into failures and warnings.

use std::fmt;

use waltz_core::id::IdRange;
use waltz_core::time::WallTime;

use crate::format::object::LogName;
use crate::manifest::name_of;

/// Something that is wrong with an archive, or that its operator should know.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Finding {
    /// An object or a manifest can't be read or fails its checksum. The text names it.
    Unreadable(String),
    /// No object holds a range of transactions.
    Gap(Gap),
    /// The location has neither an `archive-id` nor any other object of an archive.
    NoArchive,
    /// `archive-id` is missing, although the archive's writer creates one.
    NoIdentity,
    /// Nodes write the archive, and it has no manifest at all.
    NoManifests,
    /// `newest.catalog` is missing.
    NoRestorePoint,
    /// `newest.catalog` is not written yet, because the nodes are still uploading the existing logs.
    FirstUpload,
    /// No earlier manifest has the logs and settings that `newest.catalog` has.
    ManifestMissing,
    /// The manifest of this time is missing, and a later one names it as its predecessor.
    ManifestLost(WallTime),
}

/// A range of transactions that no object holds.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Gap {
    /// The folder of the partition's objects.
    pub folder: LogName,
    /// The name of the log, if a manifest has it.
    pub log: Option<String>,
    /// The transactions.
    pub ids: IdRange,
    /// What the manifests say about them.
    pub cause: GapCause,
}

/// Why an archive may lack transactions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum GapCause {
    /// They should be there: an object is lost, or they were trimmed without being archived.
    Lost,
    /// The log was excluded from archiving at the time.
    Excluded,
    /// They are the last ones of a log that was deleted or forked, possibly before they were archived.
    Abandoned,
}

impl Finding {
    /// Whether verification fails because of this finding. Otherwise it is a warning.
    pub fn is_failure(&self, accept_gaps: bool) -> bool {
        match self {
            Self::Gap(gap) => gap.cause == GapCause::Lost && !accept_gaps,
            Self::ManifestLost(_) => !accept_gaps,
            Self::FirstUpload => false,
            _ => true,
        }
    }
}

impl fmt::Display for Finding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::Gap(gap) => return gap.fmt(f),
            Self::ManifestLost(time) => {
                return write!(
                    f,
                    "the manifest {} is missing, so the times between its neighbours can't be restored: \
                     put it back. If it is gone for good, --accept-gap makes this a warning",
                    name_of(*time)
                );
            }
            Self::Unreadable(error) => error,
            Self::NoArchive => {
                "there is no archive here, neither an `archive-id` nor any transactions: check the \
                 address, and that the volume is mounted"
            }
            Self::NoIdentity => {
                "the object `archive-id` is missing: put it back, and exempt the archive from the \
                 store's lifecycle rules"
            }
            Self::NoManifests => {
                "the manifests (cluster/*.catalog) are missing, so the archive can't be restored: put \
                 them back. Nodes that have just begun to archive write them within archive.lag"
            }
            Self::NoRestorePoint => {
                "the manifest cluster/newest.catalog is missing, so the archive has no restore point: \
                 put it back. Running nodes write it within archive.lag of the next append"
            }
            Self::FirstUpload => {
                "the archive has no restore point yet (cluster/newest.catalog): it does not have all \
                 transactions that the logs had when the nodes began to archive"
            }
            Self::ManifestMissing => {
                "a manifest cluster/TIME.catalog is missing: none has the logs and settings of \
                 cluster/newest.catalog. Put it back; without it, a restore to an earlier time may get \
                 the wrong logs"
            }
        })
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { folder, log, ids: IdRange { first, last }, cause } = self;
        write!(f, "transactions {first} to {last} of partition {}", folder.partition.0)?;
        if let Some(log) = log {
            write!(f, " of log {log}")?;
        }
        let explanation = match cause {
            GapCause::Lost => {
                "put their objects back. If they were trimmed without being archived, --accept-gap \
                 makes this a warning"
            }
            GapCause::Excluded => "the log was excluded from archiving",
            GapCause::Abandoned => {
                "the log was deleted or forked before they were archived, or their objects are lost"
            }
        };
        write!(f, " are missing from {folder}: {explanation}")
    }
}
