//! In runs with retention, registers every reader as a consumer and reports its progress. No log may be trimmed past
//! the slowest consumer's reported mark.

use std::collections::BTreeMap;
use std::time::Duration;

use madsim::time::sleep;
use waltz_client::operator::OperatorRequest;
use waltz_client::{Mark, PartitionId};

use super::Operator;

/// How often what was applied is reported.
const REPORT_EVERY: Duration = Duration::from_millis(150);

/// Stands for all who will come, until they are there.
const FIRST: &str = "whoever comes";

/// What is known of a partition's consumers.
#[derive(Default)]
struct Reported {
    /// What each has applied at most, as far as it was reported.
    marks: Vec<Mark>,
    /// Whether only they are registered.
    is_first_gone: bool,
}

impl Operator {
    /// Registers, before anything is in the logs, a consumer that has applied nothing of them.
    pub(crate) async fn hold_logs(&self) {
        for partition in self.worked_on() {
            while !self.report(partition, FIRST, Mark::NONE).await {
                sleep(REPORT_EVERY).await;
            }
        }
    }

    /// Reports what everyone has applied for as long as the run lasts.
    pub(crate) async fn report_consumers(&self) {
        let mut reported: BTreeMap<PartitionId, Reported> = BTreeMap::new();
        loop {
            sleep(REPORT_EVERY).await;
            for partition in self.worked_on() {
                let Some(marks) = self.followers.applied(partition) else { continue };
                let reported = reported.entry(partition).or_default();
                self.report_all(partition, &marks, reported).await;
                // The first one holds everything until all others are registered.
                let slowest = reported.marks.iter().min().copied().unwrap_or(Mark::NONE);
                for (disk, log) in self.history.logs_of(partition) {
                    if log.start() > slowest {
                        let node = disk.node;
                        let start = log.start();
                        self.history.accuse(format!(
                            "consumers: {node} trimmed {partition} to {start}, {slowest} is applied"
                        ));
                    }
                }
            }
        }
    }

    /// Who is new is registered before any other moves on: it begins where one of them was.
    async fn report_all(&self, partition: PartitionId, marks: &[Mark], reported: &mut Reported) {
        let known = reported.marks.len();
        let name = |index: usize| format!("follower {index}");
        for (index, mark) in marks.iter().enumerate().skip(known) {
            if !self.report(partition, &name(index), *mark).await {
                return;
            }
            reported.marks.push(*mark);
        }
        if !reported.is_first_gone {
            let consumer = FIRST.to_owned();
            let gone = OperatorRequest::RemoveConsumer { partition, consumer };
            reported.is_first_gone = self.ask(gone).await;
        }
        for (index, mark) in marks.iter().enumerate().take(known) {
            // Whatever is answered, it may be recorded.
            reported.marks[index] = *mark;
            self.report(partition, &name(index), *mark).await;
        }
    }

    async fn report(&self, partition: PartitionId, consumer: &str, mark: Mark) -> bool {
        let consumer = consumer.to_owned();
        self.ask(OperatorRequest::AdvanceConsumer { partition, consumer, mark }).await
    }

    /// The partitions that are there from the beginning: nobody appends to others.
    fn worked_on(&self) -> impl Iterator<Item = PartitionId> + use<> {
        (0..self.plan.shape.partitions).map(PartitionId)
    }
}
