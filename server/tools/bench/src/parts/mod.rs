//! The processes ("parts") of a self-checking load, each of which can be stopped and restarted: nodes, clients, and an
//! external coordinator or database.

mod bounces;
mod client;

use std::path::PathBuf;
use std::time::Duration;

use anyhow::{Context, bail};
pub use bounces::Bounces;
use client::ClientProcess;
pub use client::ClientProgram;
use tokio::task::block_in_place;
use tokio::time::timeout;
use waltz_core::time::Random;
use waltz_launcher::{CoordinatorServer, Server, ServerError};

use crate::checked::Progress;
use crate::cluster::{ClusterPlan, LocalCluster};
use crate::trial::STOP_TIMEOUT;

const CLIENTS: u32 = 2;
/// How often it is looked whether all clients have stopped.
const LOOK_EVERY: Duration = Duration::from_millis(20);

/// An external server: a coordinator or a database.
#[derive(Debug)]
pub enum Outside {
    /// Stores the cluster metadata.
    Coordinator(CoordinatorServer),
    /// Clients apply the log to it.
    Database(Server),
}

impl Outside {
    fn name(&self) -> &'static str {
        match self {
            Self::Coordinator(_) => "coordinator",
            Self::Database(_) => "database",
        }
    }

    fn kill(&self) -> Result<(), ServerError> {
        match self {
            Self::Coordinator(server) => server.kill(),
            Self::Database(server) => server.kill(),
        }
    }

    fn restart(&self) -> Result<(), ServerError> {
        match self {
            Self::Coordinator(server) => server.restart(),
            Self::Database(server) => server.restart(),
        }
    }
}

/// All parts, in this order.
#[derive(Debug)]
pub struct Parts {
    pub cluster: LocalCluster,
    outside: Option<Outside>,
    clients: Vec<ClientProcess>,
    labels: Vec<String>,
    /// Where clients keep what they know.
    pub directory: PathBuf,
    /// A node that comes back has up to so many shards.
    pub most_shards: u32,
}

impl Parts {
    /// Starts the clients of a cluster that runs.
    ///
    /// # Errors
    /// When a client can't be started.
    pub fn start(
        cluster: LocalCluster,
        outside: Option<Outside>,
        clients: &ClientProgram,
        plan: &ClusterPlan,
    ) -> anyhow::Result<Self> {
        let role =
            |index: usize| plan.places.get(index).and_then(|place| place.roles).unwrap_or("node");
        let nodes = (0..cluster.len()).map(|index| format!("{} {}", role(index), index + 1));
        let other = outside.as_ref().map(|outside| outside.name().to_owned());
        let names = (1..=CLIENTS).map(|number| format!("client {number}"));
        let labels = nodes.chain(other).chain(names).collect();
        let directory = plan.directory.clone();
        let servers = cluster.addresses();
        let new = |number| ClientProcess::new(clients.clone(), &directory, &servers, number);
        let mut clients: Vec<_> = (1..=CLIENTS).map(new).collect();
        clients.iter_mut().try_for_each(ClientProcess::start)?;
        Ok(Self { cluster, outside, clients, labels, directory, most_shards: 1 })
    }

    /// How many parts there are.
    pub fn count(&self) -> usize {
        self.labels.len()
    }

    /// What a part is called.
    pub fn label(&self, part: usize) -> &str {
        &self.labels[part]
    }

    /// How far each client is.
    pub fn progress(&self) -> Vec<Progress> {
        self.clients.iter().map(ClientProcess::total).collect()
    }

    /// How many transactions some client has read.
    pub fn committed(&self) -> u64 {
        let read = |progress: Progress| progress.read.values().map(|read| read.transactions).sum();
        self.progress().into_iter().map(read).max().unwrap_or(0)
    }

    /// Nobody ends without being asked to.
    ///
    /// # Errors
    /// When a client has.
    pub fn check(&mut self) -> anyhow::Result<()> {
        self.clients.iter_mut().try_for_each(ClientProcess::check)
    }

    /// Lets the clients end what they have begun, and read everything once nobody submits any more.
    ///
    /// # Errors
    /// When one fails.
    pub async fn finish(&mut self) -> anyhow::Result<()> {
        for client in &mut self.clients {
            client.tell_to_stop().await?;
        }
        let stopping = async {
            while !self.clients.iter().all(|client| client.total().stopped) {
                self.check()?;
                tokio::time::sleep(LOOK_EVERY).await;
            }
            anyhow::Ok(())
        };
        timeout(STOP_TIMEOUT, stopping).await.context("a client did not stop submitting")??;
        for client in &mut self.clients {
            client.ask_to_end();
        }
        for client in &mut self.clients {
            client.ended().await?;
            if !client.total().finished {
                bail!("client {} did not finish", client.number);
            }
        }
        Ok(())
    }

    async fn take_away(&mut self, part: usize, kindly: bool) -> anyhow::Result<()> {
        let nodes = self.cluster.len();
        let others = usize::from(self.outside.is_some());
        match (part.checked_sub(nodes), &self.outside) {
            (None, _) if kindly => self.cluster.stop_one(part, STOP_TIMEOUT).await?,
            (None, _) => self.cluster.kill(part).await?,
            (Some(0), Some(outside)) => block_in_place(|| outside.kill())?,
            (Some(index), _) => {
                let client = &mut self.clients[index - others];
                match kindly {
                    true => {
                        client.ask_to_end();
                        client.ended().await?;
                    }
                    false => client.kill().await?,
                }
            }
        }
        Ok(())
    }

    async fn bring_back(&mut self, part: usize, random: &mut Random) -> anyhow::Result<()> {
        let nodes = self.cluster.len();
        let others = usize::from(self.outside.is_some());
        match (part.checked_sub(nodes), &self.outside) {
            (None, _) if self.most_shards > 1 => {
                let shards = 1 + random.bits() as u32 % self.most_shards;
                self.cluster.restart_with_shards(part, shards).await?;
            }
            (None, _) => self.cluster.restart(part).await?,
            (Some(0), Some(outside)) => block_in_place(|| outside.restart())?,
            (Some(index), _) => self.clients[index - others].start()?,
        }
        Ok(())
    }
}
