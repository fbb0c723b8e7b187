//! One of the clusters of a run. Its nodes run the production [`ArchiveService`] if it has an archive.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use waltz_archive::{ArchiveService, Packer};
use waltz_client::tools::survey::Survey;
use waltz_client::{Client, ClientConfig, NoDatabase, Partitions};
use waltz_core::cluster::{ALL_LOGS, ControllerConfig};
use waltz_core::id::{ClusterKey, NodeId};
use waltz_core::io::Address;
use waltz_core::node::{CoordinatorAt, Node, NodeConfig, Recovered};
use waltz_runtime::ArchivePort;
use waltz_runtime::journal::JournalConfig;
use waltz_runtime::node::{World, run_node};
use waltz_runtime_sim::{Crash, SimHost, SimWorld};

use super::bucket::Folder;
use super::{Case, Focus, Scene, TIMEOUT, retry};
use crate::archive::{SimArchivePort, Usage};
use crate::archiving;
use crate::cluster::{LIMITS, reporter};
use crate::terminal::Terminal;

/// Where the first node says that its Kafka listener is, in the scenarios that have one.
pub(super) const KAFKA_HOST: &str = "reports";
const CLUSTER: ClusterKey = ClusterKey(1);

#[derive(Clone)]
pub(super) struct Site {
    scene: Scene,
    pub(super) name: String,
    pub(super) hosts: Vec<Address>,
    pub(super) folder: Option<Folder>,
    /// Whether the first node is told to join the others, as it has to be once its disk was replaced.
    pub(super) is_founded: bool,
    batch_for: Duration,
}

impl Site {
    /// Boots empty nodes, and waits until they serve one partition.
    pub(super) async fn start(scene: &Scene, nodes: u32, archives: bool) -> anyhow::Result<Self> {
        let name = scene.unique("site");
        let hosts = (1..=nodes).map(|node| Address(format!("{name}-n{node}"))).collect();
        let folder = archives.then(|| Folder::new(scene, &name));
        let batch_for = Duration::from_secs(match scene.focus {
            // Batches would be merged into one object, which an expiry has to keep.
            Focus::Case(Case::ForgetErasures) => 0,
            Focus::Case(Case::Compaction) => 6,
            _ => [0, 2, 6, 6, 60][scene.below(5)],
        });
        let site = Self { scene: scene.clone(), name, hosts, folder, is_founded: false, batch_for };
        site.boot_all();
        site.wait_until_served().await?;
        Ok(site)
    }

    pub(super) fn boot_all(&self) {
        (0..self.hosts.len()).for_each(|index| self.boot(index));
    }

    /// Boots a node. If it runs, it is killed first.
    pub(super) fn boot(&self, index: usize) {
        let nodes = self.hosts.len() as u32;
        let host = &self.hosts[index];
        let coordinator = match index {
            _ if self.is_founded => {
                CoordinatorAt::Remote(self.hosts.iter().filter(|it| *it != host).cloned().collect())
            }
            0 => CoordinatorAt::Here(ControllerConfig::new(1, nodes, nodes).expect("it is valid")),
            _ => CoordinatorAt::Remote(vec![self.hosts[0].clone()]),
        };
        let config = NodeConfig::new(NodeId(index as u32 + 1), CLUSTER, host.clone(), coordinator);
        let mut config = config.with_limits(LIMITS).with_planted(self.scene.planted);
        let has_listener =
            index == 0 && matches!(self.scene.focus, Focus::Product | Focus::Case(_));
        config.kafka = has_listener.then(|| Address(KAFKA_HOST.to_owned()));
        config.archives = self.folder.is_some();
        let mounts = Arc::make_mut(&mut config.partition.mounts);
        mounts.archive_reads = usize::from(config.archives);
        // A server would otherwise feed all trimmed transactions of a run from its memory.
        mounts.tail_bytes = 256;
        mounts.header_tail_bytes = 256;
        let service = self.folder.as_ref().map(|folder| ArchiveService {
            config: archiving::config(config.planted, config.node),
            client: ClientConfig::new([&host.0]).partitions(Partitions::none()).log(ALL_LOGS),
            archive: folder.open(),
            batch_for: self.batch_for,
            cluster: self.name.clone(),
            packer: Packer::default(),
            statistics: Arc::default(),
        });
        self.scene.boots.update(|boots| boots + 1);
        let world = self.scene.world.clone();
        drop(self.scene.world.start(host, |host| serve(world, host, config, service)));
    }

    /// All nodes lose their power.
    pub(super) fn crash(&self) {
        self.hosts.iter().for_each(|host| self.scene.world.crash(host, Crash::Power));
    }

    /// The settings of a client that mounts no partition.
    pub(super) fn config(&self, log: &str) -> ClientConfig {
        let config = ClientConfig::new(self.hosts.iter().map(|host| &host.0)).log(log);
        let config = ClientConfig { planted: self.scene.planted, ..config };
        config.partitions(Partitions::none()).request_timeout(TIMEOUT)
    }

    pub(super) fn terminal(&self) -> Terminal {
        let Scene { world, runtime, .. } = &self.scene;
        Terminal::new(world, runtime.clone(), self.config(ALL_LOGS), TIMEOUT / 2)
    }

    /// Fails unless every node has the cluster metadata on its disk.
    pub(super) async fn check_all_vote(&self) -> anyhow::Result<()> {
        let survey = Survey::take(&self.connect(ALL_LOGS).await?).await?;
        let is_all = |count| count == self.hosts.len();
        let agreeing = survey.standings.values().filter(|node| is_all(node.keepers.len()));
        ensure!(is_all(agreeing.count()) && survey.next_keepers().is_none(), "a node is no voter");
        Ok(())
    }

    pub(super) async fn connect(&self, log: &str) -> anyhow::Result<Client> {
        Ok(Client::connect_on(self.scene.runtime.clone(), self.config(log), NoDatabase::newest())
            .await?)
    }

    pub(super) async fn wait_until_served(&self) -> anyhow::Result<()> {
        let client = self.connect(ALL_LOGS).await?;
        let is_served = async || {
            let survey = Survey::take(&client).await?;
            let open = survey.served().values().filter(|status| status.open).count();
            ensure!(open > 0 && open == survey.view.partitions.len(), "{open} are open");
            Ok(())
        };
        retry(is_served)
            .await
            .with_context(|| format!("{} does not serve all partitions", self.name))
    }
}

async fn serve(sim: SimWorld, host: SimHost, config: NodeConfig, service: Option<ArchiveService>) {
    let NodeConfig { node, limits, planted, .. } = config;
    let segment_bytes = 256 << 10;
    let journal = JournalConfig { cluster: CLUSTER, node, segment_bytes, limits, planted };
    let mut recovered = Recovered::new(limits, planted);
    let (journal, recovery) = host.journal(journal, &mut recovered).expect("no disk fails here");
    let node = Node::new(config, recovered, recovery.storage, host.random().bits());
    let report = reporter(&sim, &host);
    let mut archive: Option<Box<dyn ArchivePort>> = None;
    if let Some(service) = service {
        archive = Some(Box::new(SimArchivePort::new(
            service.archive.reopened(),
            Usage::default(),
            service.config.planted,
        )));
        drop(madsim::task::spawn_local(service.run(host.runtime(), report.clone())));
    }
    let net = host.listener();
    let timer = host.timer();
    let world = World {
        net,
        journal,
        timer,
        coordinator: None,
        archive,
        access: None,
        observer: None,
        protocol: None,
    };
    let reason = run_node(node, world, Box::new(report), std::future::pending()).await;
    panic!("{} has stopped: {reason}", host.address());
}
