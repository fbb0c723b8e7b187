//! The operator of a cluster: it changes logs as the commands do, and notes each change in the ledger.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;

use anyhow::{Context, ensure};
use madsim::time::sleep;
use waltz_admin::command::exit::Exit;
use waltz_admin::operate::logs::delete_log;
use waltz_client::operator::{
    HoldsChange, Log, LogChange, LogId, LogSettings, NodeId, OperatorRequest,
};
use waltz_client::tools::survey::Survey;
use waltz_client::{Client, Mark, PartitionId};
use waltz_core::cluster::ALL_LOGS;
use waltz_runtime_sim::Latency;

use super::image::{Image, Shape};
use super::ledger::Ledger;
use super::site::Site;
use super::writer::Writer;
use super::{Focus, Scene, TIMEOUT, retry};

/// Logs take turns with these names.
const NAMES: [&str; 4] = ["orders", "payments", "audit", "scratch"];
/// Nodes hear of a metadata change a little later than the operator does.
pub(super) const SPREADING: Duration = Duration::from_millis(100);

#[derive(Debug, Clone, Copy)]
pub(super) enum Step {
    Create,
    Rename,
    Configure,
    AddPartition,
    ToggleArchiving,
    Trim,
    Delete,
    /// Restores a log as of an earlier time, beside the others.
    RestoreLog,
    /// Deletes a log, and restores it at once.
    Undelete,
}

pub(super) struct Operator {
    pub(super) scene: Scene,
    pub(super) site: Site,
    pub(super) ledger: Rc<RefCell<Ledger>>,
    writers: BTreeMap<LogId, Writer>,
}

impl Operator {
    /// Takes charge of a cluster that has this image.
    pub(super) fn new(scene: &Scene, site: Site, image: &Image) -> Self {
        let ledger = Rc::new(RefCell::new(Ledger::beginning_with(image)));
        Self { scene: scene.clone(), site, ledger, writers: BTreeMap::new() }
    }

    /// Starts empty nodes with an archive.
    pub(super) async fn of_new_cluster(scene: &Scene, nodes: u32) -> anyhow::Result<Self> {
        let site = Site::start(scene, nodes, true).await?;
        let image = Image::of_cluster(&site).await?;
        Ok(Self::new(scene, site, &image))
    }

    /// Starts a writer for each log that has none.
    pub(super) async fn start_writers(&mut self) -> anyhow::Result<()> {
        let mut logs = self.ledger.borrow().current();
        logs.retain(|(log, _)| !self.writers.contains_key(log));
        for (log, shape) in logs {
            let writer =
                Writer::start(&self.scene, &self.site, (log, &shape.name), self.ledger.clone());
            self.writers.insert(log, writer.await?);
        }
        Ok(())
    }

    pub(super) async fn stop_writers(&mut self) {
        futures_util::future::join_all(
            std::mem::take(&mut self.writers).into_values().map(Writer::stop),
        )
        .await;
    }

    /// The cluster and its applications are lost at once.
    pub(super) fn lose_site(&mut self) {
        self.writers.clear();
        self.site.crash();
    }

