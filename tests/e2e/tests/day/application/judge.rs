//! Checks after each step that the application continues with exactly what its log holds, and that no timer, entity or
//! erasure has disappeared.

use std::time::Duration;

use anyhow::{Context, ensure};
use waltz_client::erasure::ERASED_EVENT;
use waltz_client::errors::FeedError;
use waltz_client::workers::{JobState, Timer};
use waltz_client::{
    Client, ClientConfig, CreationId, History, HistoryOptions, Mark, NoDatabase, PartitionId,
    TransactionId,
};
use waltz_core::cluster::ENTITY_HOLD;

use super::copy::Row;
use super::{
    ACCOUNTS, Application, EVENTS, LOG, ORDERS, PARTITIONS, Running, SALES_KEY, Sales, WORKER,
};
use crate::keys::Keys;
use crate::site::{Site, has_kcat};
use crate::until;

/// The key of a timer that never fires. Each judgement replaces it.
const REMINDER: &str = "reminder";
const YEAR: Duration = Duration::from_secs(365 * 86_400);
const ADDRESS: &str = "1 Main Street";
const ERASURES_CONSUMER: &str = "erasures";

/// What has to survive the next step, although only retention holds keep it in the log.
pub(super) struct Tokens {
    /// How many persons were erased.
    erasures: u32,
    reminder: TransactionId,
    /// The encrypted addresses of a person who stays, and of the one who was erased last.
    kept: String,
    erased: String,
    /// A backup of the key store from before that erasure.
    backup: Keys,
}

fn person(number: u32) -> String {
    format!("person-{number}")
}

impl Application {
    /// Places one more order, and judges the running application.
    pub(crate) async fn judge(&mut self, site: &Site) -> anyhow::Result<()> {
        if self.running.as_ref().is_some_and(|running| running.customers.is_finished()) {
            self.stop().await?;
        }
        let Running { client, sales, worker, .. } = self.running.as_ref().expect("it runs");
        let client = client.clone();
        let worker = worker.clone();
        let orders = self.orders.clone();
        let mut count = orders.count.lock().await;
        orders.place(&client, sales, &mut count).await?;
        self.check_log(site.config(LOG), *count).await?;
        self.tokens = Some(self.renew_tokens(&client).await?);
        let rows = until(async || self.complete_rows(*count).await).await;
        let rows =
            rows.with_context(|| format!("{:?}, {:?}", client.health(), worker.problems()))?;
        let mut logs = Vec::new();
        for partition in PARTITIONS {
            logs.push(until(async || compare_with_log(&client, partition, &rows).await).await?);
        }
        // kcat ends only when it is at the end of all partitions at once, so no order is placed meanwhile.
        self.read_as_group(site, &rows).await?;
        drop(count);
        for (partition, log) in PARTITIONS.into_iter().zip(logs) {
            let last = rows.iter().rfind(|row| row.partition == partition.0);
            let mark = last.map_or(Mark::NONE, |row| TransactionId(row.id).mark());
            self.consumed[partition.0 as usize] = format!("{mark}@{log}");
        }
        Ok(())
    }

    /// Checks the log of the stopped application. It may be in another cluster.
    pub(crate) async fn judge_stopped(&self, config: ClientConfig) -> anyhow::Result<()> {
        self.check_log(config, *self.orders.count.lock().await).await
    }

    /// Reads the holds, the entity, the worker's state and the erasures through a new client, which has nothing cached.
    async fn check_log(&self, config: ClientConfig, orders: u64) -> anyhow::Result<()> {
        let Some(Tokens { reminder, kept, erased, backup, .. }) = &self.tokens else {
            return Ok(());
        };
        let client =
            until(async || Ok(Client::connect(config.clone(), NoDatabase::newest()).await?))
                .await?;
        let worker_hold = format!("worker-state.{WORKER}");
        for (partition, name) in [
            (ACCOUNTS, ENTITY_HOLD),
            (ACCOUNTS, ERASURES_CONSUMER),
            (ACCOUNTS, &worker_hold),
            (ORDERS, &worker_hold),
        ] {
            until(async || {
                let marks = client.consumer_marks(name).await?;
                ensure!(
                    marks.partitions().any(|one| one == partition),
                    "{partition} has lost the hold {name}"
                );
                Ok(())
            })
            .await?;
        }

        let entities = client.entities::<Sales>(1);
        let sales =
            until(async || Ok(entities.read(SALES_KEY, |sales| sales.0.clone()).await?)).await?;
        ensure!(
            sales.iter().copied().eq(0..orders),
            "after {orders} orders, the entity has {sales:?}"
        );

        let scheduled = Some(JobState::Scheduled);
        let timers =
            until(async || Ok(client.worker_jobs(WORKER, scheduled, usize::MAX).await?)).await?;
        // A timer whose transaction was trimmed is listed without its key.
        let is_pending =
            timers.iter().any(|job| job.id == *reminder && job.key.as_deref() == Some(REMINDER));
        ensure!(is_pending, "timer {reminder} is not among {timers:?}");

        let vault = client.vault(backup.backup());
        ensure!(
            until(async || Ok(vault.decrypt(erased).await?)).await?.is_none(),
            "an erased person is back"
        );
        let address = until(async || Ok(vault.decrypt(kept).await?)).await?;
        ensure!(
            address.as_deref() == Some(ADDRESS.as_bytes()),
            "an address is decrypted as {address:?}"
        );
        client.close().await;
        Ok(())
    }

