//! The layout record, which says how the entities of one kind are spread over partitions.
//!
//! | label | meaning |
//! |---|---|
//! | `kind` | the entity type |
//! | `partitions` | their number |
//! | `homes` | `key`, `before:SEPARATOR` or `constant:TEXT`. Without it, the home is a function of the application |
//! | `key`, `home` | one key and its home, which is all that versions up to 0.1.5 compare |
//! | `hash` | the function that maps a home to a partition |
//! | `from` | the first transaction id for which the layout holds, in every partition |
//! | `changes` | see `format.rs` |
//!
//! Versions up to 0.1.5 neither write nor read `homes`, `hash` and `from`. The last two have only one value so far. Any
//! other value is refused, so a later version can move a type to more partitions without being misread.

use std::collections::{BTreeMap, BTreeSet};

use waltz_protocol::id::{Mark, PartitionId};
use waltz_protocol::query::Query;

use super::error::EntityError;
use super::format::{DECLARED, LAYOUT, lock_of};
use super::home::Home;
use crate::connection::client::Client;
use crate::reading::history::HistoryOptions;
use crate::values::batch::Batch;
use crate::values::context::AppendRequest;
use crate::values::partitioning::partition_of;
use crate::values::transaction::Transaction;

/// Partition 0 is part of every layout, so instances that disagree meet there.
pub(super) const FIRST: PartitionId = PartitionId(0);
/// The labels that have only one known value.
const FIXED: [(&str, &str); 2] = [("hash", "fnv1a-splitmix64"), ("from", "0")];

/// How the entities of one kind are spread over partitions, as their log records it.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecordedLayout {
    /// They are in the log's first so many partitions.
    pub partitions: u32,
    /// `None` if the home is a function of the application, or a version up to 0.1.5 has recorded the layout.
    pub home: Option<Home<String>>,
    /// One key and its home.
    pub(crate) example: Option<(String, String)>,
}

impl RecordedLayout {
    /// Returns the partition of an entity, or `None` if only the application can compute it.
    pub fn partition_of(&self, key: &str) -> Option<PartitionId> {
        match &self.home {
            Some(home) => Some(partition_of(home.borrowed().of(key), self.partitions)),
            None => (self.partitions == 1).then_some(FIRST),
        }
    }

    pub(super) fn query(kind: &str) -> Query {
        Query::new().event(LAYOUT).lock(lock_of(LAYOUT, kind))
    }

    /// With `declares`, the record begins the stricter [`Rule`](super::format::Rule).
    pub(super) fn request(&self, kind: &str, declares: bool) -> AppendRequest {
        let mut labels =
            vec![("kind", kind.to_owned()), ("partitions", self.partitions.to_string())];
        let fixed = FIXED.into_iter().chain(declares.then_some(DECLARED));
        labels.extend(fixed.map(|(name, text)| (name, text.to_owned())));
        labels.extend(self.home.iter().map(|home| match home {
            Home::Key => ("homes", "key".to_owned()),
            Home::Before(separator) => ("homes", format!("before:{separator}")),
            Home::Constant(home) => ("homes", format!("constant:{home}")),
        }));
        if let Some((key, home)) = self.example.clone() {
            labels.extend([("key", key), ("home", home)]);
        }
        let request =
            AppendRequest::new(Batch::new()).event(LAYOUT).append_lock(lock_of(LAYOUT, kind));
        labels.into_iter().fold(request, |request, (name, text)| request.label(name, text))
    }

    /// The number of partitions in a layout record of any version.
    pub(crate) fn partitions_in(record: &Transaction) -> Option<u32> {
        record.label("partitions")?.parse().ok().filter(|partitions| *partitions > 0)
    }

    /// An error says what is wrong with the record.
    pub(crate) fn read(record: &Transaction) -> Result<Self, String> {
        let place = format!(
            "the layout in transaction {} of partition {}",
            record.id(),
            record.partition()
        );
        let unknown = |name: &str, text: &str| {
            format!(
                "{place} has {text:?} in its label `{name}`, which only a newer version of Waltz knows; upgrade this program"
            )
        };
        let partitions = Self::partitions_in(record).ok_or_else(|| {
            format!("{place} has no number in its label `partitions`; append one that has")
        })?;
        for (name, known) in FIXED {
            if let Some(text) = record.label(name).filter(|text| *text != known) {
                return Err(unknown(name, text));
            }
        }
        let home = record.label("homes").map(|text| match text.split_once(':') {
            None if text == "key" => Ok(Home::Key),
            Some(("before", separator)) => Ok(Home::Before(separator.to_owned())),
            Some(("constant", home)) => Ok(Home::Constant(home.to_owned())),
            _ => Err(unknown("homes", text)),
        });
        let example = record.label("key").zip(record.label("home"));
        let example = example.map(|(key, home)| (key.to_owned(), home.to_owned()));
        Ok(Self { partitions, home: home.transpose()?, example })
    }
}

