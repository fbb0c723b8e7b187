//! `waltz recover`: diagnoses a cluster. With `--apply`, it recovers the metadata and then the partitions.

mod diagnosis;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Instant;

use anyhow::Context;
use clap::Args;
use diagnosis::Problem;
use serde::Serialize;
use tokio::task::JoinSet;
use waltz_admin::command::connect::{ServerArgs, connect};
use waltz_admin::command::exit::Exit;
use waltz_admin::command::output::Output;
use waltz_client::{ClientError, NoDatabase, NodeId, NodeInspection};
use waltz_core::cluster::Processes;
use waltz_core::text::lists::LogNames;

use super::cluster::opening::fresh_survey;
use super::cluster::recover::recover_metadata;
use super::cluster::restore::{self, RestoreArgs};
use super::operator::ChangeArgs;
use super::partition::recover::recover_all;
use super::recall::recall;
use super::{LOOK_EVERY, is_one_process};

#[derive(Debug, Args)]
#[command(after_help = "Pass the addresses of all running nodes to --server. Without --apply \
nothing is changed. Exits with 0 only if all partitions are served when the command finishes.")]
pub struct RecoverArgs {
    #[command(flatten)]
    change: ChangeArgs,
    /// Run the recommended steps. Each step shows what it gives up and asks for confirmation
    #[arg(long)]
    apply: bool,
    /// The nodes whose disks are permanently lost, such as 2,3. No other node is given up
    #[arg(long, value_name = "NODES", value_delimiter = ',', requires = "apply")]
    lost: Vec<u32>,
}

#[derive(Debug, Serialize)]
struct ProblemLine<'a> {
    #[serde(flatten)]
    problem: &'a Problem,
    advice: String,
}

/// A node's answer at one address.
#[derive(Debug)]
struct Answer {
    address: String,
    inspection: NodeInspection,
    voters: BTreeSet<NodeId>,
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

#[derive(Debug)]
struct Diagnosis {
    problems: Vec<Problem>,
    names: LogNames,
    processes: Processes,
    /// The address of the node to send requests to. That is a voter, if one answers.
    address: String,
}

pub async fn run(args: RecoverArgs) -> anyhow::Result<Exit> {
    let change = args.change.of_all_logs();
    let mut found = settled(&change.server, |found| !found.is_passing()).await?;
    if args.apply {
        found = apply(&change, &args.lost, found).await?;
    }
    let mut output = Output::aside();
    for problem in &found.problems {
        let advice = problem.advice(&found.names);
        match change.server.json {
            true => output.json(&ProblemLine { problem, advice })?,
            false => output.line(advice)?,
        }
    }
    if found.problems.is_empty() && !change.server.json {
        output.line("All partitions are served, and nothing has to be recovered. `waltz admin cluster verify` shows \
             missing replicas, and `waltz restore --log` brings a deleted log back.")?;
    }
    output.flush()?;
    Ok(if found.problems.is_empty() { Exit::Success } else { Exit::Failure })
}

/// Recovers the metadata first, because it says which partitions there are. Returns what is still wrong.
async fn apply(
    change: &ChangeArgs,
    lost: &[u32],
    mut found: Diagnosis,
) -> anyhow::Result<Diagnosis> {
    let mut at_node = change.clone();
    at_node.server.server = vec![found.address.clone()];
    let mut operator = at_node.operator().await?;
    match found.solvable(lost).first() {
        Some(Problem::NoMetadataQuorum { survivors, .. }) => {
            operator.confirm("recover the cluster metadata without the lost nodes?")?;
            recover_metadata(&mut operator, &at_node.server, survivors.clone()).await?;
        }
        Some(Problem::MetadataLost) => {
            _ = restore::run(&RestoreArgs { change: at_node.clone(), replicas: None }).await?
        }
        // Nodes that have come back since a recovery may know more than the metadata.
        _ if found.has_metadata() => recall(&mut operator, &at_node.server).await?,
        _ => return Ok(found),
    }
    if !change.dry_run {
        found = settled(&change.server, |found| {
            found.has_metadata() && found.solvable(lost).len() == found.problems.len()
        })
        .await?;
    }
    let mut stranded = BTreeMap::new();
    for problem in found.solvable(lost) {
        if let Problem::NoPartitionQuorum { partitions, survivors, .. } = problem {
            stranded.extend(partitions.iter().map(|partition| (*partition, survivors.clone())));
        }
    }
    if !stranded.is_empty() && recover_all(&mut operator, &stranded).await? && !change.dry_run {
        found = settled(&change.server, |found| found.problems.is_empty()).await?;
        tracing::warn!(
            "the recovered partitions have only their surviving replicas: add replicas with `waltz \
             admin partition assign`"
        );
    }
    operator.leave(Exit::Success).await?;
    Ok(found)
}

/// Diagnoses the cluster until the result is final, or the timeout has passed.
async fn settled(
    server: &ServerArgs,
    is_final: impl Fn(&Diagnosis) -> bool,
) -> anyhow::Result<Diagnosis> {
    let begun = Instant::now();
    loop {
        let is_last = begun.elapsed() >= server.timeout;
        let found = Diagnosis::make(server).await?;
        if is_last || is_final(&found) {
            return Ok(found);
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

impl Diagnosis {
    async fn make(server: &ServerArgs) -> anyhow::Result<Self> {
        let answers = ask_each(server).await?;
        let best = answers.iter().max_by_key(|one| {
            (
                one.inspection.coordinator,
                one.voters.contains(&one.inspection.node),
                !one.voters.is_empty(),
            )
        });
        let Answer { address, inspection, voters } = best.context("no node answers")?;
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
                let survey =
                    fresh_survey(&ServerArgs { server: vec![address.clone()], ..server.clone() })
                        .await?;
                (diagnosis::of_partitions(&survey), survey.names)
            }
        };
        Ok(Self { problems, names, processes, address: address.clone() })
    }

    /// Whether an election or a failover may be about to change the result.
    fn is_passing(&self) -> bool {
        self.problems
            .iter()
            .any(|one| matches!(one, Problem::NoCoordinator | Problem::NotOpen { .. }))
    }

    fn has_metadata(&self) -> bool {
        self.problems
            .iter()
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
async fn ask_each(server: &ServerArgs) -> anyhow::Result<Vec<Answer>> {
    let (mut asked, mut pending, mut answers, mut failure) =
        (BTreeSet::new(), JoinSet::new(), Vec::new(), None);
    let mut addresses = server.server.clone();
    loop {
        for address in addresses.drain(..).filter(|address| asked.insert(address.clone())) {
            pending.spawn(ask(server.clone(), address));
        }
        match pending.join_next().await.transpose()? {
            Some(Ok(answer)) => {
                addresses.extend(answer.voter_addresses());
                answers.push(answer);
            }
            Some(Err(error)) => failure = Some(error),
            None => return failure.filter(|_| answers.is_empty()).map_or(Ok(answers), Err),
        }
    }
}

async fn ask(server: ServerArgs, address: String) -> anyhow::Result<Answer> {
    let config = ServerArgs { server: vec![address.clone()], ..server }.looking();
    let client = connect(config, NoDatabase::newest()).await?;
    let inspection = client.inspect(None).await?;
    let voters = match client.standing(inspection.node).await {
        // Nodes name no voters before protocol version 12.
        Err(ClientError::Refused(_)) => BTreeSet::new(),
        info => info?.keepers,
    };
    client.close().await;
    Ok(Answer { address, inspection, voters })
}