    /// Takes a step with a random log. It creates a log instead if the step needs a named one and there is none.
    pub(super) async fn take(&mut self, step: Step) -> anyhow::Result<()> {
        let logs = self.ledger.borrow().current();
        let free: Vec<_> = NAMES
            .into_iter()
            .filter(|name| logs.iter().all(|(_, log)| log.name != *name))
            .collect();
        let new_name =
            self.scene.pick(&free).map_or_else(|| self.scene.unique("log"), str::to_owned);
        let needs_name = !matches!(step, Step::AddPartition | Step::Trim);
        let Some((log, mut shape)) = self.scene.pick(&logs[usize::from(needs_name)..]) else {
            return self.create(new_name).await;
        };
        self.scene.note(format_args!("{step:?} in {}, with log {}", self.site.name, log.0));
        let name = shape.name.clone();
        let alter = |new, partitions, settings| OperatorRequest::AlterLog {
            name: name.clone(),
            change: LogChange { name: new, partitions, settings },
        };
        let request = match step {
            Step::Create => return self.create(new_name).await,
            Step::Trim => return self.trim(log).await,
            Step::Delete => return self.delete(log, shape).await,
            Step::RestoreLog => return self.restore_log(new_name).await.map(drop),
            Step::Undelete => return self.undelete(log, shape).await,
            Step::Rename => {
                shape.name.clone_from(&new_name);
                alter(Some(new_name), None, None)
            }
            Step::Configure => {
                shape.settings = self.settings();
                alter(None, None, Some(shape.settings.clone()))
            }
            Step::AddPartition => {
                shape.partitions += 1;
                match log {
                    LogId::DEFAULT => {
                        OperatorRequest::AddPartitions { partitions: shape.partitions }
                    }
                    _ => alter(None, Some(shape.partitions), None),
                }
            }
            Step::ToggleArchiving => {
                shape.is_excluded = !shape.is_excluded;
                let change = HoldsChange::Exempt { log, is_exempt: shape.is_excluded };
                OperatorRequest::ChangeTerms { change }
            }
        };
        self.change(request, Some(log), Some(shape)).await
    }

    /// Without an archive, an age limit would lose transactions that the checks want to read.
    fn settings(&self) -> LogSettings {
        let is_case = matches!(self.scene.focus, Focus::Case(_));
        let trims = self.site.folder.is_some() && (is_case || !self.scene.one_in(3));
        let retain_age = trims.then(|| Duration::from_millis(300 + self.scene.below(700) as u64));
        LogSettings {
            retain_age,
            quota_bytes: Some((1 << 20) + self.scene.serial()),
            ..LogSettings::default()
        }
    }

    fn log_of(&self, Shape { name, partitions, settings, .. }: Shape) -> Log {
        Log { name, partitions, replicas: self.site.hosts.len() as u32, settings }
    }

    async fn create(&mut self, name: String) -> anyhow::Result<()> {
        let shape = Shape { name, partitions: 1, settings: self.settings(), is_excluded: false };
        let request = OperatorRequest::CreateLog { log: self.log_of(shape.clone()) };
        self.change(request, None, Some(shape)).await?;
        self.start_writers().await
    }

    pub(super) async fn delete(&mut self, id: LogId, shape: Shape) -> anyhow::Result<()> {
        if let Some(writer) = self.writers.remove(&id) {
            writer.stop().await;
        }
        let terminal = self.site.terminal();
        let begun = self.scene.now();
        let was_listed = Cell::new(false);
        let delete = terminal.repeat("admin log delete", async |operator, _| {
            // A node that lags behind does not list a new log either.
            let is_listed = operator.client.logs().await?.iter().any(|(one, _)| *one == id);
            ensure!(is_listed || was_listed.get(), "the node has not heard of the log yet");
            was_listed.set(true);
            // It fails if an earlier attempt took effect, so only the result counts.
            let deleted = delete_log(operator, &shape.name, Some(TIMEOUT)).await;
            let is_gone = !Shape::of_all(&operator.client).await?.contains_key(&id);
            ensure!(is_gone && operator.is_coordinated().await?, "it has no effect: {deleted:?}");
            Ok(Exit::Success)
        });
        delete.await?;
        sleep(SPREADING).await;
        self.ledger.borrow_mut().change(id, begun..=self.scene.now(), None);
        Ok(())
    }

    /// Trims a partition to its end, without waiting for the archive.
    async fn trim(&self, log: LogId) -> anyhow::Result<()> {
        self.ledger.borrow_mut().log(log).may_have_gaps = true;
        retry(async || {
            let client = self.connect().await?;
            let partition = PartitionId::of(log, 0);
            let start = committed(&client, partition).await?;
            Ok(client.operate(OperatorRequest::trim_by_force(partition, start)).await?)
        })
        .await
    }

