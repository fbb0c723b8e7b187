//! `Marks`, a reader's position in all partitions of a log.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use waltz_protocol::id::{CreationId, Mark, PartitionId};

/// A reader's position in each partition of a log, from which it can resume. The default is the start of the log.
///
/// Each mark can carry its log id, so that a mark of a deleted log is not used for a new log of the same name. As JSON
/// it is an object that maps each partition to the id of the `next` transaction and the `log`.
///
/// ```
/// use waltz_client::{CreationId, Mark, Marks, PartitionId, TransactionId};
///
/// let mut marks = Marks::default();
/// marks.set(PartitionId(3), Mark::at(TransactionId(41)), Some(CreationId(0xc0ffee)));
/// let stored = serde_json::to_string(&marks)?;
/// assert_eq!(stored, r#"{"3":{"next":42,"log":"0000000000c0ffee"}}"#);
/// assert_eq!(serde_json::from_str::<Marks>(&stored)?, marks);
/// # Ok::<(), serde_json::Error>(())
/// ```
#[derive(Debug, Clone, PartialEq, Eq, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Marks(BTreeMap<PartitionId, Place>);

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
struct Place {
    /// A mark is stored as the first id that it does not include.
    #[serde(rename = "next")]
    mark: Mark,
    #[serde(default, with = "log_id")]
    log: Option<CreationId>,
}

impl Marks {
    /// Returns the mark up to which a partition was read.
    pub fn mark(&self, partition: PartitionId) -> Mark {
        self.0.get(&partition).map_or(Mark::NONE, |place| place.mark)
    }

    /// Returns the id of the log that a partition's mark belongs to, if it is known.
    pub fn log(&self, partition: PartitionId) -> Option<CreationId> {
        self.0.get(&partition)?.log
    }

    /// Sets the last transaction that was read from a partition, and the id of its log. A feed that resumes from these
    /// marks fails if the log has another id. `None` skips that check.
    pub fn set(&mut self, partition: PartitionId, mark: Mark, log: Option<CreationId>) {
        self.0.insert(partition, Place { mark, log });
    }

    /// Returns the partitions that have a mark, in ascending order.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> + '_ {
        self.0.keys().copied()
    }
}

/// Serializes a log id as hex text, because programs that read JSON numbers as floats would round it.
mod log_id {
    use serde::de::Error;
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use waltz_protocol::id::CreationId;

    pub(super) fn serialize<S: Serializer>(
        log: &Option<CreationId>,
        serializer: S,
    ) -> Result<S::Ok, S::Error> {
        log.map(|log| log.to_string()).serialize(serializer)
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(
        deserializer: D,
    ) -> Result<Option<CreationId>, D::Error> {
        let Some(text) = Option::<String>::deserialize(deserializer)? else { return Ok(None) };
        match u64::from_str_radix(&text, 16) {
            Ok(id) => Ok(Some(CreationId(id))),
            Err(error) => Err(D::Error::custom(format!("\"{text}\" is not a log id: {error}"))),
        }
    }
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::TransactionId;

    use super::*;

    #[test]
    fn marks_come_back_from_each_format_and_what_is_none_is_an_error() {
        let mut marks = Marks::default();
        marks.set(PartitionId(0), Mark::NONE, Some(CreationId(u64::MAX)));
        marks.set(PartitionId(10), Mark::before(TransactionId(u64::MAX)), None);
        let json = serde_json::to_string(&marks).expect("it has a form");
        assert_eq!(serde_json::from_str::<Marks>(&json).expect("it is one"), marks);
        #[cfg(feature = "postcard")]
        {
            let bytes = postcard::to_stdvec(&marks).expect("it has a form");
            assert_eq!(postcard::from_bytes::<Marks>(&bytes).expect("it is one"), marks);
        }
        assert_eq!(serde_json::from_str::<Marks>("{}").expect("it is one"), Marks::default());
        for bad in [r#"{"0":{"next":1,"log":"p0"}}"#, r#"{"0":{}}"#, r#"{"0":{"next":-1}}"#, "[]"] {
            assert!(serde_json::from_str::<Marks>(bad).is_err(), "{bad}");
        }
    }
}
