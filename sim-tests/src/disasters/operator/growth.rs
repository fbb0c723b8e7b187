//! Checks for leaks: growth in the events of an idle minute, in leftover replicas, or in disk usage.

use std::time::Duration;

use madsim::time::sleep;
use waltz_client::tools::survey::{describe, inspect_all};

use super::Operator;
use crate::cluster::address;

const MINUTE: Duration = Duration::from_secs(60);

/// How much a record of a service takes in a journal, at most: it is written alone, and may be copied once.
const RECORD_BYTES: u64 = 2 * 600;
/// How many segments a journal may have beside its records.
const SEGMENTS: u64 = 12;

impl Operator {
    /// How many events a minute has in which nobody does anything. It is the quietest of three: a scrub or
    /// a journal that moves its records may fall into any one.
    pub(in crate::disasters) async fn quiet_minute(&self) -> u64 {
        // What was begun comes to its end.
        sleep(MINUTE).await;
        let mut fewest = u64::MAX;
        for _ in 0..3 {
            let before = self.world.trace().events();
            sleep(MINUTE).await;
            fewest = fewest.min(self.world.trace().events() - before);
        }
        fewest
    }

    /// Says what has grown since the first quiet minute. So many records are kept.
    pub(in crate::disasters) async fn compare(&mut self, first: u64, records: u64) -> Vec<String> {
        let mut grown = Vec::new();
        grown.extend(self.settle().await.err().map(|error| format!("{error:#}")));
        let last = self.quiet_minute().await;
        if last > first + first / 4 {
            grown.push(format!("a quiet minute had {first} events, and has {last} now"));
        }
        let inspected = async {
            let client = self.terminal.connect().await?;
            let view = describe(&client).await?;
            anyhow::Ok((inspect_all(&client, &view).await?, view))
        };
        let Ok((inspections, view)) = inspected.await else {
            grown.push("nobody answers at the end".to_owned());
            return grown;
        };
        let is_known = |partition| view.partitions.iter().any(|one| one.partition == partition);
        for node in inspections.values().flatten() {
            let replicas = node.replicas.iter().map(|replica| replica.partition);
            let kept = replicas.chain(node.generations.iter().map(|(partition, _)| *partition));
            let left: Vec<_> = kept.filter(|partition| !is_known(*partition)).collect();
            if !left.is_empty() {
                grown
                    .push(format!("{} keeps something of deleted partitions: {left:?}", node.node));
            }
        }
        let most = SEGMENTS * self.segment_bytes + RECORD_BYTES * records;
        for index in self.cluster.shards() {
            let used = self.world.disks().used_bytes(&address(index));
            if used > most {
                let node = address(index);
                grown.push(format!("{node} has {used} bytes on its disk for {records} records"));
            }
        }
        grown
    }
}
