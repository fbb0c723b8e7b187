//! Recovers from lost nodes and lost metadata. [`Diagnosis`] finds out what is wrong and runs the other recoveries in
//! their order: first the metadata, then the partitions.

mod diagnosis;
mod loss;
mod metadata;
mod partition;
mod recall;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::Context;
pub use diagnosis::Problem;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use metadata::recover_metadata;
pub use metadata::{recover_cluster, restore_cluster};
pub use partition::PartitionRecovery;
use partition::recover_all;
use recall::recall;
use waltz_client::operator::{NodeId, NodeInspection};
use waltz_core::cluster::Processes;
use waltz_core::text::lists::LogNames;

use super::connector::{Connector, is_one_process};
use super::operator::Operator;
use super::polling::Polling;
use crate::status::obstacles;

/// A node's answer at one address.
#[derive(Debug)]
struct Answer {
    address: String,
    inspection: NodeInspection,
    voters: BTreeSet<NodeId>,
    polling: Polling,
}

impl Answer {
    /// Returns the advertised addresses of the voters, or none if the cluster is only the process that has answered.
    fn voter_addresses(&self) -> Vec<String> {
        let NodeInspection { node, nodes, .. } = &self.inspection;
        let registered = nodes.iter().filter_map(|one| Some((one.node, one.address.as_ref()?)));
        if self.voters.contains(node) && is_one_process(registered.clone()) {
            return Vec::new();
        }
        let voters = registered.filter(|(node, _)| self.voters.contains(node));
        voters.map(|(_, address)| address.to_string()).collect()
    }
}

/// What keeps a cluster from taking appends.
#[derive(Debug)]
pub struct Diagnosis {
    /// Empty if nothing does.
    pub problems: Vec<Problem>,
    /// The names of the logs, for [`Problem::advice`].
    pub names: LogNames,
    /// The address of the node to send requests to. That is a voter, if one answers.
    pub address: String,
    processes: Processes,
}

impl Diagnosis {
    /// Asks the connector's nodes and the voters that these know. It waits up to `timeout` for elections and failovers.
    ///
    /// # Errors
    /// When no node answers.
    pub async fn take(connector: &Connector, timeout: Duration) -> anyhow::Result<Self> {
        Self::settled(connector, timeout, |found| !found.is_passing()).await
    }

    /// Solves the problems, and gives up no node that is not `lost`. The operator must see all logs, and be connected to
    /// [`Self::address`]. Returns what is still wrong.
    ///
    /// # Errors
    /// When the cluster can't be reached any more, or the operator does not confirm.
    pub async fn apply(
        mut self,
        operator: &mut Operator,
        connector: &Connector,
        lost: &[u32],
    ) -> anyhow::Result<Self> {
        let at_node = connector.at(&self.address);
        let timeout = operator.timeout;
        // The metadata comes first, because it says which partitions there are.
        match self.solvable(lost).first() {
            Some(Problem::NoMetadataQuorum { survivors, .. }) => {
                operator.confirm("recover the cluster metadata without the lost nodes?")?;
                recover_metadata(operator, &at_node, survivors.clone()).await?;
            }
            Some(Problem::MetadataLost) => _ = restore_cluster(operator, &at_node, None).await?,
            // Nodes that have come back since a recovery may know more than the metadata.
            _ if self.has_metadata() => recall(operator, &at_node).await?,
            _ => return Ok(self),
        }
        if !operator.dry_run {
            let is_ready = |found: &Self| {
                found.has_metadata() && found.solvable(lost).len() == found.outages().count()
            };
            self = Self::settled(connector, timeout, is_ready).await?;
        }
        let mut stranded = BTreeMap::new();
        for problem in self.solvable(lost) {
            if let Problem::NoPartitionQuorum { partitions, survivors, .. } = problem {
                stranded.extend(partitions.iter().map(|partition| (*partition, survivors.clone())));
            }
        }
        if !stranded.is_empty() && recover_all(operator, &stranded).await? && !operator.dry_run {
            self = Self::settled(connector, timeout, |found| found.outages().count() == 0).await?;
            if self.outages().count() > 0 {
                obstacles(&at_node.survey().await?)
                    .iter()
                    .for_each(|line| tracing::warn!("{line}"));
            }
            tracing::warn!(
                "the recovered partitions have only their surviving replicas: add replicas with `waltz \
                 admin partition assign`"
            );
        }
        Ok(self)
    }

