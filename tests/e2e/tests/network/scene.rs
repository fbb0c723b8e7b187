//! The deployment under test (machines, nodes and coordinator), with the methods that inject faults into it.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, ensure};
use rustix::process::Signal;
use tokio::process::Command;
use tokio::sync::oneshot;
use tokio::task::block_in_place;
use tokio::time::{Instant, sleep_until};
use waltz_bench::cluster::LocalCluster;
use waltz_databases::CoordinatorServer;

use super::WALTZ;
use super::faults::{Event, Fault, Faults};
use super::links::{Links, Machine};

/// How long a cluster may take to be whole once nothing is wrong.
const TIMEOUT: Duration = Duration::from_secs(60);

/// Nodes on the first machines, members of the coordinator on the next ones, clients on the last.
#[derive(Debug)]
pub(crate) struct Scene {
    pub(crate) cluster: LocalCluster,
    pub(crate) members: Vec<CoordinatorServer>,
    pub(crate) links: Arc<Links>,
    /// Faults, and when each is over.
    pub(crate) active: Vec<(Instant, Fault)>,
}

impl Scene {
    /// Nothing is wrong yet.
    pub(crate) fn new(
        cluster: LocalCluster,
        members: Vec<CoordinatorServer>,
        links: Arc<Links>,
    ) -> Self {
        Self { cluster, members, links, active: Vec::new() }
    }

    /// Does harm until told to stop, and mends everything at last.
    pub(crate) async fn suffer(
        &mut self,
        faults: &mut Faults,
        mut stopped: oneshot::Receiver<()>,
    ) -> anyhow::Result<()> {
        loop {
            let (pause, fault) = match faults.next() {
                Event::Calm { node, lasting } => {
                    self.mend_all().await?;
                    self.lose_disk(node).await?;
                    (lasting, None)
                }
                Event::Fault { pause, fault, lasting } => (pause, Some((fault, lasting))),
            };
            let over = Instant::now() + pause;
            while let Some(next) = self.next_due(over) {
                tokio::select! {
                    biased;
                    _ = &mut stopped => return self.mend_all().await,
                    () = sleep_until(next) => self.mend_due().await?,
                }
                if next == over {
                    break;
                }
            }
            if let Some((fault, lasting)) = fault {
                self.harm(fault, lasting).await?;
            }
        }
    }

    /// When something is to be done next, up to a time.
    fn next_due(&self, latest: Instant) -> Option<Instant> {
        self.active.iter().map(|(due, _)| *due).chain([latest]).min()
    }

    async fn harm(&mut self, fault: Fault, lasting: Duration) -> anyhow::Result<()> {
        tracing::info!(?fault, ?lasting, "harm");
        match &fault {
            Fault::Cut { .. } | Fault::Slow { .. } => {}
            Fault::Kill(machine) | Fault::Halt(machine) if self.is_harmed(*machine) => {
                return Ok(());
            }
            Fault::Kill(machine) => match machine.checked_sub(self.cluster.len()) {
                None => self.cluster.kill(*machine).await?,
                Some(member) => block_in_place(|| self.members[member].kill())?,
            },
            Fault::Halt(machine) => match machine.checked_sub(self.cluster.len()) {
                None => self.cluster.signal(*machine, Signal::STOP)?,
                Some(member) => self.members[member].pause()?,
            },
        }
        self.active.push((Instant::now() + lasting, fault));
        self.relink();
        Ok(())
    }

    /// Whether a machine's process is killed or halted already.
    fn is_harmed(&self, machine: Machine) -> bool {
        self.active
            .iter()
            .any(|(_, fault)| matches!(fault, Fault::Kill(m) | Fault::Halt(m) if *m == machine))
    }

    /// A node comes back with an empty disk, as soon as all are whole. Ends when they are whole again.
    async fn lose_disk(&mut self, node: Machine) -> anyhow::Result<()> {
        self.become_whole().await?;
        self.cluster.kill(node).await?;
        let (_, data) = self.cluster.data_directories().nth(node).context("it is a node")?;
        tokio::fs::remove_dir_all(data).await?;
        self.cluster.restart(node).await?;
        self.become_whole().await
    }

    /// Waits until nothing is missing, as operators find out.
    async fn become_whole(&self) -> anyhow::Result<()> {
        let begun = Instant::now();
        let verify =
            ["admin", "cluster", "verify", "--server", &self.cluster.addresses().join(",")];
        loop {
            let verified = Command::new(WALTZ).args(verify).output().await?;
            if verified.status.success() {
                return Ok(());
            }
            let found = String::from_utf8_lossy(&verified.stdout);
            ensure!(
                begun.elapsed() < TIMEOUT,
                "after {TIMEOUT:?} the cluster is not whole:\n{found}"
            );
        }
    }

    async fn mend_all(&mut self) -> anyhow::Result<()> {
        for (due, _) in &mut self.active {
            *due = Instant::now();
        }
        self.mend_due().await
    }

    async fn mend_due(&mut self) -> anyhow::Result<()> {
        let now = Instant::now();
        let (over, active) =
            std::mem::take(&mut self.active).into_iter().partition(|(d, _)| *d <= now);
        self.active = active;
        self.relink();
        let over: Vec<(Instant, Fault)> = over;
        for (_, fault) in over {
            match fault {
                Fault::Cut { .. } | Fault::Slow { .. } => {}
                Fault::Kill(machine) => match machine.checked_sub(self.cluster.len()) {
                    None => self.cluster.restart(machine).await?,
                    Some(member) => block_in_place(|| self.members[member].restart())?,
                },
                Fault::Halt(machine) => match machine.checked_sub(self.cluster.len()) {
                    None => self.cluster.signal(machine, Signal::CONT)?,
                    Some(member) => self.members[member].resume()?,
                },
            }
        }
        Ok(())
    }

    /// Has the links be as the faults together make them.
    fn relink(&self) {
        self.links.heal();
        let all: Vec<Machine> = (0..self.links.machines()).collect();
        for (_, fault) in &self.active {
            match fault {
                Fault::Cut { from, to, both_ways } => {
                    self.links.change(from, to, |link| link.is_cut = true);
                    if *both_ways {
                        self.links.change(to, from, |link| link.is_cut = true);
                    }
                }
                Fault::Slow { from, delay, loss } => {
                    let slow = |link: &mut super::links::Link| {
                        link.delay = link.delay.max(*delay);
                        link.loss = link.loss.max(*loss);
                    };
                    self.links.change(from, &all, slow);
                }
                Fault::Kill(_) | Fault::Halt(_) => {}
            }
        }
    }
}