/// Returns a kind's newest layout, and the mark up to which partition 0 was searched for it.
pub(super) async fn search_layout(
    client: &Client,
    kind: &str,
) -> Result<(Option<RecordedLayout>, Mark), EntityError> {
    let newest = HistoryOptions::new().newest_first().limit(1);
    let history = client.retained_history(FIRST, &RecordedLayout::query(kind), newest).await?;
    let layout = history.transactions.first().map(RecordedLayout::read).transpose();
    let unlocatable = |reason| EntityError::Unlocatable { kind: kind.to_owned(), reason };
    Ok((layout.map_err(unlocatable)?, history.newest))
}

/// Returns a kind's newest layout, or `None` if no decision has changed an entity of this kind.
pub(crate) async fn recorded_layout(
    client: &Client,
    kind: &str,
) -> Result<Option<RecordedLayout>, EntityError> {
    Ok(search_layout(client, kind).await?.0)
}

/// Returns the newest layout of each kind, unless this version can't read it.
pub(crate) async fn recorded_kinds(
    client: &Client,
) -> Result<BTreeMap<String, RecordedLayout>, EntityError> {
    let query = Query::new().event(LAYOUT);
    let history = client.retained_history(FIRST, &query, HistoryOptions::new()).await?;
    Ok(newest_layouts(&history.transactions))
}

/// Takes the layout records of partition 0, oldest first. One that was appended by hand may lack the label `kind`.
pub(crate) fn newest_layouts(records: &[Transaction]) -> BTreeMap<String, RecordedLayout> {
    let kinds = BTreeSet::from_iter(records.iter().filter_map(|record| record.label("kind")));
    let with_layout = |kind: &str| {
        let query = RecordedLayout::query(kind);
        let newest = records.iter().rfind(|record| record.matches(&query))?;
        Some((kind.to_owned(), RecordedLayout::read(newest).ok()?))
    };
    kinds.into_iter().filter_map(with_layout).collect()
}

#[cfg(test)]
mod tests {
    use waltz_protocol::id::TransactionId;

    use super::*;

    fn read(request: AppendRequest) -> Result<RecordedLayout, String> {
        RecordedLayout::read(
            &Transaction::new(FIRST, TransactionId(9), request).expect("it is small"),
        )
    }

    /// The record of version 0.1.5.
    fn released(partitions: &str) -> AppendRequest {
        let request = AppendRequest::new(Batch::new()).event(LAYOUT).label("kind", "seat");
        request.label("partitions", partitions).label("key", "a/1").label("home", "a")
    }

    #[test]
    fn each_home_is_read_as_it_was_written() {
        let homes = [Home::Key, Home::Before(":"), Home::Constant("key"), Home::Constant("")];
        for home in homes.map(|home| Some(home.owned())).into_iter().chain([None]) {
            let layout = RecordedLayout { partitions: 4, home, example: None };
            assert_eq!(read(layout.request("seat", true)), Ok(layout));
        }
    }

    #[test]
    fn a_record_of_0_1_5_locates_entities_only_in_a_single_partition() {
        let [one, four] = ["1", "4"].map(|count| read(released(count)).expect("it is valid"));
        assert_eq!((one.partition_of("a/1"), four.partition_of("a/1")), (Some(FIRST), None));
        assert_eq!(four.example, Some(("a/1".to_owned(), "a".to_owned())));
    }

    #[test]
    fn a_layout_of_a_newer_version_is_refused() {
        for (name, text) in [("hash", "jump"), ("from", "17,4"), ("homes", "after:/")] {
            let error = read(released("4").label(name, text)).expect_err(name);
            assert!(error.contains(&format!("{text:?} in its label `{name}`")), "{error}");
        }
        assert!(read(released("0")).is_err());
    }
}
