//! A cluster of three nodes, one of which is prepared for a fault.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use anyhow::{Context, ensure};
use clap::ValueEnum;
use rustix::process::Pid;
use tokio::process::Command;
use waltz_bench::cluster::{ClusterPlan, NodeProcess};
use waltz_client::operator::NodeId;
use waltz_client::{Client, ClientConfig, NoDatabase};
use waltz_databases::Held;

use crate::disk::Disk;
use crate::faults::{Fault, Injected};
use crate::firewall::{Firewall, Rule};
use crate::{http_get, until};

pub(crate) const PARTITIONS: u32 = 3;
/// A node that is never the victim.
pub(crate) const HEALTHY: u32 = 2;
/// With a small cache, reads reach the disks.
const SETTINGS: &str = "[limits]\nrecent = \"4K\"\n";

/// What the victim does when the fault begins.
#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(crate) enum Role {
    /// It only stores replicas.
    Follower,
    /// It also serves a partition.
    Server,
    /// It serves a partition, and hosts the coordinator.
    Coordinator,
}

pub(crate) struct Cluster {
    pub(crate) name: String,
    pub(crate) fault: Fault,
    pub(crate) victim: u32,
    pub(crate) client: Client,
    role: Role,
    program: PathBuf,
    addresses: Vec<String>,
    nodes: Vec<NodeProcess>,
    health_ports: Vec<Held>,
    firewall: Option<Firewall>,
    disk: Option<Disk>,
}

impl Cluster {
    /// Starts a cluster in a new folder of `directory`. `None` if the fault needs a disk that can't be mounted.
    pub(crate) async fn start(
        program: &Path,
        directory: &Path,
        fault: Fault,
        role: Role,
    ) -> anyhow::Result<Option<Self>> {
        let name = format!("{fault:?}-{role:?}");
        let victim = if role == Role::Coordinator { 1 } else { 3 };
        let directory = directory.join(&name);
        std::fs::create_dir(&directory)?;
        let settings = directory.join("waltz.toml");
        std::fs::write(&settings, SETTINGS)?;
        let plan = ClusterPlan {
            partitions: PARTITIONS,
            http: true,
            ..ClusterPlan::new(program, &directory)
        };
        let mut firewall = None;
        let mut disk = None;
        let mut nodes = Vec::new();
        let mut addresses = Vec::new();
        let mut health_ports = Vec::new();
        for number in 1..=plan.nodes {
            let mut node = NodeProcess::new(&plan, number, addresses.first().cloned())?;
            let mut address = node.listens_on().to_owned();
            match fault {
                _ if number != victim => {}
                Fault::Dropped | Fault::Closed | Fault::ClientsDropped => {
                    address = firewall.insert(Firewall::start(address)?).address();
                }
                Fault::HungDisk => {
                    disk = Disk::mount(&directory);
                    let Some(disk) = &disk else { return Ok(None) };
                    node.set("data", disk.data_directory().display());
                }
                Fault::LongStops | Fault::ShortStops => {}
            }
            let health = Held::new(Ipv4Addr::LOCALHOST.into())?;
            node.set("advertise", &address);
            node.set("cluster", &name);
            node.set("config", settings.display());
            node.set("health", health.number());
            node.restart().await?;
            nodes.push(node);
            addresses.push(address);
            health_ports.push(health);
        }
        // Clients try the victim first.
        addresses.swap(0, victim as usize - 1);
        let config = ClientConfig::new(addresses.clone());
        let client =
            until(async || Ok(Client::connect(config.clone(), NoDatabase::newest()).await?))
                .await?;
        let program = program.to_owned();
        Ok(Some(Self {
            name,
            fault,
            victim,
            client,
            role,
            program,
            addresses,
            nodes,
            health_ports,
            firewall,
            disk,
        }))
    }