    /// Diagnoses the cluster until the result is final, or the timeout has passed.
    async fn settled(
        connector: &Connector,
        timeout: Duration,
        is_final: impl Fn(&Self) -> bool,
    ) -> anyhow::Result<Self> {
        let (mut found, polling) = Self::make(connector).await?;
        let mut is_last = false;
        while !is_last && !is_final(&found) {
            polling.pause().await;
            is_last = polling.elapsed() >= timeout;
            found = Self::make(connector).await?.0;
        }
        Ok(found)
    }

    /// Also returns a wait that began when the first node answered.
    async fn make(connector: &Connector) -> anyhow::Result<(Self, Polling)> {
        let mut answers = ask_each(connector).await?;
        let best = answers.iter().max_by_key(|one| {
            (
                one.inspection.coordinator,
                one.voters.contains(&one.inspection.node),
                !one.voters.is_empty(),
            )
        });
        let Answer { address, inspection, voters, .. } = best.context("no node answers")?;
        // A voter that runs with an emptied disk does not count itself among the voters.
        let answering = answers
            .iter()
            .filter(|one| one.inspection.coordinator || one.voters.contains(&one.inspection.node))
            .map(|one| one.inspection.node)
            .collect();
        let has_cluster = inspection.coordinator.then_some(inspection.cluster.is_some());
        let processes = Processes::at(
            inspection.nodes.iter().filter_map(|one| Some((one.node, one.address.as_ref()?))),
        );
        let (problems, names) = match diagnosis::of_metadata(voters, &answering, has_cluster) {
            Some(problem) => (vec![problem], LogNames::default()),
            None => {
                let survey = connector.at(address).survey().await?;
                (diagnosis::of_partitions(&survey), survey.names)
            }
        };
        let found = Self { problems, names, processes, address: address.clone() };
        Ok((found, answers.swap_remove(0).polling))
    }

    /// The problems that keep partitions from being served.
    fn outages(&self) -> impl Iterator<Item = &Problem> {
        let is_served = |one: &&Problem| {
            matches!(one, Problem::Sealed | Problem::NoRoom { .. } | Problem::BeingDeleted { .. })
        };
        self.problems.iter().filter(move |one| !is_served(one))
    }

    /// Whether an election or a failover may be about to change the result.
    fn is_passing(&self) -> bool {
        self.problems
            .iter()
            .any(|one| matches!(one, Problem::NoCoordinator | Problem::NotOpen { .. }))
    }

    fn has_metadata(&self) -> bool {
        self.outages()
            .all(|one| matches!(one, Problem::NoPartitionQuorum { .. } | Problem::NotOpen { .. }))
    }

    /// All shards of a process are lost together.
    fn solvable(&self, lost: &[u32]) -> Vec<&Problem> {
        let is_lost =
            |node: NodeId| lost.contains(&node.0) || lost.contains(&self.processes.of(node).0);
        self.problems.iter().filter(|problem| problem.is_solved_by(is_lost)).collect()
    }
}

/// Asks the nodes at the given addresses, and the voters that these know. Fails if none answers.
async fn ask_each(connector: &Connector) -> anyhow::Result<Vec<Answer>> {
    let mut asked = BTreeSet::new();
    let mut pending = FuturesUnordered::new();
    let mut answers = Vec::new();
    let mut failure = None;
    let mut addresses = connector.addresses().to_vec();
    loop {
        for address in addresses.drain(..).filter(|address| asked.insert(address.clone())) {
            pending.push(ask(connector, address));
        }
        match pending.next().await {
            Some(Ok(answer)) => {
                addresses.extend(answer.voter_addresses());
                answers.push(answer);
            }
            Some(Err(error)) => failure = Some(error),
            None => return failure.filter(|_| answers.is_empty()).map_or(Ok(answers), Err),
        }
    }
}

async fn ask(connector: &Connector, address: String) -> anyhow::Result<Answer> {
    let client = connector.at(&address).connect().await?;
    let polling = Polling::begin(&client);
    let inspection = client.inspect(None).await?;
    let voters = client.standing(inspection.node).await?.keepers;
    client.close().await;
    Ok(Answer { address, inspection, voters, polling })
}
