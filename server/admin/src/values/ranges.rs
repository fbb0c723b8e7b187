//! Parses partition selections such as `all` or `0-3,7`, and resolves them against a cluster.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Deserializer};
use thiserror::Error;
use waltz_client::PartitionId;
use waltz_client::operator::{ClusterView, LogId};
use waltz_core::cluster::MAX_PARTITIONS;
use waltz_core::text::lists::ranges as written;

/// Partitions by numbers and ranges, such as `0`, `0-3` or `0-3,7`, or `all` of them.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PartitionRanges {
    /// All that the cluster has.
    All,
    /// These.
    Some(BTreeSet<PartitionId>),
}

/// Why a partition selection is invalid.
#[derive(Debug, Clone, PartialEq, Eq, Error)]
pub enum RangesError {
    /// It is no list of ranges.
    #[error("write partitions as all, 0, 0-3 or 0-3,7, not {0:?}")]
    Malformed(String),
    /// The cluster is not formed.
    #[error("the cluster has no partitions yet; it is waiting for its storage nodes")]
    NoPartitions,
    /// The cluster has fewer.
    #[error("the cluster has no partition {partition}; {present}", partition = partition.0)]
    Unknown {
        /// What was named.
        partition: PartitionId,
        /// What there is.
        present: String,
    },
}

impl PartitionRanges {
    /// The partitions that are meant in this cluster, ascending.
    ///
    /// # Errors
    /// When it has none, or not all that are named.
    pub fn resolve(&self, view: &ClusterView) -> Result<BTreeSet<PartitionId>, RangesError> {
        let known: BTreeSet<_> = view.partitions.iter().map(|view| view.partition).collect();
        // Numbers alone are those of one log.
        let numbers = known.iter().take_while(|partition| partition.log() == LogId::DEFAULT);
        let Some(last) = numbers.last() else { return Err(RangesError::NoPartitions) };
        let Self::Some(named) = self else { return Ok(known) };
        match named.difference(&known).next() {
            None => Ok(named.clone()),
            Some(&partition) => {
                let present = match last.0 {
                    0 => "its only one is 0".to_owned(),
                    last => format!("it has 0 to {last}"),
                };
                Err(RangesError::Unknown { partition, present })
            }
        }
    }
}

/// As it is read.
impl fmt::Display for PartitionRanges {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::All => f.write_str("all"),
            Self::Some(partitions) => f.write_str(&written(partitions)),
        }
    }
}

impl<'de> Deserialize<'de> for PartitionRanges {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        String::deserialize(deserializer)?.parse().map_err(serde::de::Error::custom)
    }
}

impl FromStr for PartitionRanges {
    type Err = RangesError;

    fn from_str(text: &str) -> Result<Self, RangesError> {
        if text == "all" {
            return Ok(Self::All);
        }
        let wrong = || RangesError::Malformed(text.to_owned());
        let number = |text: &str| text.parse::<u32>().map_err(|_| wrong());
        let mut ranges = Vec::new();
        for part in text.split(',') {
            let (first, last) = match part.split_once('-') {
                Some((first, last)) => (number(first)?, number(last)?),
                None => (number(part)?, number(part)?),
            };
            if first > last || last >= MAX_PARTITIONS {
                return Err(wrong());
            }
            ranges.push((first, last));
        }
        // Overlaps are skipped, so that each partition is visited once however often it is named.
        ranges.sort_unstable();
        let mut partitions = BTreeSet::new();
        let mut next = 0;
        for (first, last) in ranges {
            partitions.extend((first.max(next)..=last).map(PartitionId));
            next = next.max(last + 1);
        }
        Ok(Self::Some(partitions))
    }
}

#[cfg(test)]
mod tests {
    use waltz_client::operator::PartitionView;
    use waltz_core::id::{Generation, ReplicaSet, SetVersion};

    use super::*;

    fn view(partitions: u32) -> ClusterView {
        let view = |partition| PartitionView {
            partition: PartitionId(partition),
            generation: Generation(1),
            owner: None,
            version: SetVersion::FIRST,
            replicas: ReplicaSet(Vec::new()),
        };
        ClusterView { partitions: (0..partitions).map(view).collect(), nodes: Vec::new() }
    }

    fn read(text: &str) -> Result<Vec<u32>, RangesError> {
        let partitions = text.parse::<PartitionRanges>()?.resolve(&view(8))?;
        Ok(partitions.into_iter().map(|partition| partition.0).collect())
    }

    #[test]
    fn partitions_are_numbers_ranges_or_all() {
        assert_eq!(read("3"), Ok(vec![3]));
        assert_eq!(read("4-6,1,5"), Ok(vec![1, 4, 5, 6]));
        assert_eq!(read("2-3,0-5,5-6,0"), Ok((0..7).collect()));
        assert_eq!(read("all"), Ok((0..8).collect()));
    }

    #[test]
    fn ranges_are_written_as_they_are_read() {
        for text in ["0", "0-3", "0-1,3,5-7"] {
            let partitions = text.parse::<PartitionRanges>().and_then(|all| all.resolve(&view(8)));
            assert_eq!(partitions.map(|partitions| written(&partitions)), Ok(text.to_owned()));
        }
        assert_eq!(written(&BTreeSet::new()), "none");
    }

    #[test]
    fn what_is_no_range_is_refused_with_how_one_is_written() {
        for text in ["", "a", "1-", "-1", "3-1", "0-4294967295", "1,,2", "1 2", "all,1", "All"] {
            assert_eq!(read(text), Err(RangesError::Malformed(text.to_owned())), "{text}");
        }
    }

    #[test]
    fn partitions_that_a_cluster_lacks_are_named_with_those_it_has() {
        let error = read("6-9").expect_err("there is no 8");
        assert_eq!(error.to_string(), "the cluster has no partition 8; it has 0 to 7");
        let ranges = PartitionRanges::All;
        assert_eq!(ranges.resolve(&view(0)), Err(RangesError::NoPartitions));
    }
}
