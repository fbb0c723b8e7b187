//! Decides which batches are compacted next. No I/O.

use std::time::Duration;

use waltz_core::log::archiving::ObjectSizes;
use waltz_core::time::WallTime;

use crate::format::batch::BatchName;

/// With this many full batches, all batches are split, so that readers have few indexes to read.
const MOST_FULL: usize = 64;
/// A level has one digit, so that names sort by it.
const LAST_LEVEL: u8 = 9;

/// One compaction.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Plan {
    /// These batches, which are of one level, become one batch of the next level.
    Merge(Vec<BatchName>),
    /// The transactions of all batches move into the folders of their partitions.
    Split,
}

/// A batch of this size is not merged any further.
pub(crate) fn full_bytes(sizes: ObjectSizes) -> u64 {
    sizes.bytes / 4
}

/// `batches` are ascending by name, each with its size in bytes.
pub(super) fn next(
    batches: &[(BatchName, u64)],
    now: WallTime,
    batch_for: Duration,
    sizes: ObjectSizes,
) -> Option<Plan> {
    let small: Vec<_> = batches
        .iter()
        .filter(|(name, bytes)| *bytes < full_bytes(sizes) && name.level < LAST_LEVEL)
        .collect();
    if batches.len() - small.len() >= MOST_FULL
        || batches.iter().any(|(name, _)| now.since(name.since) >= batch_for)
    {
        return Some(Plan::Split);
    }
    let level = small
        .chunk_by(|one, next| one.0.level == next.0.level)
        .find(|level| level.len() >= sizes.joined)?;
    let fitting = level.iter().scan(0, |sum, (name, bytes)| {
        *sum += bytes;
        (*sum <= sizes.bytes).then_some(*name)
    });
    Some(Plan::Merge(fitting.collect()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Runs two days of three nodes with a lag of one minute. Returns the splits, the merges and the most batches.
    fn two_days(batch_bytes: u64) -> (usize, usize, usize) {
        let sizes = ObjectSizes { bytes: 32 << 20, joined: 16 };
        let day = Duration::from_secs(86_400);
        let mut batches = Vec::new();
        let mut splits = 0;
        let mut merges = 0;
        let mut most = 0;
        for tick in 0..=2 * 8640 + 24 {
            let now = WallTime(tick * 10_000_000);
            batches.push((BatchName { level: 0, since: now, random: 0 }, batch_bytes));
            most = batches.len().max(most);
            batches.sort_unstable();
            while tick % 24 == 0
                && let Some(plan) = next(&batches, now, day, sizes)
            {
                let Plan::Merge(inputs) = plan else {
                    batches = Vec::new();
                    splits += 1;
                    continue;
                };
                let bytes = batches
                    .extract_if(.., |(name, _)| inputs.contains(name))
                    .map(|(_, bytes)| bytes)
                    .sum();
                assert!(bytes <= sizes.bytes);
                batches.push((BatchName { level: inputs[0].level + 1, ..inputs[0] }, bytes));
                batches.sort_unstable();
                merges += 1;
            }
        }
        (splits, merges, most)
    }

    #[test]
    fn a_trickle_is_split_once_a_day_and_leaves_few_batches() {
        let (splits, merges, most) = two_days(100 << 10);
        assert!(splits == 2 && merges < 800 && most < 80, "{splits} {merges} {most}");
    }

    #[test]
    fn more_data_is_split_by_its_size() {
        let (splits, _, most) = two_days(4 << 20);
        assert!((30..40).contains(&splits) && most < 110, "{splits} {most}");
    }
}
