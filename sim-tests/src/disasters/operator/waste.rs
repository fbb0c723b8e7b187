//! Fills a log, trims it and deletes it: nothing of it may be left on any disk.

use waltz_client::{AppendRequest, Mark, Partitions};

use super::Operator;
use crate::disasters::P;

const WASTE: &str = "waste";
const RECORDS: u32 = 200;
const RECORD_BYTES: usize = 4 << 10;

impl Operator {
    pub(super) async fn waste(&mut self) -> anyhow::Result<()> {
        self.make_log(WASTE).await?;
        let writer = self.terminal.of_log(WASTE).connect().await?;
        writer.set_partitions(Partitions::All).await?;
        let mut last = Mark::NONE;
        for _ in 0..RECORDS {
            let appended = writer.append(P, AppendRequest::new(vec![7; RECORD_BYTES])).await;
            last = appended.map_or(last, Mark::at);
        }
        writer.close().await;
        if self.below(2) == 0 {
            self.trim(WASTE, last).await;
        }
        self.delete_log(WASTE).await
    }
}
