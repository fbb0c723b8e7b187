//! Checks the promises of workers against the log, without decoding their progress records.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, SystemTime};

use anyhow::{Context, bail, ensure};
use madsim::time::sleep;
use waltz_client::errors::FeedError;
use waltz_client::{AppendRequest, Client, HistoryOptions, Mark, PartitionId, Query, Transaction};

use super::{PARTITIONS, PAUSE};

const CONSUMER: &str = "oracle";

#[derive(Default)]
pub(crate) struct Oracle {
    pub(crate) results: u64,
    partitions: [Unfinished; PARTITIONS as usize],
    /// The data of the messages that were sent and of those that were delivered, by source and destination.
    routes: BTreeMap<(u32, u32), [Vec<String>; 2]>,
    /// When an operator gave up transactions. Of an earlier message, only the source or the delivery may be left.
    lost_at: Option<SystemTime>,
}

#[derive(Debug, Default)]
struct Unfinished {
    mark: Mark,
    /// Orders and delivered messages by key.
    jobs: BTreeMap<String, VecDeque<u64>>,
    timers: BTreeMap<String, (u64, SystemTime)>,
    /// The last commit time.
    time: Option<SystemTime>,
}

impl Oracle {
    /// Keeps the log from being trimmed before it is checked.
    pub(crate) async fn start(client: &Client) -> Self {
        for partition in (0..PARTITIONS).map(PartitionId) {
            while client.advance_consumer(partition, CONSUMER, Mark::NONE).await.is_err() {
                sleep(PAUSE).await;
            }
        }
        Self::default()
    }

    /// Checks a log that is kept whole, and that has lost its last transactions at this time, if at any.
    pub(crate) fn after_loss(lost_at: Option<SystemTime>) -> Self {
        Self { lost_at, ..Self::default() }
    }

    /// Checks the transactions that are new.
    pub(crate) async fn read(&mut self, client: &Client) -> anyhow::Result<()> {
        for partition in (0..PARTITIONS).map(PartitionId) {
            let new = HistoryOptions::new().after(self.partitions[partition.0 as usize].mark);
            let history = loop {
                match client.history_with(partition, &Query::new(), new.clone()).await {
                    Err(
                        FeedError::TimedOut(_)
                        | FeedError::Failed(_)
                        | FeedError::UnknownPartition(_),
                    ) => sleep(PAUSE).await,
                    history => break history?,
                }
            };
            for one in &history.transactions {
                self.check(one).with_context(|| format!("transaction {partition}/{}", one.id()))?;
            }
            // A failure only delays trimming.
            let _ = client.advance_consumer(partition, CONSUMER, history.mark).await;
        }
        Ok(())
    }

    fn check(&mut self, one: &Transaction) -> anyhow::Result<()> {
        let here = one.partition().0;
        let id = one.id().0;
        let time = one.time().context("it has no time")?;
        let Unfinished { mark, jobs, timers, time: last } = &mut self.partitions[here as usize];
        *mark = one.id().mark();
        *last = Some(time);
        let label = |name| one.label(name).map(str::to_owned).context(name);
        let data = String::from_utf8_lossy(one.loaded_bytes().unwrap_or_default());
        match one.event().unwrap_or_default() {
            "order" => jobs.entry(label("key")?).or_default().push_back(id),
            // Schedules have their own checks.
            "waltz-timer" if one.label("key") == Some("next") => {}
            "waltz-timer" => {
                _ = timers.insert(
                    label("key")?,
                    (id, time + Duration::from_micros(label("after")?.parse()?)),
                )
            }
            "waltz-timer-cancelled" => _ = timers.remove(&label("key")?),
            "waltz-message" if Some(time) > self.lost_at => {
                self.routes.entry((here, label("to")?.parse()?)).or_default()[0].push(data.into())
            }
            "waltz-delivery" => {
                let delivered =
                    &mut self.routes.entry((label("from")?[..1].parse()?, here)).or_default()[1];
                ensure!(
                    !delivered.iter().any(|earlier| *earlier == data),
                    "message {data} is delivered twice"
                );
                delivered.push(data.into());
                jobs.entry(label("key")?).or_default().push_back(id);
            }
            "done" => {
                let job: u64 = data.parse()?;
                self.results += 1;
                if let Some((_, (_, deadline))) =
                    timers.extract_if(.., |_, timer| timer.0 == job).next()
                {
                    ensure!(time >= deadline, "timer {job} has fired early");
                } else if let Some(of_key) = jobs.values_mut().find(|of_key| of_key.contains(&job))
                {
                    ensure!(
                        of_key.pop_front() == Some(job),
                        "job {job} has overtaken an earlier one of its key"
                    );
                } else {
                    bail!("job {job} gets a result although it is finished or cancelled");
                }
                jobs.retain(|_, of_key| !of_key.is_empty());
            }
            _ => {}
        }
        Ok(())
    }

    /// Appends to every partition, and returns the commit times.
    pub(super) async fn probe(
        &mut self,
        client: &Client,
    ) -> anyhow::Result<Vec<Option<SystemTime>>> {
        for partition in (0..PARTITIONS).map(PartitionId) {
            while client.append(partition, AppendRequest::new("")).await.is_err() {
                sleep(PAUSE).await;
            }
        }
        self.read(client).await?;
        Ok(self.partitions.iter().map(|one| one.time).collect())
    }

    /// A timer may stay pending only if the commit time has not moved since the previous probe. That happens after a
    /// server's clock was a year ahead, as in seed 0.
    pub(super) fn check_complete(&self, previous: &[Option<SystemTime>]) -> anyhow::Result<()> {
        for (partition, left) in self.partitions.iter().enumerate() {
            let is_stuck = previous.get(partition) == Some(&left.time);
            let mut due = left
                .timers
                .values()
                .filter(|(_, deadline)| !is_stuck || Some(*deadline) <= left.time);
            ensure!(
                left.jobs.is_empty() && due.next().is_none(),
                "partition {partition} still has {left:?}"
            );
        }
        for (route, [sent, delivered]) in &self.routes {
            let mut delivered = delivered.clone();
            delivered.retain(|message| self.lost_at.is_none() || sent.contains(message));
            ensure!(
                *sent == delivered,
                "on the route {route:?}, {sent:?} arrived as {delivered:?}"
            );
        }
        Ok(())
    }
}
