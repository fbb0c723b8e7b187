//! Steps that use up disk space and check that it is reclaimed.

use std::time::{Duration, Instant};

use anyhow::{Context, bail, ensure};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use tokio::time::timeout;
use waltz_client::errors::{AppendError, AppendRefusal, RefusedAppend};
use waltz_client::{AppendRequest, Client, Mark, NoDatabase, PartitionId};

use super::set_of;
use crate::site::DISK_MEBIBYTES;
use crate::{Day, TIMEOUT, say, until};

const RECORD_BYTES: usize = 256 << 10;
static RECORD: [u8; RECORD_BYTES] = [7; RECORD_BYTES];
const RECORDS_IN_MEBIBYTE: u64 = 4;
const AT_ONCE: usize = 16;
/// When no append ends for so long, one more begins.
const STALLED: Duration = Duration::from_secs(1);
const MANY_PARTITIONS: u32 = 1000;
/// What the logs of a churn get in all, and each at least one.
const CHURN_MEBIBYTES: u64 = 600;
/// What a node may take after a churn, of which it keeps 100 MiB.
const CHURNED_MEBIBYTES: u64 = 950;
/// The room that is left on a disk that is to fill up.
const ROOM_MEBIBYTES: u64 = 200;

/// How far a partition was filled.
struct Filled {
    last: Mark,
    is_full: bool,
}

impl Day {
    /// Another log is served right after it.
    pub(super) async fn sprawl(&mut self) -> anyhow::Result<()> {
        for partitions in [MANY_PARTITIONS, 1] {
            let log = self.new_name();
            let last = partitions - 1;
            self.make(&log, partitions).await?;
            let words = format!("append --log={log} --partition={last} --data=x --timeout=60s");
            self.site.waltz(&words).await?;
            self.until_whole().await?;
            self.delete(&log).await?;
        }
        self.until_lean().await
    }

    pub(super) async fn churn(&mut self) -> anyhow::Result<()> {
        let kept = self.new_name();
        let node = self.any_node();
        self.site.admin(&format!("log create {kept} --partitions=1 --retain-bytes=100M")).await?;
        let mut first = None;
        for _ in 0..self.churn {
            let log = self.new_name();
            self.make(&log, 1).await?;
            self.fill(&log, CHURN_MEBIBYTES.div_ceil(self.churn.into())).await?;
            self.fill(&kept, 1).await?;
            if first.is_none() {
                first = Some(self.series().await?);
            }
            self.delete(&log).await?;
        }
        let first = first.context("no log was made")?;
        let last = self.series().await?;
        ensure!(last <= first + first / 10, "the metrics had {first} lines, and have {last}");
        let used = self.site.machines.values().flat_map(|it| it.journal_mebibytes()).max();
        let used = used.context("no node has a journal")?;
        ensure!(used <= CHURNED_MEBIBYTES, "a journal takes {used} MiB");
        self.site.node(node).kill().await?;
        let began = Instant::now();
        self.site.start(node).await?;
        let start = began.elapsed().as_millis();
        say(&format!(
            "{:9}{used} MiB, a start in {start} ms, metrics from {first} lines to {last}",
            ""
        ));
        self.until_whole().await?;
        self.delete(&kept).await?;
        self.until_lean().await
    }

    /// How many lines the metrics of all nodes have.
    async fn series(&self) -> anyhow::Result<usize> {
        let mut lines = 0;
        for machine in self.site.machines.values() {
            lines += machine.get("/metrics").await?.lines().count();
        }
        Ok(lines)
    }

    /// A trim, a deletion or a move has to make room, after a restart too.
    pub(super) async fn fill_disks(&mut self) -> anyhow::Result<()> {
        let log = self.new_name();
        // Where there are other nodes, a single replica moves to one of them.
        let moves = self.replicas() > 1 && self.any(&[true, false]);
        let (filled, others) = self.split_nodes(if moves { 1 } else { self.replicas() });
        self.make(&log, 1).await?;
        self.assign(&log, &set_of(&filled)).await?;
        for machine in filled.iter().map(|node| &self.site.machines[node]) {
            let used: u64 = machine.journal_mebibytes().iter().sum();
            machine.disk.iter().for_each(|disk| disk.resize(used + ROOM_MEBIBYTES));
        }
        let Filled { last, is_full } = self.fill(&log, DISK_MEBIBYTES).await?;
        ensure!(is_full, "the disks take more than they have room for");
        if self.any(&[true, false]) {
            self.blackout().await?;
        }
        let stays = moves || self.any(&[true, false]);
        if moves {
            self.assign(&log, &set_of(&others[..1])).await?;
        } else if stays {
            // Without the flag, the trim could overtake the nodes' archive and leave a gap in it.
            let archive = if self.site.archives { " --archive=archive" } else { "" };
            self.site
                .admin(&format!("partition trim --log={log} --partition=0 --to={last}{archive}"))
                .await?;
        } else {
            self.delete(&log).await?;
        }
        self.until_room().await?;
        self.until_at_work().await?;
        if stays {
            self.delete(&log).await?;
        }
        let disks = self.site.machines.values().flat_map(|machine| &machine.disk);
        disks.for_each(|disk| disk.resize(DISK_MEBIBYTES));
        self.until_lean().await
    }

    async fn until_room(&self) -> anyhow::Result<()> {
        until(async || {
            for (number, machine) in &self.site.machines {
                let metrics = machine.get("/metrics").await?;
                let full = metrics.lines().filter(|line| line.starts_with("waltz_storage_full"));
                let has_room = full.map(|line| line.ends_with(" 0")).min();
                ensure!(has_room == Some(true), "the disk of node {number} stays full");
            }
            Ok(())
        })
        .await
    }

    /// Appends so much to a log's first partition, or until its disks are full.
    async fn fill(&self, log: &str, mebibytes: u64) -> anyhow::Result<Filled> {
        let client = Client::connect(self.site.config(log), NoDatabase::newest()).await?;
        let append =
            |_| client.append(PartitionId(0), AppendRequest::new(Bytes::from_static(&RECORD)));
        let mut appends = (0..mebibytes * RECORDS_IN_MEBIBYTE).map(append);
        let mut in_flight: FuturesUnordered<_> = appends.by_ref().take(AT_ONCE).collect();
        let mut last = Mark::NONE;
        let mut heard = Instant::now();
        while !in_flight.is_empty() {
            let Ok(Some(ended)) = timeout(STALLED, in_flight.next()).await else {
                ensure!(heard.elapsed() < TIMEOUT, "appends to {log} don't end");
                // Records that had their ids when the disks filled up wait for room. The next one is refused.
                in_flight.extend(appends.next());
                continue;
            };
            heard = Instant::now();
            match ended {
                Ok(id) => last = last.max(id.mark()),
                Err(AppendError::Refused(RefusedAppend::Server(AppendRefusal::Full))) => {
                    return Ok(Filled { last, is_full: true });
                }
                // Its partition has got another server.
                Err(AppendError::Failed(_)) => {}
                Err(error) => bail!("an append to {log} fails: {error}"),
            }
            in_flight.extend(appends.next());
        }
        client.close().await;
        Ok(Filled { last, is_full: false })
    }
}
