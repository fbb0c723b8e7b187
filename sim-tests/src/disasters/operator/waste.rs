//! Fills a log, trims it and deletes it: nothing of it may be left on any disk.

use madsim::time::sleep;
use waltz_client::{
    AppendRequest, ClientConfig, Log, LogSettings, Mark, OperatorRequest, PartitionId,
};

use super::{LOOKS, Operator, PAUSE, number_of};
use crate::cluster::address;
use crate::disasters::P;

const WASTE: &str = "waste";
const RECORDS: u32 = 200;
const RECORD_BYTES: usize = 4 << 10;

impl Operator {
    pub(super) async fn waste(&mut self) -> Result<(), String> {
        let client = self.connect(0..self.nodes).await;
        let mut id = None;
        for _ in 0..LOOKS {
            let settings = LogSettings::default();
            let log =
                Log { name: WASTE.to_owned(), partitions: 1, replicas: self.replicas, settings };
            drop(client.operate(OperatorRequest::CreateLog { log }).await);
            id = number_of(&client, WASTE).await;
            if id.is_some() {
                break;
            }
            sleep(PAUSE).await;
        }
        let id = id.ok_or("the log to be wasted is not made")?;
        let addresses = (0..self.nodes).map(|index| address(index).0);
        let writer = self.connect_as("waster", ClientConfig::new(addresses).log(WASTE)).await;
        let mut last = Mark::NONE;
        for _ in 0..RECORDS {
            let appended = writer.append(P, AppendRequest::new(vec![7; RECORD_BYTES])).await;
            last = appended.map_or(last, Mark::at);
        }
        writer.close().await;
        if self.below(2) == 0 {
            let request =
                OperatorRequest::Trim { partition: PartitionId::of(id, P.0), start: last };
            let answer = client.operate(request).await;
            self.note(format_args!("trims {WASTE} up to {last}: {answer:?}"));
        }
        for _ in 0..LOOKS {
            let request = OperatorRequest::DeleteLog { name: WASTE.to_owned(), id };
            drop(client.operate(request).await);
            if number_of(&client, WASTE).await.is_none() {
                return Ok(());
            }
            sleep(PAUSE).await;
        }
        Err("the log to be wasted is not deleted".to_owned())
    }
}
