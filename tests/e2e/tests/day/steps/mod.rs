//! The steps that the day-of-operations test chooses from. Add one for each new feature that operators use.

mod disasters;
mod events;
mod import;
mod index;
mod jobs;
mod kafka;
mod logs;
mod nodes;
mod schedules;
mod space;

use anyhow::{Context, ensure};
use clap::ValueEnum;

use crate::{Day, application};

const MOST_NODES: usize = 5;
const MOST_LOGS: usize = 4;
/// How often the cluster metadata may be lost. Each loss costs about 3,000 of the cluster's 262,142 numbers of logs.
const MOST_LOSSES: u32 = 70;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Step {
    /// Two nodes join.
    Grow,
    /// Two nodes leave for good.
    Shrink,
    /// Each node in turn is killed, and the others go on.
    Crash,
    /// All nodes are killed at once.
    Blackout,
    /// A node is drained, and restarted with one shard or two.
    Maintain,
    /// A node comes back with an empty disk.
    Wipe,
    /// A node is lost for good, and a new one takes its place.
    Replace,
    /// All nodes come back at new addresses.
    Readdress,
    /// A log's replicas move to other nodes.
    Move,
    /// A log is made, with a service.
    CreateLog,
    /// A log gives its name to a new one.
    RenameLog,
    /// A log is deleted.
    DeleteLog,
    /// A log gets one more partition.
    AddPartition,
    /// A log is archived and trimmed, and its service builds its database anew.
    Archive,
    /// The cluster is backed up, and a log is deleted and restored from that backup.
    Backup,
    /// A log is deleted by mistake, and restored from the archive. Its service goes on with its database.
    RestoreLog,
    /// The same for the application's log.
    RestoreApplication,
    /// The archive's older restore points expire, and so do the application's transactions that no hold needs.
    Expire,
    /// The cluster is sealed while the application runs, and opened again.
    Seal,
    /// A log gets a named atomic group and an entity, and keeps them through a blackout and attempts to trim it.
    Events,
    /// An import and a rebuild stop halfway, and continue after a blackout.
    Import,
    /// A log gets a stored index, which loses files before a blackout, and is removed with the log.
    Index,
    /// A Kafka client reads a log.
    Kafka,
    /// A parked job and a paused schedule survive a blackout. An operator reads the job's history, retries it, discards a
    /// timer, resumes the schedule, and removes it and the worker.
    Jobs,
    /// An operator tries to remove the application's worker while it runs.
    RemoveLiveWorker,
    /// A log of many partitions is made and deleted.
    Sprawl,
    /// Logs are made, filled and deleted, beside one that is trimmed.
    Churn,
    /// Disks fill up, and are emptied.
    FillDisks,
    /// The cluster metadata is deleted, and restored from the disks.
    RestoreRecord,
    /// Two of three nodes are lost, and the third goes on by force.
    Recover,
    /// All logs are read back.
    Audit,
}

impl Day {
    /// Any step that can be taken now. Most of them need several nodes, so a single one soon grows.
    pub(crate) fn draw(&mut self) -> Step {
        let possible = Step::value_variants().iter().copied().filter(|step| self.allows(*step));
        let mut steps: Vec<_> = possible.collect();
        if self.site.machines.len() == 1 {
            steps.extend([Step::Grow; 4]);
        }
        self.any(&steps)
    }

    fn allows(&self, step: Step) -> bool {
        let nodes = self.site.machines.len();
        let logs = self.services.len();
        match step {
            Step::Grow => nodes < MOST_NODES,
            Step::Shrink | Step::Crash | Step::Maintain | Step::Wipe | Step::Replace => nodes > 1,
            Step::Move => nodes > 3,
            Step::RestoreRecord => self.losses < MOST_LOSSES,
            Step::Recover => nodes == 3 && self.losses < MOST_LOSSES,
            Step::CreateLog | Step::Backup => logs < MOST_LOGS,
            Step::RenameLog => (2..MOST_LOGS).contains(&logs),
            Step::DeleteLog | Step::AddPartition => logs > 1,
            Step::FillDisks => self.site.machines.values().all(|machine| machine.disk.is_some()),
            Step::Jobs
            | Step::RemoveLiveWorker
            | Step::Blackout
            | Step::Readdress
            | Step::Import
            | Step::Index
            | Step::Kafka
            | Step::Seal => true,
            Step::RestoreLog => self.site.archives && logs > 1,
            Step::Expire | Step::RestoreApplication => self.site.archives,
            Step::Events | Step::Archive | Step::Sprawl | Step::Churn | Step::Audit => true,
        }
    }

