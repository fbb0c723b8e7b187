//! Randomized tests that retention trims records on time, and never one that a registered consumer has not applied.

use std::time::Duration;

use proptest::prelude::*;
use waltz_protocol::id::{Mark, TransactionId};
use waltz_protocol::time::Time;

use super::retention::{Retention, RetentionConfig, grain};

/// Something that happens to a served log.
#[derive(Debug, Clone)]
enum Step {
    /// More records are committed.
    Commit { records: u64, bytes: usize },
    /// The slowest consumer's position, as a percentage of the log. `None` if no consumer is registered.
    Consumed(Option<u64>),
    /// Trims what is due. `forgotten` is the lock table's floor, as a percentage of the log.
    Trim { forgotten: u64 },
    /// Time passes.
    Wait { millis: u64 },
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => (1..20_u64, 1..5_000_usize).prop_map(|(records, bytes)| Step::Commit { records, bytes }),
        2 => prop::option::weighted(0.9, 0..=100_u64).prop_map(Step::Consumed),
        3 => (0..=100_u64).prop_map(|forgotten| Step::Trim { forgotten }),
        1 => (0..5_000_u64).prop_map(|millis| Step::Wait { millis }),
    ]
}

fn config() -> impl Strategy<Value = RetentionConfig> {
    let bytes = prop::option::of(0..20_000_u64);
    let age = prop::option::of((0..5_000_u64).prop_map(Duration::from_millis));
    (bytes, age, any::<bool>()).prop_map(|(bytes, age, consumed)| RetentionConfig {
        bytes,
        age,
        consumed,
    })
}

fn mark(count: u64) -> Mark {
    Mark::before(TransactionId(count))
}

proptest! {
    #[test]
    fn retention_never_trims_past_the_slowest_consumer(
        config in config(),
        before in 0..100_u64,
        steps in prop::collection::vec(step(), 1..80),
    ) {
        let mut now = Time::ZERO;
        let mut committed = before;
        let mut consumed = None;
        let mut retention = Retention::new(config, now, mark(committed));
        for step in steps {
            match step {
                Step::Commit { records, bytes } => {
                    committed += records;
                    retention.committed(now, mark(committed), bytes);
                }
                Step::Consumed(part) => {
                    consumed = part.map(|part| mark(committed * part / 100));
                    retention.consumed(consumed);
                }
                Step::Wait { millis } => now = now + Duration::from_millis(millis),
                Step::Trim { forgotten } => {
                    let due = retention.due(now, mark(committed * forgotten / 100));
                    prop_assert!(due <= mark(committed), "{due} of {committed} is due");
                    if let Some(slowest) = consumed {
                        prop_assert!(due <= slowest, "{due} is due, {slowest} is applied");
                    }
                    retention.trimmed(due);
                }
            }
        }
    }

    #[test]
    fn a_record_expires_within_one_sampling_interval_despite_later_commits(
        pauses in prop::collection::vec(prop_oneof![0..20_u64, 0..7_000_u64], 1..40),
    ) {
        let age = Duration::from_millis(6_400);
        let config = RetentionConfig { age: Some(age), ..RetentionConfig::default() };
        let mut now = Time::ZERO;
        let mut commits = Vec::new();
        let mut retention = Retention::new(config, now, Mark::NONE);
        for pause in pauses.into_iter().chain([7_000]) {
            commits.push(now);
            retention.committed(now, mark(commits.len() as u64), 1);
            now = now + Duration::from_millis(pause);
            let older_than = |age| mark(commits.partition_point(|at| now.since(*at) >= age) as u64);
            let expected = older_than(age + grain(age))..=older_than(age);
            let due = retention.due(now, Mark::NONE);
            prop_assert!(expected.contains(&due), "{due} is due instead of {expected:?}");
        }
    }
}