    /// Gives the victim its role, and waits until the cluster is healthy.
    pub(crate) async fn settle(&self) -> anyhow::Result<()> {
        if self.role == Role::Follower {
            until(async || self.succeed("admin server prefer 1 --partition=0").await).await?;
            until(async || self.succeed("admin server prefer 2 --partition=1-2").await).await?;
        }
        until(async || self.check_healthy().await).await
    }

    /// Whether the victim is the coordinator exactly if its role says so. An overloaded machine can cause an election.
    pub(crate) async fn victim_has_its_role(&self) -> anyhow::Result<bool> {
        let controller = self.client.inspect(Some(NodeId(self.victim))).await?.controller;
        Ok((controller == Some(NodeId(self.victim))) == (self.role == Role::Coordinator))
    }

    /// Checks that the victim serves its share of the partitions, and that no probe finds anything.
    pub(crate) async fn check_healthy(&self) -> anyhow::Result<()> {
        let partitions = self.client.cluster().await?.partitions;
        let served = partitions.iter().filter(|one| one.owner == Some(NodeId(self.victim))).count();
        let share = usize::from(self.role != Role::Follower);
        ensure!(served == share, "the victim serves {served} partitions");
        let readiness = self.readiness().await?;
        ensure!(readiness == "ready\n", "/readyz says: {readiness}");
        self.succeed("admin cluster verify").await
    }

    /// The body of the victim's `/readyz`.
    pub(crate) async fn readiness(&self) -> anyhow::Result<String> {
        http_get(self.health_ports[self.victim as usize - 1].number(), "/readyz").await
    }

    /// The metrics of a healthy node.
    pub(crate) async fn metrics(&self) -> anyhow::Result<String> {
        http_get(self.health_ports[HEALTHY as usize - 1].number(), "/metrics").await
    }

    /// The JSON that the console of a healthy node shows.
    pub(crate) async fn overview(&self) -> anyhow::Result<String> {
        let address = self.nodes[HEALTHY as usize - 1].http().expect("the plan asks for HTTP");
        http_get(address.parse::<SocketAddr>()?.port(), "/v1/cluster").await
    }

    pub(crate) fn health_ports(&self) -> impl Iterator<Item = u16> {
        self.health_ports.iter().map(Held::number)
    }

    /// The sum of the partitions' generations. Each change of a server adds one or two.
    pub(crate) async fn generations(&self) -> anyhow::Result<u64> {
        let status = self.client.status(Some(NodeId(HEALTHY))).await?;
        Ok(status.cluster.partitions.iter().map(|one| one.generation.0).sum())
    }

    pub(crate) fn inject(&self) -> anyhow::Result<Injected<'_>> {
        let block = |rule| Injected::block(self.firewall.as_ref().expect("it was started"), rule);
        let process = self.nodes[self.victim as usize - 1].process();
        let process = process.and_then(|id| Pid::from_raw(id.try_into().ok()?));
        let process = process.context("the victim has exited")?;
        Ok(match self.fault {
            Fault::Dropped => block(Rule::DropAll),
            Fault::Closed => block(Rule::CloseAll),
            Fault::ClientsDropped => block(Rule::DropClients),
            Fault::LongStops => Injected::stop(process, Duration::from_secs(1)),
            Fault::ShortStops => Injected::stop(process, Duration::from_millis(150)),
            Fault::HungDisk => {
                Injected::Frozen(self.disk.as_ref().expect("it was mounted").hang()?)
            }
        })
    }

    /// Runs a command of `waltz` against the cluster.
    pub(crate) async fn waltz(&self, words: &str) -> anyhow::Result<Output> {
        let mut command = Command::new(&self.program);
        command.args(words.split(' ')).arg(format!("--server={}", self.addresses.join(",")));
        Ok(command.kill_on_drop(true).output().await?)
    }

    async fn succeed(&self, words: &str) -> anyhow::Result<()> {
        let output = self.waltz(words).await?;
        ensure!(output.status.success(), "`waltz {words}` failed: {output:?}");
        Ok(())
    }
}