    /// Takes a step, waits until the cluster is whole and at work, and judges the application.
    pub(crate) async fn take(&mut self, step: Step) -> anyhow::Result<()> {
        ensure!(self.allows(step), "the cluster lacks the nodes, logs or disks for it");
        self.losses += u32::from(matches!(step, Step::RestoreRecord | Step::Recover));
        match step {
            Step::Grow => self.grow().await,
            Step::Events => self.events().await,
            Step::Import => self.import().await,
            Step::Index => self.index().await,
            Step::Jobs => self.jobs().await,
            Step::RemoveLiveWorker => self.remove_live_worker().await,
            Step::Shrink => self.shrink().await,
            Step::Crash => self.crash().await,
            Step::Blackout => self.blackout().await,
            Step::Maintain => self.maintain().await,
            Step::Wipe => self.wipe().await,
            Step::Replace => self.replace().await,
            Step::Readdress => self.readdress().await,
            Step::Move => self.move_replicas().await,
            Step::CreateLog => self.create_log().await.map(drop),
            Step::RenameLog => self.rename_log().await,
            Step::DeleteLog => self.delete_log().await,
            Step::AddPartition => self.add_partition().await,
            Step::Archive => self.archive().await,
            Step::Backup => self.backup().await,
            Step::RestoreLog => self.restore_log().await,
            Step::RestoreApplication => self.restore_application().await,
            Step::Expire => self.expire().await,
            Step::Seal => self.seal().await,
            Step::Kafka => self.kafka().await,
            Step::Sprawl => self.sprawl().await,
            Step::Churn => self.churn().await,
            Step::FillDisks => self.fill_disks().await,
            Step::RestoreRecord => self.restore_record().await,
            Step::Recover => self.recover().await,
            Step::Audit => self.audit().await.map(drop),
        }?;
        self.until_whole().await?;
        self.until_at_work().await?;
        self.application.judge(&self.site).await.context("the application")
    }

    fn any<T: Clone>(&mut self, among: &[T]) -> T {
        among[(self.random.bits() % among.len() as u64) as usize].clone()
    }

    /// So many nodes, and all others.
    fn split_nodes(&mut self, count: usize) -> (Vec<u32>, Vec<u32>) {
        let mut nodes = self.site.numbers();
        nodes.sort_by_cached_key(|_| self.random.bits());
        let others = nodes.split_off(count);
        (nodes, others)
    }

    fn any_node(&mut self) -> u32 {
        self.any(&self.site.numbers())
    }

    /// The logs of the services.
    fn logs(&self) -> Vec<String> {
        self.services.keys().cloned().collect()
    }

    /// The same with the application's log.
    pub(crate) fn all_logs(&self) -> Vec<String> {
        [self.logs(), vec![application::LOG.to_owned()]].concat()
    }

    /// A name that no log has had.
    fn new_name(&mut self) -> String {
        self.names += 1;
        format!("log-{}", self.names)
    }

    /// Chooses the replicas of a log's partitions.
    async fn assign(&self, log: &str, choice: &str) -> anyhow::Result<()> {
        self.site.admin(&format!("partition assign --log={log} --partition=all {choice}")).await
    }
}

/// The flag that names these nodes as a replica set.
fn set_of(nodes: &[u32]) -> String {
    format!("--set={}", nodes.iter().map(u32::to_string).collect::<Vec<_>>().join(","))
}
