//! The result of a restore, read from the restored cluster or directly from the archive.

use std::collections::BTreeMap;

use anyhow::Context;
use waltz_archive::State;
use waltz_archive::backup::Source;
use waltz_client::errors::FeedError;
use waltz_client::operator::{LogId, LogSettings};
use waltz_client::{Client, FeedOptions, Mark, PartitionId, TransactionId};
use waltz_core::cluster::{ALL_LOGS, DEFAULT_LOG};
use waltz_core::record::RecordView;
use waltz_core::time::WallTime;

use super::TIMEOUT;
use super::site::Site;

#[derive(Debug, Default)]
pub(super) struct Image {
    pub(super) logs: BTreeMap<LogId, LogImage>,
    /// Whether the restore says that it leaves out pruned logs.
    pub(super) reports_pruned: bool,
    /// Whether it says that it leaves out partitions which no manifest names.
    pub(super) reports_unlisted: bool,
    /// A backup also has the transactions of logs that are excluded from archiving.
    pub(super) is_backup: bool,
}

#[derive(Debug)]
pub(super) struct LogImage {
    pub(super) shape: Shape,
    pub(super) partitions: Vec<PartitionImage>,
}

/// The metadata of a log.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub(super) struct Shape {
    pub(super) name: String,
    pub(super) partitions: u32,
    pub(super) settings: LogSettings,
    pub(super) is_excluded: bool,
}

#[derive(Debug, Default)]
pub(super) struct PartitionImage {
    pub(super) entries: Vec<Entry>,
    /// The operator has chosen to leave out the transactions up to this mark.
    pub(super) left_out: Mark,
    /// Whether the operator is told that transactions are missing.
    pub(super) reports_gap: bool,
    /// Whether the operator is warned that the last transactions may be missing.
    pub(super) reports_unproven_end: bool,
}

/// A transaction.
#[derive(Debug, Clone, Copy)]
pub(super) struct Entry {
    pub(super) id: TransactionId,
    pub(super) time: WallTime,
    pub(super) serial: u64,
}

impl Entry {
    fn of(record: &RecordView<'_>) -> Self {
        let serial = u64::from_le_bytes(record.data().try_into().expect("the data is a number"));
        Self { id: record.id(), time: record.time().expect("it has a time"), serial }
    }
}

impl Shape {
    /// Whether each property is that of a possible shape. While a log changes, they need not be of the same one.
    pub(super) fn is_among(found: Option<&Self>, possible: &[Option<&Self>]) -> bool {
        let Some(found) = found else { return possible.contains(&None) };
        let all = || possible.iter().flatten();
        all().any(|one| one.name == found.name)
            && all().any(|one| one.partitions == found.partitions)
            && all().any(|one| one.settings == found.settings)
            && all().any(|one| one.is_excluded == found.is_excluded)
    }

    /// The logs of a cluster, as one of its nodes knows them.
    pub(super) async fn of_all(client: &Client) -> anyhow::Result<BTreeMap<LogId, Self>> {
        let named = client.logs().await?;
        let holds = client.terms().await?;
        let known = client.lineages(None).await?.partitions;
        let default = (LogId::DEFAULT, DEFAULT_LOG.to_owned(), LogSettings::default());
        let all = named.into_iter().map(|(id, log)| (id, log.name, log.settings)).chain([default]);
        let shape = |(id, name, settings)| {
            let partitions = known.iter().filter(|(one, _)| one.log() == id).count() as u32;
            (id, Self { name, partitions, settings, is_excluded: holds.is_exempt(id) })
        };
        Ok(all.map(shape).collect())
    }
}

impl Image {
    /// Reads what a restore of this state would copy. That is much cheaper than starting a cluster.
    pub(super) async fn of_state(state: State) -> anyhow::Result<Self> {
        let mut image = Self {
            reports_pruned: !state.pruned.is_empty(),
            reports_unlisted: !state.unlisted.is_empty() || !state.undated.is_empty(),
            ..Self::default()
        };
        for log in state.logs {
            let mut partitions = Vec::new();
            for mut one in log.partitions {
                let mut at = one.start;
                let mut entries = Vec::new();
                while at < one.end {
                    let (object, last) =
                        one.chain.read(at.next()).await?.context("an object is gone")?;
                    let records = object.views(at.next()).map(|record| Entry::of(&record));
                    at = last.min(one.end);
                    entries.extend(records.take_while(|entry| at.includes(entry.id)));
                }
                let reports_gap = one.lacks.is_some();
                let reports_unproven_end = one.is_end_unproven;
                partitions.push(PartitionImage {
                    entries,
                    left_out: Mark::NONE,
                    reports_gap,
                    reports_unproven_end,
                });
            }
            let name = log.name;
            let settings = log.settings;
            let is_excluded = log.is_exempt;
            let shape = Shape { name, partitions: partitions.len() as u32, settings, is_excluded };
            image.logs.insert(log.id, LogImage { shape, partitions });
        }
        Ok(image)
    }

    /// Reads all logs of a cluster, as an application would.
    pub(super) async fn of_cluster(site: &Site) -> anyhow::Result<Self> {
        site.wait_until_served().await?;
        let client = site.connect(ALL_LOGS).await?;
        let mut image = Self::default();
        for (id, shape) in Shape::of_all(&client).await? {
            image.logs.insert(id, LogImage::read(site, shape).await?);
        }
        Ok(image)
    }
}

impl LogImage {
    pub(super) async fn read(site: &Site, shape: Shape) -> anyhow::Result<Self> {
        let client = site.connect(&shape.name).await?;
        let mut partitions = Vec::new();
        for partition in (0..shape.partitions).map(PartitionId) {
            let entries = read(&client, partition).await?;
            partitions.push(PartitionImage { entries, ..PartitionImage::default() });
        }
        Ok(Self { shape, partitions })
    }
}

/// The last unbroken range of a partition.
async fn read(client: &Client, partition: PartitionId) -> anyhow::Result<Vec<Entry>> {
    let open = async |after: Mark| {
        let start = Source { client, partition, timeout: TIMEOUT }.first_readable(after).await?;
        anyhow::Ok(client.feed_with(partition, start, FeedOptions::new().until_now()))
    };
    let mut feed = open(Mark::NONE).await?;
    let mut entries = Vec::new();
    while let Some(next) = feed.next().await {
        match next {
            Err(FeedError::Trimmed { client: gap, .. }) => {
                (feed, entries) = (open(gap).await?, Vec::new())
            }
            next => entries.push(Entry::of(&next?.view())),
        }
    }
    Ok(entries)
}