    /// Repeats a request until the log has the wanted shape. A log that is being created has no number yet.
    async fn change(
        &self,
        request: OperatorRequest,
        log: Option<LogId>,
        wanted: Option<Shape>,
    ) -> anyhow::Result<()> {
        let begun = self.scene.now();
        let changed = retry(async || {
            let client = self.connect().await?;
            // A request is refused if an earlier attempt took effect, so only the result counts.
            let answer = client.operate(request.clone()).await;
            let shapes = Shape::of_all(&client).await?;
            let created = shapes.iter().find(|(_, shape)| Some(*shape) == wanted.as_ref());
            let log =
                log.or(created.map(|(id, _)| *id)).filter(|log| shapes.get(log) == wanted.as_ref());
            let has_spread = client.inspect(None).await?.coordinator;
            log.filter(|_| has_spread)
                .with_context(|| format!("{request:?} has no effect: {answer:?}"))
        });
        let log = changed.await?;
        sleep(SPREADING).await;
        self.ledger.borrow_mut().change(log, begun..=self.scene.now(), wanted);
        Ok(())
    }

    /// Recovers a partition by force from a replica that has missed its last transactions.
    pub(super) async fn fork(&mut self) -> anyhow::Result<()> {
        let (log, _) = self.scene.pick(&self.ledger.borrow().current()).expect("`default` exists");
        let partition = PartitionId::of(log, 0);
        let survivor = self.scene.below(self.site.hosts.len());
        let node = |index: usize| NodeId(index as u32 + 1);
        let nodes = (0..self.site.hosts.len()).map(node).collect();
        self.scene.note(format_args!("forks {partition}"));
        let version = retry(async || {
            let survey = Survey::take(&self.connect().await?).await?;
            let status = *survey.served().get(&partition).context("it has no server")?;
            let joined = status.replicas.iter().filter(|one| one.counts && one.has_joined());
            ensure!(joined.count() == self.site.hosts.len(), "a replica is missing");
            Ok(status.version)
        })
        .await?;
        // Only a node that runs can be named as a survivor, so its disk hangs instead.
        let hanging = Latency { shortest: 10 * TIMEOUT, longest: 10 * TIMEOUT };
        self.scene
            .world
            .disks()
            .change_quality(&self.site.hosts[survivor], |disk| disk.sync = hanging);
        self.scene.pause_up_to(2_500).await;
        self.stop_writers().await;
        let lineage = async || {
            let mut known = self.connect().await?.lineages(Some(partition)).await?;
            Ok(known.partitions.pop().context("the partition is unknown")?.1)
        };
        let before = retry(&lineage).await?.log();
        let begun = self.scene.now();
        self.insist(OperatorRequest::Recover {
            partition,
            survivors: vec![node(survivor)],
            version,
        })
        .await?;
        self.site.crash();
        self.scene.world.calm();
        self.site.boot_all();
        retry(async || lineage().await?.forked_after(before).context("it has not forked")).await?;
        self.insist(OperatorRequest::SetReplicas { partition, nodes }).await?;
        self.site.wait_until_served().await?;
        // The survivor keeps more than it knows to be committed, so this can be after the fork.
        let kept = retry(async || committed(&self.connect().await?, partition).await).await?;
        self.ledger.borrow_mut().fork(partition, kept, &(begun..=self.scene.now()));
        self.start_writers().await
    }

    async fn insist(&self, request: OperatorRequest) -> anyhow::Result<()> {
        retry(async || Ok(self.connect().await?.operate(request.clone()).await?)).await
    }

    /// Each command is a new process, with a new client.
    pub(super) async fn connect(&self) -> anyhow::Result<Client> {
        self.site.connect(ALL_LOGS).await
    }
}

async fn committed(client: &Client, partition: PartitionId) -> anyhow::Result<Mark> {
    let survey = Survey::take(client).await?;
    let status = survey.served().remove(&partition).filter(|status| status.open);
    Ok(status.context("it has no server")?.committed)
}
