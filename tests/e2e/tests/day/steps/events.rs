//! The step that uses a log as an event store: atomic groups, request names and entities.

use std::convert::Infallible;

use anyhow::ensure;
use waltz_client::{AppendRequest, Client, Entity, NoDatabase, PartitionId, RequestName};

use crate::{Day, until};

#[derive(Clone, Default)]
struct Seat {
    sales: u32,
}

impl Entity for Seat {
    const KIND: &str = "seat";
    type Change = ();

    fn apply(&mut self, (): &()) {
        self.sales += 1;
    }
}

impl Day {
    pub(super) async fn events(&mut self) -> anyhow::Result<()> {
        let log = self.new_name();
        self.make(&log, 2).await?;
        until(async || self.sell(&log).await).await?;
        self.blackout().await?;
        for (partition, reason) in [(0, "stores entities"), (1, "atomic group")] {
            until(async || {
                let trimmed = self
                    .site
                    .admin(&format!("partition trim --log={log} --partition={partition} --to=0"))
                    .await;
                // The nodes may have archived the entity, and can then read it back.
                let is_allowed = trimmed.is_ok() && partition == 0 && self.site.archives;
                ensure!(
                    is_allowed || format!("{trimmed:?}").contains(reason),
                    "the trim of {partition} gives {trimmed:?}"
                );
                Ok(())
            })
            .await?;
        }
        let (sales, is_repeated) = until(async || self.sell(&log).await).await?;
        ensure!(
            sales == 1 && is_repeated,
            "a new client sees {sales} sales, and `is_repeated` is {is_repeated}"
        );
        self.delete(&log).await
    }

    /// Sells a seat and appends its order, each unless it was done before. Returns what it has found of both.
    async fn sell(&self, log: &str) -> anyhow::Result<(u32, bool)> {
        let client = Client::connect(self.site.config(log), NoDatabase::newest()).await?;
        let sell = |seat: &Seat| {
            Ok::<_, Infallible>((Vec::from_iter((seat.sales == 0).then_some(())), seat.sales))
        };
        let sales = client.entities::<Seat>(1).decide("31", sell).await?;
        let order = AppendRequest::new("placed").followed_by(AppendRequest::new("paid"));
        let appended =
            client.append_once(PartitionId(1), order, RequestName::new("order"), None).await?;
        client.close().await;
        ensure!(appended.id.0 == 1, "the order ends with transaction {}", appended.id);
        Ok((sales, appended.is_repeated))
    }
}