    /// Replaces the timer, and backs up the key store before the next erasure. Older transactions can then be trimmed.
    async fn renew_tokens(&self, client: &Client) -> anyhow::Result<Tokens> {
        let vault = client.vault(self.keys.clone());
        let number = self.erasures();
        let kept = until(async || Ok(vault.encrypt("regular", ADDRESS).await?)).await?;
        let erased = until(async || Ok(vault.encrypt(&person(number), ADDRESS).await?)).await?;
        let replayed = until(async || Ok(vault.replay().await?)).await?;
        let backup = self.keys.backup();
        until(async || Ok(vault.erase(&person(number)).await?)).await?;
        until(async || Ok(client.advance_consumer(ACCOUNTS, ERASURES_CONSUMER, replayed).await?))
            .await?;
        let timer = Timer::new(WORKER, REMINDER).after(YEAR, "");
        let reminder = until(async || Ok(client.append(ORDERS, timer.clone()).await?)).await?;
        Ok(Tokens { erasures: number + 1, reminder, kept, erased, backup })
    }

    fn erasures(&self) -> u32 {
        self.tokens.as_ref().map_or(0, |tokens| tokens.erasures)
    }

    /// Returns the rows of the SQL copy, if they have each event of each order exactly once, and all erasures.
    async fn complete_rows(&self, orders: u64) -> anyhow::Result<Vec<Row>> {
        let rows = self.copy.rows().await?;
        for event in EVENTS {
            let numbers = rows.iter().filter(|row| row.event == event).map(|row| row.data.parse());
            let mut numbers = numbers.collect::<Result<Vec<u64>, _>>()?;
            numbers.sort_unstable();
            ensure!(
                numbers.iter().copied().eq(0..orders),
                "of {orders} orders, the SQL copy has `{event}` for {numbers:?}"
            );
        }
        for PartitionId(partition) in PARTITIONS {
            let erasures =
                rows.iter().filter(|row| row.partition == partition && row.event == ERASED_EVENT);
            let mut erased: Vec<_> = erasures.map(|row| row.data.clone()).collect();
            // An erasure is repeated after a failure.
            erased.dedup();
            ensure!(
                erased.iter().cloned().eq((0..self.erasures()).map(person)),
                "the SQL copy has erased {erased:?}"
            );
        }
        Ok(rows)
    }

    /// Runs a member of the Kafka group, which has to have read all these rows then. It fails if its offset is lost or trimmed.
    async fn read_as_group(&mut self, site: &Site, rows: &[Row]) -> anyhow::Result<()> {
        if !has_kcat() {
            // Nothing else would advance the group's hold.
            return self.register_consumers(site).await;
        }
        let words = format!(
            "-G {LOG} -X session.timeout.ms=6000 -X auto.offset.reset=error -f %p:%o, {LOG}"
        );
        until(async || {
            // A member that fails may have committed what it has printed.
            let (printed, ending) = site.kcat(&words).await?;
            for (partition, offset) in
                printed.split(',').filter_map(|record| record.split_once(':'))
            {
                self.read_by_group.insert((partition.parse()?, offset.parse()?));
            }
            ending?;
            let missed =
                rows.iter().find(|row| !self.read_by_group.contains(&(row.partition, row.id)));
            ensure!(missed.is_none(), "the Kafka group has missed {missed:?}");
            Ok(())
        })
        .await
    }

    /// Waits until retention has trimmed orders. Otherwise the holds were not tested.
    pub(crate) async fn until_trimmed(&self, site: &Site) -> anyhow::Result<()> {
        let reader = site.reader(LOG).await?;
        until(async || {
            let start = retained_history(&reader, ORDERS).await?.after;
            ensure!(start > Mark::NONE, "retention trims none of the application's orders");
            Ok(())
        })
        .await?;
        reader.close().await;
        Ok(())
    }
}

/// Returns the transactions on the nodes' disks that have a row in the SQL copy.
async fn retained_history(client: &Client, partition: PartitionId) -> Result<History, FeedError> {
    let mut options = HistoryOptions::new().without_archive();
    loop {
        match client.history_with(partition, &Row::query(), options.clone()).await {
            Err(FeedError::Trimmed { start, .. }) => options = options.after(start),
            history => return history,
        }
    }
}

/// Checks the rows whose transactions are not trimmed, and returns the id of the partition's log.
async fn compare_with_log(
    client: &Client,
    partition: PartitionId,
    rows: &[Row],
) -> anyhow::Result<CreationId> {
    let history = retained_history(client, partition).await?;
    let mut in_log = Vec::new();
    for transaction in &history.transactions {
        in_log.push(Row::of(transaction).await.map_err(anyhow::Error::from_boxed)?);
    }
    let is_retained =
        |row: &&Row| row.partition == partition.0 && !history.after.includes(TransactionId(row.id));
    let in_copy: Vec<_> = rows.iter().filter(is_retained).collect();
    ensure!(
        in_log.iter().eq(in_copy.iter().copied()),
        "the log has {in_log:?}, and the SQL copy {in_copy:?}"
    );
    Ok(history.log)
}
