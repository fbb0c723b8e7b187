//! Translates [`HoldsChange`] to and from protocol 14, which has no variants for the deletion of a log. It adds and
//! removes the special archive hold that stores the attempt.

use super::HoldsChange;
use super::stored::{DELETION, deletion_attempt, deletion_name};

impl HoldsChange {
    /// Returns the change in the form that a peer of protocol 14 understands.
    #[must_use]
    pub(crate) fn into_protocol_14(self) -> Self {
        match self {
            Self::BeginDeletion { log, attempt } => {
                Self::Archive { log, consumer: deletion_name(&attempt), hold: DELETION }
            }
            Self::CancelDeletion { log, attempt } => {
                Self::RemoveArchive { log, consumer: deletion_name(&attempt), is_registered: false }
            }
            other => other,
        }
    }

    /// Returns what a change means that a peer of protocol 14 has sent.
    #[must_use]
    pub(crate) fn from_protocol_14(change: Self) -> Self {
        match &change {
            Self::Archive { log, consumer, .. } => deletion_attempt(consumer)
                .map(|attempt| Self::BeginDeletion { log: *log, attempt: attempt.to_owned() }),
            Self::RemoveArchive { log, consumer, .. } => deletion_attempt(consumer)
                .map(|attempt| Self::CancelDeletion { log: *log, attempt: attempt.to_owned() }),
            _ => None,
        }
        .unwrap_or(change)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::ArchiveHold;
    use crate::id::{ArchiveId, LogId};

    const LOG: LogId = LogId(3);

    /// Release 0.1.5 wrote these bytes.
    #[test]
    fn deletions_travel_as_archive_holds() {
        let attempt = || "b7".to_owned();
        for (change, golden) in [
            (
                HoldsChange::BeginDeletion { log: LOG, attempt: attempt() },
                "0103135f5f77616c747a2e64656c6574696f6e2e6237ffffffffffffffffff0100",
            ),
            (
                HoldsChange::CancelDeletion { log: LOG, attempt: attempt() },
                "0303135f5f77616c747a2e64656c6574696f6e2e623700",
            ),
        ] {
            let sent = postcard::to_stdvec(&change.clone().into_protocol_14()).unwrap();
            assert_eq!(hex::encode(&sent), golden);
            assert_eq!(HoldsChange::from_protocol_14(postcard::from_bytes(&sent).unwrap()), change);
        }
    }

    #[test]
    fn other_changes_travel_unchanged() {
        let consumer = || "__waltz.archive".to_owned();
        let hold = ArchiveHold { archive: ArchiveId(u64::MAX), all_partitions: false };
        for change in [
            HoldsChange::Archive { log: LOG, consumer: consumer(), hold },
            HoldsChange::RemoveArchive { log: LOG, consumer: consumer(), is_registered: false },
            HoldsChange::Forget { log: LOG },
        ] {
            assert_eq!(change.clone().into_protocol_14(), change);
            assert_eq!(HoldsChange::from_protocol_14(change.clone()), change);
        }
    }
}
